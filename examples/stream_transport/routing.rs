//! Two ways to use a proxy with a URL such as `wss://gossip.example.org/chitchat`.

use chitchat::{tls::TlsConfig, tunnel::TunnelTransport};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use super::websocket;

/// Reaches the seed at `url`, and all members directly.
pub(crate) fn seed_at(url: String, tls: TlsConfig) -> TunnelTransport {
    TunnelTransport::new(tls, move |to| {
        let is_seed = to.node_id.is_none();
        websocket::connect(to, is_seed.then(|| url.clone()))
    })
}

/// nginx compares ids without decoding them, so characters that are safe in a URL stay unescaped.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// Reaches all nodes at `url`. The proxy routes by the query `node=ID`, and without it to any node.
pub(crate) fn all_at(url: String, tls: TlsConfig) -> TunnelTransport {
    let transport = TunnelTransport::new(tls, move |to| {
        let url = match &to.node_id {
            Some(id) => format!("{url}?node={}", utf8_percent_encode(id, ESCAPED)),
            None => url.clone(),
        };
        websocket::connect(to, Some(url))
    });
    transport.route_by_node_id()
}
