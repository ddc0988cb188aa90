//! What a node announces about its certificate, so that operators know when they can replace a CA.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};

use crate::log::MAX_RESERVED_VALUE_LEN;

/// The maximum number of trusted CAs that are announced or parsed.
///
/// This many still fit into the 1,024 bytes that peers accept for the announcement.
pub const MAX_TRUST_ANCHORS: usize = 16;

/// The expiry of a node's certificate, and the CAs that the node trusts.
///
/// Each node with a certificate publishes this about itself, and again when its credentials are
/// reloaded. Before an old CA is dropped, every node has to accept the new one:
///
/// ```
/// use chitchat_protocol::ClusterStateSnapshot;
///
/// /// The live nodes that do not accept the CA with this fingerprint, or do not say so.
/// fn without_ca<'a>(now: &'a ClusterStateSnapshot, fingerprint: &str) -> Vec<&'a str> {
///     now.live_nodes()
///         .filter(|node| match node.certificate() {
///             Some(certificate) => !certificate.trust_anchors.contains_key(fingerprint),
///             None => true,
///         })
///         .map(|node| node.id().node_id.as_str())
///         .collect()
/// }
/// # let _ = without_ca;
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct CertificateInfo {
    /// The earliest expiry in the node's certificate chain, after which peers reject the node.
    ///
    /// Serialized as a Unix timestamp in whole seconds.
    #[serde(with = "unix_seconds")]
    pub not_after: SystemTime,
    /// The subjects of up to 16 CAs that the node trusts, by fingerprint.
    ///
    /// A fingerprint is the first eight bytes of the output of
    /// `openssl x509 -noout -fingerprint -sha256`, in the same notation. Long subjects may be
    /// truncated to keep the announcement within 1,024 bytes.
    pub trust_anchors: BTreeMap<String, String>,
    /// The fingerprint of the CA that issued the node's certificate, if known.
    ///
    /// All nodes must keep trusting this CA for as long as the certificate is in use.
    pub issuer: Option<String>,
}

impl CertificateInfo {
    /// Creates the announcement. Subjects must not contain line breaks or other control characters.
    #[must_use]
    pub fn new(
        not_after: SystemTime,
        trust_anchors: BTreeMap<String, String>,
        issuer: Option<String>,
    ) -> CertificateInfo {
        CertificateInfo { not_after, trust_anchors, issuer }
    }

    /// Encodes the announcement, which the node stores under a reserved key of its log.
    ///
    /// The first line is `EXPIRY` or `EXPIRY ISSUER`. Each further line is `FINGERPRINT SUBJECT`.
    pub(crate) fn encode(&self) -> String {
        let since_epoch = self.not_after.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        let mut text = since_epoch.as_secs().to_string();
        if let Some(issuer) = &self.issuer {
            text.push(' ');
            text.push_str(issuer);
        }

        // In a large bundle of CAs, the issuer must not be among those that are left out.
        let issuer = self.issuer.as_ref().and_then(|it| self.trust_anchors.get_key_value(it));
        let others = || self.trust_anchors.iter().filter(|anchor| Some(*anchor) != issuer);
        let anchors = || issuer.into_iter().chain(others()).take(MAX_TRUST_ANCHORS);

        // The subjects share equally what the rest of the text leaves of the size limit.
        let separators_len = "\n ".len();
        let fixed_len: usize =
            anchors().map(|(fingerprint, _)| fingerprint.len() + separators_len).sum();
        let room = MAX_RESERVED_VALUE_LEN.saturating_sub(text.len() + fixed_len);
        let max_subject_len = room / anchors().count().max(1);

        for (fingerprint, subject) in anchors() {
            // Writing to a string does not fail.
            let _ = write!(text, "\n{fingerprint} {}", truncated(subject, max_subject_len));
        }
        text
    }

