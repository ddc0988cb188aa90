//! Tests of the examples.

#[cfg(unix)]
mod custom_transport;
#[cfg(all(feature = "tcp-tls", feature = "testing"))]
mod revocation;
#[cfg(feature = "quic")]
mod sharded_store;
#[cfg(feature = "tcp-tls")]
mod stream_transport;
#[cfg(feature = "testing")]
mod tested_application;

#[cfg(not(unix))]
#[test]
#[ignore = "needs Unix"]
fn custom_transport() {
    unreachable!("stands for tests that compile only on Unix");
}
