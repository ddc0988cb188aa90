//! Finds the subject alternative name (SAN) that identifies a certificate's node, and checks it.
//!
//! The cluster's [`SanTemplate`] determines whether that is a URI or a DNS name. A certificate must
//! have exactly one candidate, so that it cannot act as several nodes.

use std::sync::Arc;

use percent_encoding::percent_decode;

use crate::escape::{ELLIPSIS, shown_san};
use crate::name::dns;
use crate::name::san::{SanNames, SanTemplate};
use crate::name::segment::SanError;
use crate::verify::identity::IdentityError;
use crate::verify::x509::Sans;

/// Maximum number of SANs in an error, because a certificate may have any number.
const SHOWN_SANS: usize = 4;
const _: () = assert!(SHOWN_SANS >= 2, "`at_most_one` would accept the names of several nodes");

/// The name that a certificate must have.
#[derive(Clone, Copy)]
pub(crate) struct Expected<'a> {
    pub(crate) template: &'a SanTemplate,
    pub(crate) cluster_id: &'a str,
    /// `None` stands for any node.
    pub(crate) node_id: Option<&'a str>,
}

/// The node that a certificate identifies.
pub(crate) struct NamedNode {
    pub(crate) san: String,
    pub(crate) node_id: String,
}

impl Expected<'_> {
    /// Returns the node that a certificate names, or an error if it is not the expected one.
    pub(crate) fn check(self, end_entity: &[u8]) -> Result<NamedNode, IdentityError> {
        let sans = Sans::of(end_entity).ok_or_else(|| IdentityError::Malformed {
            san: None,
            reason: "its subject alternative name is unreadable".into(),
        })?;
        if self.template.is_dns() { self.check_dns(sans) } else { self.check_uris(&sans.uris) }
    }

    fn check_uris(self, uris: &[Vec<u8>]) -> Result<NamedNode, IdentityError> {
        let candidates = uris.iter().filter(|uri| self.template.has_scheme_of(uri));
        // Without a candidate, any other URI explains the rejection.
        let uri = self.at_most_one(candidates)?.or(uris.first());
        self.check_san(uri.ok_or_else(|| IdentityError::NoSan { expected: self.shown() })?)
    }

    fn check_dns(self, mut sans: Sans) -> Result<NamedNode, IdentityError> {
        sans.dns_names.sort_by_cached_key(|name| name.to_ascii_lowercase());
        sans.dns_names.dedup_by(|one, other| one.eq_ignore_ascii_case(other));

        let names = sans.dns_names.iter();
        let candidates = names
            .clone()
            .filter(|name| self.parse(name).is_ok_and(|named| self.is_of_cluster(&named)));
        // Without a candidate, the name that comes closest explains the rejection.
        let closest = names.min_by_key(|name| self.parse(name) == Err(SanError::OtherForm));
        let name = self.at_most_one(candidates)?.or(closest);
        let name = name.ok_or_else(|| IdentityError::NoSan { expected: self.shown() })?;
        let named = self.check_san(name)?;

        self.check_uris_agree(&sans.uris, &named.node_id)?;
        Ok(named)
    }

    /// Rejects a `chitchat:` URI that contradicts the DNS name.
    ///
    /// Nodes with the default template would attribute such a certificate to a different node.
    fn check_uris_agree(self, uris: &[Vec<u8>], node_id: &str) -> Result<(), IdentityError> {
        let by_uri = Expected { template: SanTemplate::standard(), node_id: Some(node_id), ..self };
        let mut uris = uris.iter().filter(|uri| by_uri.template.has_scheme_of(uri));
        if let Some(uri) = uris.find(|uri| by_uri.check_san(uri).is_err()) {
            return Err(IdentityError::BadSan {
                san: shown_san(uri),
                expected: by_uri.shown(),
                error: SanError::ContradictsDnsName,
            });
        }
        Ok(())
    }

    /// Returns the only candidate, if any, and fails if there are several.
    fn at_most_one<'s>(
        self,
        candidates: impl Iterator<Item = &'s Vec<u8>>,
    ) -> Result<Option<&'s Vec<u8>>, IdentityError> {
        let mut candidates: Vec<_> = candidates.take(SHOWN_SANS).collect();
        if candidates.len() <= 1 {
            return Ok(candidates.pop());
        }

        let shown: Vec<&[u8]> = candidates.into_iter().map(Vec::as_slice).collect();
        let san = shown_san(&shown.join(&b", "[..]));
        Err(IdentityError::SeveralSans { san, expected: self.shown() })
    }

    /// Checks that one SAN matches the template, the cluster and the expected node.
    fn check_san(self, san: &[u8]) -> Result<NamedNode, IdentityError> {
        let named = self.parse(san).map_err(|error| IdentityError::BadSan {
            san: shown_san(san),
            expected: self.shown(),
            error,
        })?;

        if !self.is_of_cluster(&named) {
            return Err(IdentityError::WrongCluster {
                san: shown_san(san),
                expected: self.shown(),
            });
        }
        if self.node_id.is_some_and(|node_id| named.node_id != node_id) {
            return Err(IdentityError::WrongNode { san: shown_san(san), expected: self.shown() });
        }

        Ok(NamedNode { san: String::from_utf8_lossy(san).into_owned(), node_id: named.node_id })
    }

    fn parse(self, san: &[u8]) -> Result<SanNames, SanError> {
        self.template.parse_san(std::str::from_utf8(san).map_err(|_| SanError::NotEncoded)?)
    }

    fn is_of_cluster(self, named: &SanNames) -> bool {
        named.cluster_id.as_ref().is_none_or(|cluster_id| cluster_id == self.cluster_id)
    }

    /// Formats the expected SAN for an error message.
    fn shown(self) -> Arc<str> {
        let san = match self.node_id {
            Some(node_id) => self.template.node_san(self.cluster_id, node_id),
            None => self.template.any_node_san(self.cluster_id),
        };
        shown_san(san.as_bytes())
    }
}

