//! An HTTP client that accepts only one node.

use std::{error::Error, time::Duration};

pub(crate) fn http_client(
    identity: &chitchat::tls::NodeTls,
    node_id: &str,
) -> Result<reqwest::Client, Box<dyn Error + Send + Sync>> {
    let client = reqwest::Client::builder()
        .tls_backend_preconfigured(identity.client_config(node_id, &["http/1.1"])?)
        .https_only(true) // otherwise, an `http://` address bypasses TLS
        .no_proxy()
        .timeout(Duration::from_secs(10)); // for a host that has gone silent
    Ok(client.build()?)
}
