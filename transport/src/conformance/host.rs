//! Detects the host's networking features, for the tests of this workspace.
//!
//! Each function probes the host with plain sockets, so that a bug in a transport cannot cause its
//! test to be skipped. If a feature is missing, all but [`is_local`] print a `skipped:` line.

use std::io::{self, Write as _};
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::LazyLock;
use std::time::Duration;

/// Returns whether UDP and QUIC can detect a closed port: on Linux, unless a firewall drops ICMP.
#[must_use]
pub fn reports_closed_ports() -> bool {
    static IS_REPORTED: LazyLock<bool> = LazyLock::new(|| {
        cfg!(target_os = "linux")
            && ask_closed_port()
                .is_err_and(|error| error.kind() == io::ErrorKind::ConnectionRefused)
    });
    report_if_missing(*IS_REPORTED, "this host does not report closed UDP ports")
}

/// Returns whether all of 127.0.0.0/8 is local. A Mac has only 127.0.0.1.
#[must_use]
pub fn has_many_loopback_addresses() -> bool {
    report_if_missing(
        is_local(Ipv4Addr::new(127, 1, 0, 1)),
        "this host has only one address in 127.0.0.0/8",
    )
}

/// Returns whether a socket can send from this address. Wine binds any address in 127.0.0.0/8, but
/// then sends from 127.0.0.1.
#[must_use]
pub fn is_local(ip: Ipv4Addr) -> bool {
    send_to_self(ip).is_ok_and(|source| source.ip() == ip)
}

fn send_to_self(ip: Ipv4Addr) -> io::Result<SocketAddr> {
    let socket = UdpSocket::bind((ip, 0))?;
    socket.send_to(b"?", socket.local_addr()?)?;
    next_sender(&socket)
}

/// Sends a datagram to a closed port, and waits for the resulting error.
fn ask_closed_port() -> io::Result<SocketAddr> {
    // A connected socket keeps its port, but that port is closed to all other senders.
    let closed = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?;
    closed.connect(closed.local_addr()?)?;

    let client = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?;
    client.connect(closed.local_addr()?)?;
    client.send(b"?")?;
    next_sender(&client)
}

/// Waits for a datagram, and returns its source.
fn next_sender(socket: &UdpSocket) -> io::Result<SocketAddr> {
    socket.set_read_timeout(Some(Duration::from_secs(1)))?;
    loop {
        match socket.recv_from(&mut [0]) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            outcome => return outcome.map(|(_, source)| source),
        }
    }
}

/// Returns `is_available`, after printing the reason for skipping a test if it is false.
fn report_if_missing(is_available: bool, reason: &str) -> bool {
    if !is_available {
        // The test harness would hide the output of `eprintln`.
        let _ = writeln!(io::stderr(), "skipped: {reason}");
    }
    is_available
}
