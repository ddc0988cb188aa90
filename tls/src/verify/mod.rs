//! Decides whether a certificate chain is trusted, and explains why not.

pub(crate) mod chain;
pub(crate) mod chain_error;
pub(crate) mod common_keys;
pub(crate) mod identity;
pub(crate) mod known_signatures;
pub(crate) mod revocation;
pub(crate) mod verifier;
pub(crate) mod x509;
