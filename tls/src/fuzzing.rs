//! Internals for the fuzz targets of this repository. Not part of the API: it may change with any
//! release.

use crate::SanTemplate;
use crate::credentials::Names;
use crate::verify::identity::IdentityError;

/// The URIs in a certificate's subject alternative name.
pub fn uri_sans(certificate: &[u8]) -> Option<Vec<Vec<u8>>> {
    crate::verify::x509::uri_sans(certificate)
}

/// The SAN of an unverified certificate, as shown in logs.
pub fn claimed_san(certificate: &[u8]) -> Option<std::sync::Arc<str>> {
    crate::verify::verifier::claimed_san(certificate)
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
    let (template, cluster_id) = (template.clone(), cluster_id.into());
    Names { template, cluster_id, node_id: "self".into() }.check(certificate, expected_node)
}
