//! Reserved keys: what the protocol stores in each node's log, hidden from users. A new address is
//! thus an ordinary write.

use std::net::SocketAddr;

use crate::id::NodeId;
use crate::log::store::entries::ENTRY_OVERHEAD;

/// Keys that begin with this belong to the protocol.
pub(crate) const RESERVED_PREFIX: &str = "\0";

/// The advertised addresses, and then the candidates, separated by commas.
pub(crate) const KEY_ADDRS: &str = "\0addrs";
/// The wire versions that the node reads, as `oldest-newest`.
pub(crate) const KEY_PROTOCOL: &str = "\0wire";
/// The node's gossip interval in milliseconds, once it has met a peer with a shorter one.
pub(crate) const KEY_INTERVAL: &str = "\0interval";
/// What the node announces about its certificate.
pub(crate) const KEY_CERTIFICATE: &str = "\0certificate";
/// [`STATUS_LEFT`], once the node has left.
pub(crate) const KEY_STATUS: &str = "\0status";
/// The node has left.
pub(crate) const STATUS_LEFT: &str = "left";

/// Prefix of the keys of [`ForgetRequest`](crate::log::ForgetRequest)s; the node id follows.
pub(crate) const KEY_FORGET: &str = "\0forget/";
/// Length of the longest reserved key, in bytes.
pub(crate) const MAX_RESERVED_KEY_LEN: usize = KEY_FORGET.len() + NodeId::MAX_LEN;

/// Length of the longest value of a reserved key, in bytes.
pub(crate) const MAX_RESERVED_VALUE_LEN: usize = 1_024;

/// How many entries a log may have beyond the recipient's limit: the addresses, the wire versions,
/// the certificate and the status. So a node that has used up the limits can still leave.
pub(crate) const RESERVED_ENTRIES: usize = 4;
/// How many bytes a log may have beyond the recipient's limit, for these entries.
pub(crate) const RESERVED_BYTES: usize =
    RESERVED_ENTRIES * (ENTRY_OVERHEAD + KEY_CERTIFICATE.len() + MAX_RESERVED_VALUE_LEN);

/// Maximum number of advertised addresses.
pub(crate) const MAX_ADDRS: usize = 8;

pub(crate) fn encode_addrs(addrs: &[SocketAddr]) -> String {
    let texts: Vec<String> = addrs.iter().map(SocketAddr::to_string).collect();
    texts.join(",")
}

/// Marks a candidate (rule P9). Older nodes cannot parse an address with this mark, and skip it.
const CANDIDATE: char = '?';

/// Appends candidates to encoded addresses.
pub(crate) fn encode_candidates(text: &mut String, candidates: &[SocketAddr]) {
    for addr in candidates {
        let comma = if text.is_empty() { "" } else { "," };
        text.push_str(&format!("{comma}{CANDIDATE}{addr}"));
    }
}

/// Whether the address needs a zone.
pub(crate) fn is_link_local(addr: &SocketAddr) -> bool {
    matches!(addr, SocketAddr::V6(addr) if addr.ip().is_unicast_link_local())
}

/// The address without IPv6 flow label and scope, and as IPv4 if it is a mapped one.
pub(crate) fn canonical(addr: SocketAddr) -> SocketAddr {
    SocketAddr::new(addr.ip().to_canonical(), addr.port())
}

/// Parses addresses, and skips those that identify no host.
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
