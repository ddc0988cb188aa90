//! An HTTP client that accepts only one node. It needs reqwest's feature `rustls-no-provider`.
//!
//! `tls_backend_preconfigured` accepts any type, so mistakes show up only at run time: `build` fails
//! if you pass an `Arc`, or if reqwest uses a rustls version other than 0.23.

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
