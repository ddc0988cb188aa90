//! QUIC transport for chitchat (`chitchat-gossip`): mutual TLS over IPv4 and IPv6, and messages of
//! up to 4 MiB.
//!
//! Both sides of every connection prove their identity with a certificate that names a node of the
//! cluster ([`chitchat_tls`]). Others can neither read nor change the state. This cannot be turned
//! off.
//!
//! - One UDP socket per listen address; IPv6 sockets carry IPv6 only, so `0.0.0.0` and `[::]` can
//!   listen on the same port side by side. The addresses of a peer are tried in parallel, each a
//!   little later than the one before (Happy Eyeballs, RFC 8305).
//! - Two nodes share one connection, no matter which of them dialled it. It stays open while it is
//!   used, and sends nothing while it is idle. At most
//!   [`max_connections`](ConnectionConfig::max_connections) are open.
//! - A message that fits into a packet is a QUIC datagram (RFC 9221), and longer ones have a stream
//!   each. Bulk (messages above 16 KiB) is limited and has a lower priority, so that gossip never
//!   waits for it.
//! - A restarted peer is noticed with its first packet, and a broken path about three seconds after
//!   the first unanswered message.
//! - Certificates, trust anchors and revocation lists can be replaced at run time. Peers that are
//!   no longer trusted are disconnected at once.
//! - Handshakes are limited in total and per network, and so are each peer's messages, streams and
//!   bytes.
//!
//! No operating system error ends the transport. Errors are counted by name in
//! [`TransportStats::failures`](chitchat_transport::TransportStats::failures), and summarised in at
//! most one warning per minute.

#![cfg_attr(not(test), warn(clippy::unwrap_used, clippy::panic))]

#[cfg(not(any(feature = "aws-lc-rs", feature = "ring")))]
compile_error!("QUIC needs cryptography: turn on the feature `aws-lc-rs` of chitchat, or `ring`");

mod accept;
mod busy;
mod code;
mod config;
mod congestion;
mod ending;
mod link;
mod protocol;
mod quinn_tasks;
mod reset_key;
mod setup;
mod socket;
mod timer;
mod train;
mod transport;

pub use chitchat_transport::connections::ConnectionConfig;
pub use config::QuicConfig;
pub use transport::QuicTransport;

/// The former name of `SettingError`.
#[deprecated(note = "use `chitchat::transport::SettingError`")]
pub type QuicConfigError = chitchat_transport::SettingError;

/// The former name of `Inbox`.
#[deprecated(note = "use `chitchat::transport::Inbox`")]
pub type QuicReceiver = chitchat_transport::Inbox;

/// The former name of `ConnectionSender`.
#[deprecated(note = "use `chitchat::transport::connections::ConnectionSender`")]
pub type QuicSender = chitchat_transport::connections::ConnectionSender;
