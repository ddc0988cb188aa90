//! Loads private keys, repairs the unusual encodings of some tools, and explains unusable keys.

use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use rustls::pki_types::PrivateKeyDer;
use rustls::sign::SigningKey;
use x509_parser::asn1_rs::Tag;
use x509_parser::public_key::PublicKey;

use crate::der;
use crate::error::TlsError;
use crate::verify::algorithm;

/// The first byte of an uncompressed elliptic curve point (RFC 5480).
const UNCOMPRESSED_POINT: u8 = 4;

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
            let key = canonical(scalar, scalar_len, certificate);
            let loaded = key.and_then(|key| provider.key_provider.load_private_key(key).ok());
            return loaded.ok_or_else(|| mismatch(certificate, provider));
        }
        Some(KeyKind::Rsa { bits }) if !matches!(bits, 2048 | 3072 | 4096) => {
            format!("it is an RSA key of {bits} bits")
        }
        Some(KeyKind::Other { name }) if name != "Ed25519" => algorithm::unsupported(&name),
        _ => format!("it is damaged, or has unusual parameters ({error})"),
    };
    Err(bad_key(reason))
}

/// Explains why a private key does not match `certificate`.
///
/// Providers compare encodings, so even the right key fails if the certificate has an unusual one.
pub(crate) fn mismatch(certificate: &[u8], provider: &CryptoProvider) -> TlsError {
    let Some(name) = unsupported_public_key(certificate, provider) else {
        return TlsError::KeyMismatch;
    };
    let reason = format!("{}, and it has such a key", algorithm::unsupported(&name));
    TlsError::bad_certificate("this node's certificate", reason)
}

/// Names the algorithm or encoding of a certificate's key, if the provider lacks it.
fn unsupported_public_key(certificate: &[u8], provider: &CryptoProvider) -> Option<String> {
    let (_, certificate) = x509_parser::parse_x509_certificate(certificate).ok()?;
    let key = certificate.public_key();

    let used = der::fields(key.raw).first()?.data;
    let supported = provider.signature_verification_algorithms.all;
    if supported.iter().all(|known| *known.public_key_alg_id() != *used) {
        return Some(algorithm::name(used));
    }

    let Ok(PublicKey::EC(point)) = key.parsed() else { return None };
    let is_uncompressed = point.data().starts_with(&[UNCOMPRESSED_POINT]);
    (!is_uncompressed).then(|| "a curve point in compressed or hybrid form".to_owned())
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
            PrivateKeyDer::Sec1(_) => (algorithm::curve_name(outer.get(2)?.data), outer),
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
