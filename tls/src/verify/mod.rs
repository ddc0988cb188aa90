//! Decides whether a certificate chain is trusted, and explains why not.

pub(crate) mod algorithm;
pub(crate) mod anchors;
pub(crate) mod chain;
pub(crate) mod chain_error;
pub(crate) mod common_keys;
mod culprit;
pub(crate) mod identity;
mod ignored_revocations;
mod known_chains;
pub(crate) mod known_signatures;
pub(crate) mod reason;
pub(crate) mod revocation;
pub(crate) mod trust;
pub(crate) mod verifier;
pub(crate) mod x509;
