//! Turns the algorithm identifiers in certificates and keys into names for error messages.

use rustls::SignatureScheme;
use rustls::crypto::CryptoProvider;
use x509_parser::asn1_rs::{Oid, Tag};

use crate::der;

/// The maximum length of an object identifier (OID) that is formatted, in bytes.
///
/// Those of known algorithms are well below this. An unauthenticated client may send a longer one,
/// and formatting takes quadratic time.
const MAX_OID_LEN: usize = 16;

const EXPLICIT_CURVE: &str = "a curve with explicit parameters";

/// Returns a name for the content of a DER `AlgorithmIdentifier`.
///
/// For an elliptic curve key, this is the name of the curve, which is the last OID.
pub(crate) fn name(identifier: &[u8]) -> String {
    let values = der::values(identifier);
    let oid = values.iter().rfind(|value| value.tag() == Tag::Oid);
    let Some(oid) = oid.filter(|oid| (1..=MAX_OID_LEN).contains(&oid.data.len())) else {
        return "an unnamed algorithm or curve".to_owned();
    };

    match &*Oid::new(oid.data.into()).to_id_string() {
        "1.2.840.10040.4.1" | "1.2.840.10040.4.3" | "2.16.840.1.101.3.4.3.2" => "DSA",
        "1.2.840.10045.2.1" => EXPLICIT_CURVE,
        "1.2.840.10045.3.1.7" => "P-256",
        "1.2.840.10045.4.1" => "ECDSA with SHA-1",
        "1.2.840.10045.4.3.1" => "ECDSA with SHA-224",
        "1.2.840.10045.4.3.2" => "ECDSA with SHA-256",
        "1.2.840.10045.4.3.3" => "ECDSA with SHA-384",
        "1.2.840.10045.4.3.4" => "ECDSA with SHA-512",
        "1.2.840.113549.1.1.1" => "RSA",
        "1.2.840.113549.1.1.4" => "RSA with MD5",
        "1.2.840.113549.1.1.5" => "RSA with SHA-1",
        "1.2.840.113549.1.1.10" => "this form of RSA-PSS",
        "1.2.840.113549.1.1.14" => "RSA with SHA-224",
        "1.3.101.112" => "Ed25519",
        "1.3.101.113" => "Ed448",
        "1.3.132.0.10" => "secp256k1",
        "1.3.132.0.33" => "P-224",
        "1.3.132.0.34" => "P-384",
        "1.3.132.0.35" => "P-521",
        curve if curve.starts_with("1.3.36.3.3.2.8.1.1.") => "a Brainpool curve",
        other => return format!("the algorithm {other}"),
    }
    .to_owned()
}

/// Returns a name for DER `ECParameters`, which are either an OID or a sequence.
pub(crate) fn curve_name(parameters: &[u8]) -> String {
    let is_explicit = der::values(parameters).iter().any(|value| value.tag() == Tag::Sequence);
    if is_explicit { EXPLICIT_CURVE.to_owned() } else { name(parameters) }
}

/// Returns a message that the provider lacks this algorithm, naming one that has it if possible.
pub(crate) fn unsupported(name: &str) -> String {
    match name {
        "P-521" | "ECDSA with SHA-512" => format!("{name} needs the provider aws-lc-rs"),
        _ => format!("{name} is not supported"),
    }
}

/// Returns whether the provider can verify signatures on the curve P-521.
pub(crate) fn has_p521(provider: &CryptoProvider) -> bool {
    let schemes = provider.signature_verification_algorithms.supported_schemes();
    schemes.contains(&SignatureScheme::ECDSA_NISTP521_SHA512)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn malformed_identifiers_have_short_names() {
        for len in 0..40 {
            for byte in 0..=u8::MAX {
                let identifier = [vec![6, len], vec![byte; len.into()]].concat();
                assert!(name(&identifier).len() < 100);
            }
        }
    }
}
