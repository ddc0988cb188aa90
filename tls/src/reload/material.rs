//! Keys and certificates that the application passes in DER.

use std::fmt;

use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer};

/// A node's keys, certificates and trusted CAs, in DER.
#[derive(PartialEq, Eq)]
pub struct TlsMaterial {
    pub(crate) trust_anchors: Vec<CertificateDer<'static>>,
    pub(crate) chain: Vec<CertificateDer<'static>>,
    pub(crate) key: PrivateKeyDer<'static>,
    pub(crate) crls: Vec<CertificateRevocationListDer<'static>>,
}

impl TlsMaterial {
    /// Creates credentials without revocation lists.
    ///
    /// `trust_anchors` are the certificates of the trusted CAs, `chain` is this node's certificate
    /// followed by any intermediates, and `key` is its private key.
    #[must_use]
    pub fn new(
        trust_anchors: Vec<CertificateDer<'static>>,
        chain: Vec<CertificateDer<'static>>,
        key: PrivateKeyDer<'static>,
    ) -> TlsMaterial {
        TlsMaterial { trust_anchors, chain, key, crls: Vec::new() }
    }

    /// Sets the revocation lists. The newest list of each issuer is used. Default: none.
    #[must_use]
    pub fn with_crls(mut self, crls: Vec<CertificateRevocationListDer<'static>>) -> TlsMaterial {
        self.crls = crls;
        self
    }
}

impl Clone for TlsMaterial {
    fn clone(&self) -> TlsMaterial {
        TlsMaterial {
            trust_anchors: self.trust_anchors.clone(),
            chain: self.chain.clone(),
            key: self.key.clone_key(),
            crls: self.crls.clone(),
        }
    }
}

impl fmt::Debug for TlsMaterial {
    /// Omits the key.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TlsMaterial")
            .field("trust_anchors", &self.trust_anchors.len())
            .field("chain", &self.chain.len())
            .field("crls", &self.crls.len())
            .finish_non_exhaustive()
    }
}
