//! The key for stateless resets. With it, a restarted node can immediately tell its peers that the
//! connections of its previous run are gone (RFC 9000, section 10.3).

use std::fmt;
use std::net::SocketAddr;

use chitchat_tls::NodeTls;
use quinn::crypto::{CryptoError, HmacKey};
use rustls::crypto::tls13::{Hkdf, OkmBlock};
use subtle::ConstantTimeEq as _;

/// Label for deriving the key from the node's private key.
const LABEL: &str = "chitchat quic stateless reset v2";

/// An HMAC key that is derived from the node's private key, and is therefore the same in every run.
///
/// Each socket has its own key. With a shared key, an eavesdropper could send a connection id of
/// one socket to another socket. That socket does not know the id, so it would answer with the
/// reset that ends the connection (RFC 9000, section 21.11).
pub(crate) struct ResetKey {
    hkdf: &'static dyn Hkdf,
    key: OkmBlock,
}

impl ResetKey {
    /// Derives the key for the socket that listens at `local`.
    ///
    /// Returns `None` if the crypto provider has no TLS 1.3 cipher suite, which QUIC requires.
    pub(crate) fn new(tls: &NodeTls, local: SocketAddr) -> Option<Self> {
        let client = tls.current().client_config(b"");
        let mut suites = client.crypto_provider().cipher_suites.iter();
        let hkdf = suites.find_map(|suite| suite.tls13())?.hkdf_provider;

        let secret = tls.secret(format!("{LABEL} {local}").as_bytes());
        Some(Self { hkdf, key: OkmBlock::new(&secret) })
    }
}

impl fmt::Debug for ResetKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ResetKey").finish_non_exhaustive()
    }
}

/// Minimum output length of the HMACs in TLS 1.3. A reset token uses 16 bytes of it.
const SIGNATURE_LEN: usize = 32;

impl HmacKey for ResetKey {
    fn sign(&self, data: &[u8], signature_out: &mut [u8]) {
        let tag = self.hkdf.hmac_sign(&self.key, data);
        for (out, byte) in signature_out.iter_mut().zip(tag.as_ref()) {
            *out = *byte;
        }
    }

    fn signature_len(&self) -> usize {
        SIGNATURE_LEN
    }

    fn verify(&self, data: &[u8], signature: &[u8]) -> Result<(), CryptoError> {
        let mut expected = [0; SIGNATURE_LEN];
        self.sign(data, &mut expected);
        // Compares in constant time, so that timing does not reveal how much of a guess was right.
        if expected.ct_eq(signature).into() { Ok(()) } else { Err(CryptoError) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_socket_has_its_own_key_and_keeps_it_in_the_next_run() {
        let node = chitchat_tls::ClusterCa::generate("c").unwrap().issue("a").unwrap();
        let token = |local: &str| {
            let tls = node.tls_config().unwrap().bind("c", "a").unwrap();
            let mut token = [0; SIGNATURE_LEN];
            ResetKey::new(&tls, local.parse().unwrap()).unwrap().sign(b"id", &mut token);
            token
        };
        assert_eq!(token("192.0.2.1:7280"), token("192.0.2.1:7280"));
        assert_ne!(token("192.0.2.1:7280"), token("[2001:db8::1]:7280"));
    }
}
