//! Tests of the examples.

#[cfg(feature = "testing")]
mod cache_routing;
#[cfg(feature = "tcp")]
mod custom_framing;
#[cfg(unix)]
mod custom_transport;
#[cfg(all(feature = "tcp-tls", feature = "testing"))]
mod revocation;
#[cfg(feature = "tunnel")]
mod server;
#[cfg(all(feature = "http", feature = "quic"))]
mod sharded_store;
#[cfg(feature = "tunnel")]
mod stream_transport;
#[cfg(feature = "quic")]
mod tenant_limits;
#[cfg(feature = "testing")]
mod tested_application;
#[cfg(all(feature = "testing", feature = "tunnel"))]
mod tunnel_axum;

/// Raises the soft limit of open files, which is 256 on a Mac. The conformance suites together
/// need more.
#[cfg(any(feature = "tcp", feature = "tunnel"))]
fn provide_descriptors() {
    rlimit::increase_nofile_limit(8_192).expect("the limit of open files can be raised");
}

#[cfg(not(unix))]
#[test]
#[ignore = "needs Unix"]
fn custom_transport() {
    unreachable!("stands for tests that compile only on Unix");
}
