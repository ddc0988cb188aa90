//! Loads private keys, repairs the unusual encodings of some tools, and explains unusable keys.

use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use rustls::pki_types::PrivateKeyDer;
use rustls::sign::SigningKey;
use x509_parser::asn1_rs::Tag;

use crate::der;
use crate::error::TlsError;
use crate::verify::algorithm;

/// Loads the private key of `certificate`.
pub(crate) fn load(
    key: &PrivateKeyDer<'_>,
    certificate: &[u8],
    provider: &CryptoProvider,
) -> Result<Arc<dyn SigningKey>, TlsError> {
    let error = match provider.key_provider.load_private_key(key.clone_key()) {
        Ok(key) => return Ok(key),
        Err(error) => error,
    };

    // The provider does not say what is wrong, so inspect the key.
    let reason = match KeyKind::of(key) {
        Some(KeyKind::Curve { name, scalar }) => {
            let scalar_len = match &*name {
                "P-256" => 32,
                "P-384" => 48,
                "P-521" if algorithm::has_p521(provider) => 66,
                _ => return Err(bad_key(algorithm::unsupported(&name))),
            };

            // The provider checks that the private scalar matches the certificate's public key.
            let key = canonical(scalar, scalar_len, certificate).ok_or(TlsError::KeyMismatch)?;
            return provider.key_provider.load_private_key(key).map_err(|_| TlsError::KeyMismatch);
        }
        Some(KeyKind::Rsa { bits }) if !matches!(bits, 2048 | 3072 | 4096) => {
            format!("it is an RSA key of {bits} bits")
        }
        Some(KeyKind::Other { name }) if name != "Ed25519" => algorithm::unsupported(&name),
        _ => format!("it is damaged, or has unusual parameters ({error})"),
    };
    Err(bad_key(reason))
}

fn bad_key(reason: String) -> TlsError {
    TlsError::BadKey { reason: reason.into() }
}

/// A private key's algorithm, with the details needed to repair or describe the key.
enum KeyKind<'a> {
    Curve { name: String, scalar: &'a [u8] },
    Rsa { bits: usize },
    Other { name: String },
}

impl<'a> KeyKind<'a> {
    /// Inspects a key in PKCS #8, SEC 1 or PKCS #1 format. Returns `None` if it is malformed.
    fn of(key: &'a PrivateKeyDer<'_>) -> Option<KeyKind<'a>> {
        let outer = der::fields(key.secret_der());
        let (name, fields) = match key {
            // A version, the algorithm, and the key in that algorithm's own format.
            PrivateKeyDer::Pkcs8(_) => {
                (algorithm::name(outer.get(1)?.data), der::fields(outer.get(2)?.data))
            }
            // A version, the scalar, and the curve.
            PrivateKeyDer::Sec1(_) => (algorithm::name(outer.get(2)?.data), outer),
            _ => ("RSA".to_owned(), outer),
        };

        // The scalar (RFC 5915) and the modulus (RFC 8017) both follow a version.
        Some(match fields.get(1) {
            Some(modulus) if name == "RSA" => KeyKind::Rsa { bits: der::bits(modulus.data) },
            Some(scalar) if scalar.tag() == Tag::OctetString => {
                KeyKind::Curve { name, scalar: scalar.data }
            }
            _ => KeyKind::Other { name },
        })
    }
}

/// Re-encodes an elliptic curve key with a scalar of `len` bytes and the certificate's public key.
///
/// Providers can require both, but keytool omits the public key, and certtool writes the scalar as
/// a signed number.
fn canonical(scalar: &[u8], len: usize, certificate: &[u8]) -> Option<PrivateKeyDer<'static>> {
    let scalar = der::significant(scalar);
    let mut padded = vec![0; len.checked_sub(scalar.len())?];
    padded.extend(scalar);

    let (_, certificate) = x509_parser::parse_x509_certificate(certificate).ok()?;
    let point = &certificate.public_key().subject_public_key.data;

    let sec1 = yasna::construct_der(|writer| {
        writer.write_sequence(|key| {
            key.next().write_u8(1);
            key.next().write_bytes(&padded);
            key.next().write_tagged(yasna::Tag::context(1), |public| {
                public.write_bitvec_bytes(point, 8 * point.len());
            });
        });
    });
    Some(PrivateKeyDer::Sec1(sec1.into()))
}
