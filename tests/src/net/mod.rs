//! Helpers for tests with real sockets: links with limited bandwidth, and hostile peers.

mod auto;
mod malicious_member;
mod quic;
mod relay;
mod rogue;
mod tcp;
mod tcp_relay;

pub use auto::Auto;
pub use chitchat_conditions::LinkProfile;
pub use malicious_member::MaliciousMember;
pub use quic::{Quic, QuicSession};
pub use relay::UdpRelay;
pub use rogue::{Credentials, RogueListener, Session, VerifiesNobody, Wire};
pub use tcp::{TcpSession, TlsTcp};
pub use tcp_relay::TcpRelay;
