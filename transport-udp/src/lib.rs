//! Plain UDP for chitchat: **no authentication, no encryption**.
//!
//! Anyone who can send a datagram to a node's port can impersonate any node, and read or modify the
//! cluster's state. Use this transport only on trusted networks: on a single host, in a private
//! network or VPC that contains only trusted machines, or inside an encrypted overlay such as
//! WireGuard or IPsec. Everywhere else, use a transport with mutual TLS.
//!
//! Because it needs no connections or handshakes, UDP has the lowest overhead for small, frequent
//! messages in very large clusters.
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
//! - Each listen address has its own socket and task. IPv6 sockets are IPv6-only, so a node can
//!   listen on `0.0.0.0` and `[::]` with the same port.
//! - Each message is one datagram. A message that exceeds the path MTU is fragmented by IP, and is
//!   lost if any fragment is lost. The default preferred size of 1,400 bytes avoids this.
//! - Probes detect paths that silently drop large datagrams. Such a path is reported in a warning
//!   and in [`TransportStats::small_mtu`](chitchat_transport::TransportStats::small_mtu).
//! - On Linux, a reply is sent from the address on which the request arrived.
//! - If a destination has several addresses in a supported family, the transport prefers the one
//!   from which it last received a message, and tries the next if that one stops responding.
//! - Operating system errors never shut down the transport. They are counted by name in
//!   [`TransportStats::failures`](chitchat_transport::TransportStats::failures), and summarised in
//!   at most one warning per minute. A socket that keeps failing is reopened on the same port.
//! - On Linux, ICMP errors become [`Report::Unreachable`](chitchat_transport::Report::Unreachable),
//!   at most once per address every ten seconds. Other systems only report errors that `send`
//!   itself returns.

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
