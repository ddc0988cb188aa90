//! TCP transport for chitchat (`chitchat-gossip`), plain or with mutual TLS, for networks
//! that allow nothing else.
//!
//! With the feature `tls` there is `TlsTcpTransport`: both ends of every connection prove their
//! identity with certificates that name nodes, as with QUIC. [`PlainTcpTransport`] neither
//! authenticates nor encrypts: anyone who can reach its port can impersonate any node, and read and
//! change everything. Use it only on networks that you trust.
//!
//! - One socket per listen address; IPv6 sockets carry IPv6 only, so `0.0.0.0` and `[::]` can
//!   listen on the same port side by side. The addresses of a peer are tried in parallel, each a
//!   little later than the one before (Happy Eyeballs, RFC 8305).
//! - Two nodes share one connection, no matter which of them dialled it. It stays open while it is
//!   used, and sends nothing while it is idle. At most
//!   [`max_connections`](ConnectionConfig::max_connections) are open.
//! - Gossip overtakes bulk: long messages are sent in frames of 16 KiB, and short ones go in
//!   between. On Linux, `TCP_NOTSENT_LOWAT` limits what the kernel buffers ahead to 32 KiB;
//!   elsewhere a small send buffer does.
//! - A restarted peer or a broken path is noticed within about three seconds of the first
//!   unanswered message. Failed addresses are dialled again after a jittered backoff of up to a
//!   second.
//! - A peer that is slow, stuck or flooding delays only itself.
//! - Certificates, trust anchors and revocation lists can be replaced at run time. Peers that are
//!   no longer trusted are disconnected at once.
//!
//! ```
//! use chitchat_transport::{OpenOptions, Transport, TransportSender};
//! use chitchat_transport_tcp::PlainTcpTransport;
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), chitchat_transport::OpenError> {
//! let listen = vec!["127.0.0.1:0".parse().unwrap()];
//! let options = OpenOptions::new("my-cluster", "node-1", listen);
//! let (sender, receiver) = PlainTcpTransport::new().open(options).await?;
//! assert_ne!(sender.local_addrs()[0].port(), 0);
//! # drop(receiver);
//! # Ok(())
//! # }
//! ```
//!
//! No operating system error ends the transport. Errors are counted by name in
//! [`TransportStats::failures`](chitchat_transport::TransportStats::failures), and summarised in at
//! most one warning per minute.

#![cfg_attr(docsrs, feature(doc_cfg))]
#![cfg_attr(not(test), warn(clippy::unwrap_used, clippy::panic))]

mod accept;
mod busy;
mod frame;
#[cfg(feature = "__fuzzing")]
#[doc(hidden)]
pub mod fuzzing;
mod greeting;
mod link;
#[cfg(feature = "tls")]
mod no_sigpipe;
mod platform;
mod preface;
mod security;
mod socket;
mod stream;
mod transport;

pub use chitchat_transport::connections::ConnectionConfig;
pub use transport::PlainTcpTransport;
#[cfg(feature = "tls")]
pub use transport::TlsTcpTransport;

/// The former name of `ConnectionConfig`.
#[deprecated(note = "use `ConnectionConfig`")]
pub type TcpConfig = ConnectionConfig;

/// The former name of `SettingError`.
#[deprecated(note = "use `chitchat::transport::SettingError`")]
pub type TcpConfigError = chitchat_transport::SettingError;

/// The former name of `Inbox`.
#[deprecated(note = "use `chitchat::transport::Inbox`")]
pub type TcpReceiver = chitchat_transport::Inbox;

/// The former name of `ConnectionSender`.
#[deprecated(note = "use `chitchat::transport::connections::ConnectionSender`")]
pub type TcpSender = chitchat_transport::connections::ConnectionSender;
