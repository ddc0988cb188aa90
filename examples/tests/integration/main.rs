//! Tests of the examples.

#[cfg(unix)]
mod custom_transport;
#[cfg(feature = "quic")]
mod sharded_store;
#[cfg(feature = "tcp-tls")]
mod stream_transport;
#[cfg(feature = "testing")]
mod tested_application;