    /// Parses a peer's announcement. Returns `None` if it is malformed or has control characters.
    pub(crate) fn decode(text: &str) -> Option<CertificateInfo> {
        let mut lines = text.split('\n');

        let first = lines.next().filter(|line| !line.contains(char::is_control))?;
        let (seconds, issuer) = match first.split_once(' ') {
            Some((seconds, issuer)) => (seconds, Some(issuer.to_owned())),
            None => (first, None),
        };
        let since_epoch = Duration::from_secs(seconds.parse().ok()?);

        let parse_anchor = |line: &str| {
            let (fingerprint, subject) = line.split_once(' ')?;
            let is_clean = !line.contains(char::is_control);
            is_clean.then(|| (fingerprint.to_owned(), subject.to_owned()))
        };
        let trust_anchors =
            lines.take(MAX_TRUST_ANCHORS).map(parse_anchor).collect::<Option<_>>()?;

        Some(CertificateInfo {
            not_after: SystemTime::UNIX_EPOCH.checked_add(since_epoch)?,
            trust_anchors,
            issuer,
        })
    }
}

/// Returns the longest prefix of whole characters that fits into `len` bytes.
fn truncated(text: &str, len: usize) -> &str {
    (0..=len.min(text.len())).rev().find_map(|end| text.get(..end)).unwrap_or_default()
}

/// Serializes a time as whole seconds since 1970.
mod unix_seconds {
    use serde::de::Error;
    use serde::{Deserializer, Serializer};

    use super::*;

    pub(super) fn serialize<S: Serializer>(time: &SystemTime, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_u64(time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs())
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<SystemTime, D::Error> {
        let since_epoch = Duration::from_secs(u64::deserialize(from)?);
        SystemTime::UNIX_EPOCH
            .checked_add(since_epoch)
            .ok_or_else(|| Error::custom("time out of range"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_written_is_read_and_nothing_else() {
        let not_after = SystemTime::UNIX_EPOCH + Duration::from_hours(500000);
        let anchors = [("3F:2A", "CN=old CA"), ("AA:01", "CN=new CA, O=x")];
        let anchors = anchors.map(|(key, name)| (key.to_owned(), name.to_owned())).into();
        let info = CertificateInfo::new(not_after, anchors, Some("3F:2A".to_owned()));
        assert_eq!(info.encode(), "1800000000 3F:2A\n3F:2A CN=old CA\nAA:01 CN=new CA, O=x");
        assert_eq!(CertificateInfo::decode(&info.encode()), Some(info));

        let none = CertificateInfo::new(not_after, BTreeMap::new(), None);
        assert_eq!(CertificateInfo::decode("1800000000"), Some(none));

        for bad in
            ["", "soon", "1 \u{1b}", "1\nno-subject", "1\nAA \u{1b}[31m", "18446744073709551615"]
        {
            assert_eq!(CertificateInfo::decode(bad), None, "{bad:?}");
        }

        // Long subjects are truncated to the size that peers accept.
        let long = |number| (format!("3F:2A:00:00:00:00:00:{number:02}"), "é".repeat(500));
        let long = CertificateInfo::new(not_after, (10..26).map(long).collect(), None);
        assert!(long.encode().len() <= 1_024);
        let read = CertificateInfo::decode(&long.encode()).unwrap();
        assert!(read.trust_anchors.keys().eq(long.trust_anchors.keys()));
        assert!(read.trust_anchors.values().all(|subject| subject.starts_with("éééééééé")));

        let many: String = (0..1_000).map(|number| format!("\n{number:04} x")).collect();
        let many = CertificateInfo::decode(&format!("1{many}")).unwrap();
        assert_eq!(many.trust_anchors.len(), MAX_TRUST_ANCHORS);
    }

    #[test]
    fn the_issuer_is_announced_however_many_cas_are_trusted() {
        let anchors = (10..50).map(|number| (number.to_string(), "CN=ca".to_owned())).collect();
        let info = CertificateInfo::new(SystemTime::UNIX_EPOCH, anchors, Some("49".to_owned()));

        let announced = CertificateInfo::decode(&info.encode()).unwrap().trust_anchors;
        assert!(announced.len() == MAX_TRUST_ANCHORS && announced.contains_key("49"));
    }
}