/// Returns whether a certificate names no node of this cluster, judging by the SANs that an error
/// [shows](IdentityError::presented). If those may be incomplete, it returns `false`.
pub(crate) fn is_foreign(shown: &str, template: &SanTemplate, cluster_id: &str) -> bool {
    // An error shows no DNS names if the certificate also has URIs.
    let may_hide_dns_names = template.is_dns() && !shown.starts_with(dns::PREFIX);
    if may_hide_dns_names || shown.ends_with(ELLIPSIS) {
        return false;
    }

    let names_cluster = |template| {
        let expected = Expected { template, cluster_id, node_id: None };
        shown.split(", ").any(|san| expected.check_san(san.as_bytes()).is_ok())
    };
    // Certificates from a secret have the default form, whatever the template is.
    !names_cluster(template) && !names_cluster(SanTemplate::standard())
}

/// Returns whether a certificate names a node of any cluster, with this template or the default one.
pub(crate) fn names_a_node(certificate: &[u8], template: &SanTemplate) -> bool {
    let Sans { uris, dns_names } = Sans::of(certificate).unwrap_or_default();
    let mut sans = uris.iter().chain(&dns_names).filter_map(|san| str::from_utf8(san).ok());
    sans.any(|san| {
        template.parse_san(san).is_ok() || SanTemplate::standard().parse_san(san).is_ok()
    })
}

/// Returns whether a peer with any other template could read this node id from the certificate.
pub(crate) fn could_name(end_entity: &[u8], node_id: &str) -> bool {
    let Some(sans) = Sans::of(end_entity) else { return false };
    let mut segments = sans.uris.iter().flat_map(|uri| uri.split(|byte| *byte == b'/'));
    let names = sans.dns_names.iter().filter_map(|name| name.get(dns::PREFIX.len()..));
    let mut labels = names.flat_map(|name| name.split(|byte| *byte == b'.'));

    segments.any(|segment| percent_decode(segment).eq(node_id.bytes()))
        || labels.any(|label| label.eq_ignore_ascii_case(node_id.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_foreign_only_if_it_cannot_be_that_of_a_member() {
        let standard = "chitchat://{cluster_id}/{node_id}";
        let without_cluster = "spiffe://example.org/blue/{node_id}";
        let by_dns = "DNS:{node_id}.{cluster_id}.example.org";

        for (template, shown, expected) in [
            (standard, "chitchat://green/blue", true),
            (standard, "chitchat://blue/a", false),
            (standard, "https://example.org/a, chitchat://blue/a", false),
            (standard, "https://example.org/a, chitc...", false),
            (without_cluster, "spiffe://example.org/green/a", true),
            (without_cluster, "spiffe://example.org/blue/a", false),
            (without_cluster, "chitchat://blue/a", false),
            (by_dns, "DNS:a.green.example.org", true),
            (by_dns, "DNS:www.example.org, DNS:a.blue.example.org", false),
            (by_dns, "spiffe://example.org/a", false),
        ] {
            let template: SanTemplate = template.parse().unwrap();
            assert_eq!(is_foreign(shown, &template, "blue"), expected, "{shown}");
        }
    }
}
