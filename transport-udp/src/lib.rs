//! Plain UDP for chitchat: **no authentication, no encryption**.
//!
//! Anyone who can send a datagram to a node's port can impersonate any node, and read and change
//! the cluster's state. So use this transport only on trusted networks: on a single host, in a
//! private network or VPC with only trusted machines, or inside an encrypted overlay (WireGuard,
//! IPsec). Everywhere else, use a transport with mutual TLS.
//!
//! Without connections and handshakes, it is the cheapest transport for short, frequent messages
//! between very many nodes.
//!
//! ```
//! use chitchat_transport::{OpenOptions, Transport, TransportSender};
//! use chitchat_transport_udp::PlainUdpTransport;
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let listen = vec!["127.0.0.1:0".parse()?];
//! let options = OpenOptions::new("my-cluster", "node-1", listen);
//! let (sender, receiver) = PlainUdpTransport::new().open(options).await?;
//! println!("listening on {:?}", sender.local_addrs());
//! # drop(receiver);
//! sender.close().await;
//! # Ok(())
//! # }
//! ```
//!
//! # Behaviour
//!
//! - One socket and one task per listen address; IPv6 sockets carry IPv6 only, so `0.0.0.0` and
//!   `[::]` can listen on the same port side by side.
//! - A message is one datagram. If it exceeds the path's MTU, IP fragments it, and losing one
//!   fragment loses all of it. The default preferred length of 1,400 bytes avoids this.
//! - A path that silently drops long datagrams is found with probes, and named in a warning and in
//!   [`TransportStats::small_mtu`](chitchat_transport::TransportStats::small_mtu).
//! - On Linux, a reply leaves from the address at which its request arrived.
//! - Of a destination's addresses, those with a supported family are used: first the one last heard
//!   from, and the next one when that is silent.
//! - No operating system error ends the transport. Errors are counted by name in
//!   [`TransportStats::failures`](chitchat_transport::TransportStats::failures), and summarised in
//!   at most one warning per minute. A socket that keeps failing is reopened on the same port.
//! - On Linux, ICMP errors become [`Report::Unreachable`](chitchat_transport::Report::Unreachable),
//!   at most one per address in ten seconds. On other systems, only errors of `send` itself do.

mod config;
mod endpoint;
mod failover;
mod mtu;
mod paths;
mod platform;
mod queue;
mod shared;
mod socket;
mod transport;

pub use config::PlainUdpConfig;
pub use transport::{PlainUdpSender, PlainUdpTransport};

/// The former name of `SettingError`.
#[deprecated(note = "use `chitchat::transport::SettingError`")]
pub type PlainUdpConfigError = chitchat_transport::SettingError;

/// The former name of `Inbox`.
#[deprecated(note = "use `chitchat::transport::Inbox`")]
pub type PlainUdpReceiver = chitchat_transport::Inbox;
