//! A tonic channel to one node. It keeps its connection, so take it from the cache for each call.
//!
//! The same connector works with hyper's client. Do not use `HttpsConnectorBuilder`: it panics on a
//! configuration that has ALPN protocols.

use hyper_util::client::legacy::connect::HttpConnector;
use tonic::transport::{Channel, Endpoint};

pub(crate) fn grpc_channel(
    identity: &chitchat::tls::NodeTls,
    node_id: &str,
    url: String,
) -> Result<Channel, Box<dyn std::error::Error + Send + Sync>> {
    let mut tcp = HttpConnector::new();
    tcp.enforce_http(false);
    tcp.set_nodelay(true);
    let tls = identity.client_config(node_id, &["h2"])?;
    let mut connector = hyper_rustls::HttpsConnector::from((tcp, tls));
    connector.enforce_https(); // otherwise, an `http://` address bypasses TLS
    Ok(Channel::new(connector, Endpoint::from_shared(url)?))
}
