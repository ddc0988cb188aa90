use std::net::{Ipv6Addr, TcpListener, TcpStream, UdpSocket};

use chitchat_test_support::ports::reserved_addr;
use chitchat_tls::ClusterCa;
use chitchat_transport::TransportSender as _;

use super::*;

fn any_port() -> SocketAddr {
    "127.0.0.1:0".parse().unwrap()
}

fn bind_udp(addr: SocketAddr) -> io::Result<BoundSocket> {
    BoundSocket::bind(addr, 0)
}

fn taken_port() -> (BoundSocket, Listener) {
    bind_both(reserved_addr(), &OpenSockets::default(), bind_udp).unwrap()
}

fn open(listen: Vec<SocketAddr>) -> Result<(ConnectionSender, Inbox), OpenError> {
    let identity = ClusterCa::generate("c").unwrap().issue("n").unwrap().tls_config().unwrap();
    AutoTransport::new(identity).open_hub(OpenOptions::new("c", "n", listen))
}

#[tokio::test]
async fn port_zero_skips_a_number_that_is_taken_over_tcp() {
    let (udp, _tcp) = taken_port();
    let taken = udp.local;
    let mut first_pick = Some(udp);
    let pick = |addr| first_pick.take().map_or_else(|| bind_udp(addr), Ok);
    let (udp, _listener) = bind_both(any_port(), &OpenSockets::default(), pick).unwrap();
    assert_ne!(udp.local, taken);
    TcpStream::connect(udp.local).unwrap();
}

#[tokio::test]
async fn a_taken_port_is_named_with_its_protocol_and_nothing_stays_bound() {
    for protocol in ["UDP", "TCP"] {
        let (udp, tcp) = taken_port();
        let taken = udp.local;
        let free = reserved_addr();
        let other_program =
            ((protocol == "UDP").then_some(udp), (protocol == "TCP").then_some(tcp));
        let error = open(vec![free, taken]).unwrap_err().to_string();
        assert!(error.contains(&format!("{taken}: {protocol} port")), "{error}");
        drop(other_program);
        for addr in [free, taken] {
            UdpSocket::bind(addr).unwrap();
            TcpListener::bind(addr).unwrap();
        }
    }
}

#[tokio::test]
async fn each_address_is_bound_over_both_protocols_until_the_close() {
    let ipv6 = SocketAddr::from((Ipv6Addr::LOCALHOST, reserved_addr().port()));
    let ipv6 = UdpSocket::bind("[::1]:0").is_ok().then_some(ipv6);
    let (sender, _inbox) = open([reserved_addr()].into_iter().chain(ipv6).collect()).unwrap();
    let are_free = |addr| [UdpSocket::bind(addr).is_ok(), TcpListener::bind(addr).is_ok()];
    for addr in sender.local_addrs() {
        assert_eq!(are_free(addr), [false; 2]);
    }
    sender.close().await;
    for addr in sender.local_addrs() {
        assert_eq!(are_free(addr), [true; 2]);
    }
}
