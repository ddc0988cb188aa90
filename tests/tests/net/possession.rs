//! A peer on a real connection must prove its name with the private key of its certificate.
//!
//! Anyone who connects to a node can copy its certificate.

use bytes::Bytes;
use chitchat::tls::ClusterCa;
use chitchat::transport::{
    Destination, OpenOptions, Transport, TransportReceiver as _, TransportSender as _,
};
use chitchat_test_support::clock::in_virtual_time;
use chitchat_test_support::wait::{soon, until};
use chitchat_tests::net::{Auto, Credentials, Quic, Session as _, TlsTcp, Wire};

use crate::secure::harness::{CLUSTER, credentials, identity};

const MESSAGE: Bytes = Bytes::from_static(b"message");

/// Opens the transport of a node called "alice" on the loopback interface.
pub(crate) async fn open<T: Transport>(transport: T) -> (T::Sender, T::Receiver) {
    crate::provide_descriptors();
    let options = OpenOptions::new(CLUSTER, "alice", vec!["127.0.0.1:0".parse().unwrap()]);
    transport.open(options).await.unwrap()
}

/// Returns whether a node accepts a connection from a client with these credentials.
async fn accepts_client(wire: &impl Wire, ca: &ClusterCa, client: Credentials) -> bool {
    let (sender, _receiver) = open(wire.transport(identity(ca, "alice"))).await;

    // In TLS 1.3, the client finishes its handshake before the server has verified it.
    let Ok(session) = wire.dial(sender.local_addrs()[0], Some(client)).await else { return false };
    let is_accepted = || sender.stats().connections_opened > 0;
    tokio::select! {
        _ = session.closed() => {}
        () = until("a verdict on the client", is_accepted) => {}
    }
    is_accepted()
}

/// Returns whether a node sends a message for "bob" to a server with these credentials.
async fn accepts_server(wire: &impl Wire, ca: &ClusterCa, server: Credentials) -> bool {
    let (sender, mut receiver) = open(wire.transport(identity(ca, "alice"))).await;
    let mut listener = wire.listen(server).await.unwrap();
    sender.send(&Destination::node("bob", [listener.addr]), MESSAGE).unwrap();

    let received = async { listener.sessions.recv().await?.recv().await };
    tokio::select! {
        Some(_) = received => true,
        _ = soon("a report of the failed dial", receiver.recv()) => false,
    }
}

/// Returns Bob's certificate with the key of another member.
fn copied_certificate(ca: &ClusterCa) -> Credentials {
    Credentials { key: credentials(ca, "mallory").key, ..credentials(ca, "bob") }
}

async fn check_clients(wire: impl Wire) {
    let ca = ClusterCa::generate(CLUSTER).unwrap();
    assert!(accepts_client(&wire, &ca, credentials(&ca, "bob")).await);
    assert!(!accepts_client(&wire, &ca, copied_certificate(&ca)).await);
}

async fn check_servers(wire: impl Wire) {
    let ca = ClusterCa::generate(CLUSTER).unwrap();
    assert!(accepts_server(&wire, &ca, credentials(&ca, "bob")).await);
    assert!(!accepts_server(&wire, &ca, copied_certificate(&ca)).await);
}

#[test]
fn a_quic_client_needs_the_key_of_its_certificate() {
    in_virtual_time(check_clients(Quic));
    in_virtual_time(check_clients(Auto(Quic)));
}

#[test]
fn a_tcp_client_needs_the_key_of_its_certificate() {
    in_virtual_time(check_clients(TlsTcp));
    in_virtual_time(check_clients(Auto(TlsTcp)));
}

#[test]
fn a_quic_server_needs_the_key_of_its_certificate() {
    in_virtual_time(check_servers(Quic));
}

#[test]
fn a_tcp_server_needs_the_key_of_its_certificate() {
    in_virtual_time(check_servers(TlsTcp));
}

#[test]
fn a_tcp_greeting_must_match_the_certificate() {
    let ca = ClusterCa::generate(CLUSTER).unwrap();
    let impostor = Credentials { name: "bob".to_owned(), ..credentials(&ca, "mallory") };
    assert!(!in_virtual_time(accepts_client(&TlsTcp, &ca, impostor)));
}
