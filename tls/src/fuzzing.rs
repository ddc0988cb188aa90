//! Internals for the fuzz targets of this repository. Not part of the API: it may change with any
//! release.

use crate::SanTemplate;
use crate::name::check::Expected;
use crate::verify::identity::IdentityError;

/// The URIs in a certificate's subject alternative name.
pub fn uri_sans(certificate: &[u8]) -> Option<Vec<Vec<u8>>> {
    crate::verify::x509::Sans::of(certificate).map(|sans| sans.uris)
}

/// The SAN of an unverified certificate, as shown in logs.
pub fn claimed_san(certificate: &[u8]) -> Option<std::sync::Arc<str>> {
    crate::verify::x509::claimed_san(certificate)
}

/// The SAN of a verified certificate, and the node that it names, as seen by a node of this
/// cluster.
///
/// # Errors
///
/// If it names no node.
pub fn named_node(
    template: &SanTemplate,
    cluster_id: &str,
    certificate: &[u8],
    expected_node: Option<&str>,
) -> Result<(String, String), IdentityError> {
    Expected { template, cluster_id, node_id: expected_node }.check(certificate)
}
