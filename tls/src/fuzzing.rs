//! Internals for the fuzz targets of this repository. Not part of the API: it may change with any
//! release.

use crate::SanTemplate;
use crate::name::check::Expected;
use crate::verify::identity::IdentityError;

/// Returns the URIs among a certificate's subject alternative names (SANs).
pub fn uri_sans(certificate: &[u8]) -> Option<Vec<Vec<u8>>> {
    crate::verify::x509::Sans::of(certificate).map(|sans| sans.uris)
}

/// Returns the SAN of an unverified certificate, as shown in logs.
pub fn claimed_san(certificate: &[u8]) -> Option<std::sync::Arc<str>> {
    crate::verify::x509::claimed_san(certificate)
}

/// Returns a certificate's SAN and node id, as a node of this cluster would read them.
///
/// # Errors
///
/// Fails if the certificate does not name the expected node.
pub fn named_node(
    template: &SanTemplate,
    cluster_id: &str,
    certificate: &[u8],
    expected_node: Option<&str>,
) -> Result<(String, String), IdentityError> {
    let named = Expected { template, cluster_id, node_id: expected_node }.check(certificate)?;
    Ok((named.san, named.node_id))
}
