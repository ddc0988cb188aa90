//! Identifies the *common* public keys: those that all cryptography providers accept.
//!
//! Nodes relay each other's signed state. If one node accepted an unusual key and relayed what was
//! signed with it, a peer with a stricter provider would blame that node for a forgery.

use chitchat_notary::PublicKey;
use rustls::pki_types::CertificateDer;
use x509_parser::public_key;

/// The first byte of a point on an elliptic curve that is not compressed (SEC 1, 2.3.3).
const UNCOMPRESSED: u8 = 4;
/// The usual public exponent, 65,537.
const RSA_EXPONENT: [u8; 3] = [1, 0, 1];

/// Returns whether an Ed25519 key has the canonical encoding of RFC 8032, section 5.1.3.
///
/// Some providers accept other encodings too.
pub(crate) fn is_common_ed25519(key: &PublicKey) -> bool {
    /// 2^255 - 19, from the highest byte to the lowest.
    const PRIME: [u8; 32] = {
        let mut prime = [0xff; 32];
        prime[0] = 0x7f;
        prime[31] = 0xed;
        prime
    };
    let mut one = [0; 32];
    one[31] = 1;
    let mut minus_one = PRIME;
    minus_one[31] -= 1;

    // A key is a point's y coordinate in little-endian order, with the sign of x in the top bit.
    let mut y = *key;
    y.reverse();
    let is_x_negative = y[0] & 0x80 != 0;
    y[0] &= 0x7f;

    let is_x_zero = y == one || y == minus_one;
    let is_negative_zero = is_x_zero && is_x_negative;
    y < PRIME && !is_negative_zero
}

/// Returns whether all providers accept a certificate's key.
///
/// They disagree on compressed points, and on unusual lengths and exponents of RSA keys.
pub(crate) fn has_common_key(certificate: &CertificateDer<'_>) -> bool {
    let Ok((_, certificate)) = x509_parser::parse_x509_certificate(certificate) else {
        return false;
    };

    match certificate.public_key().parsed() {
        Ok(public_key::PublicKey::EC(point)) => point.data().first() == Some(&UNCOMPRESSED),
        Ok(public_key::PublicKey::RSA(key)) => {
            // Positive numbers with a high first bit start with a zero byte.
            let modulus = key.modulus.strip_prefix(&[0]).unwrap_or_default();
            (2_048..=8_192).contains(&(8 * modulus.len())) && key.exponent == RSA_EXPONENT
        }
        // The parser has no type for Ed25519.
        Ok(public_key::PublicKey::Unknown(key)) => {
            key.try_into().is_ok_and(|key| is_common_ed25519(&key))
        }
        _ => false,
    }
}

#[cfg(all(test, feature = "aws-lc-rs"))]
mod tests {
    use rustls::SignatureScheme;
    use rustls::crypto::CryptoProvider;

    use super::*;

    /// Valid for every message if the key is the neutral element: the base point, and 1.
    const FOR_EVERYTHING: [u8; 64] = {
        let mut signature = [0x66; 64];
        let mut at = 32;
        while at < 64 {
            signature[at] = 0;
            at += 1;
        }
        (signature[0], signature[32]) = (0x58, 1);
        signature
    };

    fn accepts(provider: &CryptoProvider, key: &PublicKey) -> bool {
        let mapping = provider.signature_verification_algorithms.mapping.iter();
        let (_, algorithms) = mapping
            .clone()
            .find(|(scheme, _)| *scheme == SignatureScheme::ED25519)
            .expect("all providers have it");
        algorithms.iter().any(|it| it.verify_signature(key, b"any", &FOR_EVERYTHING).is_ok())
    }

    #[test]
    #[allow(deprecated, reason = "for ring's key exchange, which is not what is tested")]
    fn keys_on_which_cryptography_providers_disagree_are_rejected() {
        let providers = [
            rustls::crypto::aws_lc_rs::default_provider(),
            rustls::crypto::ring::default_provider(),
        ];
        // All keys close to 0 and to the prime, with both signs.
        let keys = (0..=u8::MAX).flat_map(|low| {
            [0x00, 0xff].into_iter().flat_map(move |middle| {
                [0x00, 0x7f, 0x80, 0xff].into_iter().map(move |high| {
                    let mut key = [middle; 32];
                    (key[0], key[31]) = (low, high);
                    key
                })
            })
        });
        let mut disputed = 0;
        for key in keys {
            let [one, other] = providers.each_ref().map(|provider| accepts(provider, &key));
            if one != other {
                disputed += 1;
                assert!(!is_common_ed25519(&key), "{key:x?}");
            }
        }
        assert!(disputed > 0, "then the check is no longer needed");
    }

    /// A certificate with this public key.
    #[cfg(feature = "dev-ca")]
    fn certificate(
        key: &[u8],
        algorithm: &'static rcgen::SignatureAlgorithm,
    ) -> CertificateDer<'static> {
        struct Key<'a>(&'a [u8], &'static rcgen::SignatureAlgorithm);

        impl rcgen::PublicKeyData for Key<'_> {
            fn der_bytes(&self) -> &[u8] {
                self.0
            }

            fn algorithm(&self) -> &'static rcgen::SignatureAlgorithm {
                self.1
            }
        }

        let ca = rcgen::KeyPair::generate().expect("a key");
        let issuer = rcgen::Issuer::new(rcgen::CertificateParams::default(), ca);
        let params = rcgen::CertificateParams::default();
        let signed = params.signed_by(&Key(key, algorithm), &issuer).expect("a certificate");
        signed.der().clone()
    }

    #[cfg(feature = "dev-ca")]
    #[test]
    fn certificates_whose_key_only_some_providers_accept_are_recognised() {
        let p256 =
            |first| certificate(&[&[first], &[7; 64][..]].concat(), &rcgen::PKCS_ECDSA_P256_SHA256);
        assert!(has_common_key(&p256(4)));
        assert!(!has_common_key(&p256(2)) && !has_common_key(&p256(3)), "compressed");
        let ed25519 = |key: PublicKey| certificate(&key, &rcgen::PKCS_ED25519);
        assert!(has_common_key(&ed25519([7; 32])));
        assert!(!has_common_key(&ed25519([0xff; 32])));
        let rsa = |bits: usize, exponent: &[u8]| {
            // A sequence of two integers.
            let mut modulus = vec![0xff; bits / 8];
            modulus.insert(0, if bits.is_multiple_of(8) { 0 } else { 0x7f });
            let integer = |it: &[u8]| {
                let [high, low] = u16::try_from(it.len()).expect("short").to_be_bytes();
                [&[2, 0x82, high, low], it].concat()
            };
            let content = [integer(&modulus), integer(exponent)].concat();
            let [high, low] = u16::try_from(content.len()).expect("short").to_be_bytes();
            let key = [&[0x30, 0x82, high, low], &content[..]].concat();
            certificate(&key, &rcgen::PKCS_RSA_SHA256)
        };
        assert!(has_common_key(&rsa(2_048, &[1, 0, 1])));
        assert!(!has_common_key(&rsa(2_047, &[1, 0, 1])));
        assert!(!has_common_key(&rsa(1_024, &[1, 0, 1])));
        assert!(!has_common_key(&rsa(2_048, &[3])));
    }
}
