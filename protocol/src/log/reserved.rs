//! Reserved keys, under which the protocol stores its own data in each node's log.
//!
//! They are hidden from the application, but replicated like any other key. Announcing a new
//! address, for example, is an ordinary write.

use std::net::SocketAddr;

use crate::id::NodeId;
use crate::log::store::entries::ENTRY_OVERHEAD;

/// Keys that begin with this belong to the protocol.
pub(crate) const RESERVED_PREFIX: &str = "\0";

/// The advertised addresses, and then the [candidates](CANDIDATE), separated by commas.
pub(crate) const KEY_ADDRS: &str = "\0addrs";
/// The wire versions that the node reads, as `oldest-newest`.
pub(crate) const KEY_PROTOCOL: &str = "\0wire";
/// The node's gossip interval in milliseconds, once it has met a peer with a shorter one.
pub(crate) const KEY_INTERVAL: &str = "\0interval";
/// The expiry and issuer of the node's certificate, and the CAs that the node trusts.
pub(crate) const KEY_CERTIFICATE: &str = "\0certificate";
/// The node's [`Mark`], once it has begun to depart.
pub(crate) const KEY_STATUS: &str = "\0status";
/// The value of [`KEY_STATUS`] for a node that has left.
pub(crate) const STATUS_LEFT: &str = "left";
/// The value of [`KEY_STATUS`] for a node that stops without a leave.
const STATUS_STOPPED: &str = "stopped";

/// How a node departs: the value of [`KEY_STATUS`], with which its log ends (rule E2).
///
/// A leave can follow a stop, but not the reverse, so the greater mark applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Mark {
    /// Peers report the node as failed once it is gone.
    Stopped,
    /// Peers report that it has left.
    Left,
}

impl Mark {
    pub(crate) fn from_text(text: &str) -> Option<Mark> {
        [Mark::Stopped, Mark::Left].into_iter().find(|mark| mark.as_str() == text)
    }

    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Mark::Stopped => STATUS_STOPPED,
            Mark::Left => STATUS_LEFT,
        }
    }
}

/// Prefix of the keys of [`ForgetRequest`](crate::log::ForgetRequest)s; the node id follows.
pub(crate) const KEY_FORGET: &str = "\0forget/";
/// The maximum length of a reserved key, in bytes.
pub(crate) const MAX_RESERVED_KEY_LEN: usize = KEY_FORGET.len() + NodeId::MAX_LEN;

/// The maximum length of a reserved key's value, in bytes.
pub(crate) const MAX_RESERVED_VALUE_LEN: usize = 1_024;

/// How many entries a log may have beyond the recipient's limit (rule K6).
///
/// There is one each for the addresses, the wire versions, the certificate and the status, so that
/// a node that has reached its limits can still leave.
pub(crate) const RESERVED_ENTRIES: usize = 4;
/// How many bytes a log may have beyond the recipient's limit, for these entries.
pub(crate) const RESERVED_BYTES: usize =
    RESERVED_ENTRIES * (ENTRY_OVERHEAD + KEY_CERTIFICATE.len() + MAX_RESERVED_VALUE_LEN);

/// Maximum number of advertised addresses.
pub(crate) const MAX_ADDRS: usize = 8;

/// Encodes addresses as the value of [`KEY_ADDRS`].
pub(crate) fn encode_addrs(addrs: &[SocketAddr]) -> String {
    let texts: Vec<String> = addrs.iter().map(SocketAddr::to_string).collect();
    texts.join(",")
}

/// Marks a *candidate*: an address that peers only use to test its address family (rule P9).
const CANDIDATE: char = '?';

/// Appends candidates to encoded addresses.
pub(crate) fn encode_candidates(text: &mut String, candidates: &[SocketAddr]) {
    for addr in candidates {
        let comma = if text.is_empty() { "" } else { "," };
        text.push_str(&format!("{comma}{CANDIDATE}{addr}"));
    }
}

/// Returns whether this is a link-local IPv6 address, which is only usable with a zone (scope id).
pub(crate) fn is_link_local(addr: &SocketAddr) -> bool {
    matches!(addr, SocketAddr::V6(addr) if addr.ip().is_unicast_link_local())
}

/// Removes the IPv6 flow label and scope, and converts an IPv4-mapped address to IPv4.
pub(crate) fn canonical(addr: SocketAddr) -> SocketAddr {
    SocketAddr::new(addr.ip().to_canonical(), addr.port())
}

/// Parses the advertised addresses in a value of [`KEY_ADDRS`], and skips unusable ones.
pub(crate) fn decode_addrs(text: &str) -> Vec<SocketAddr> {
    decode(text, |entry| entry.parse().ok())
}

/// Parses the candidates among the addresses (rule P9).
pub(crate) fn decode_candidates(text: &str) -> Vec<SocketAddr> {
    decode(text, |entry| entry.strip_prefix(CANDIDATE)?.parse().ok())
}

fn decode(text: &str, parse: impl Fn(&str) -> Option<SocketAddr>) -> Vec<SocketAddr> {
    let usable = |addr: &SocketAddr| !addr.ip().is_unspecified() && addr.port() != 0;
    text.split(',')
        // Invalid entries count against the limit too, so that a long text costs no more than a
        // valid one.
        .take(MAX_ADDRS)
        .filter_map(parse)
        .map(canonical)
        .filter(usable)
        .collect()
}
