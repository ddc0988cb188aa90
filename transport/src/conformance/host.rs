//! What this host offers to the tests of this workspace. Not a stable interface.
//!
//! Each function tries the host with plain sockets, so a fault of a transport cannot excuse its
//! test. If the answer is no, it prints that something is skipped.

use std::io::{self, Write as _};
use std::net::{Ipv4Addr, UdpSocket};
use std::sync::LazyLock;
use std::time::Duration;

/// Whether UDP and QUIC can notice a closed port: on Linux, unless a firewall drops ICMP.
#[must_use]
pub fn reports_closed_ports() -> bool {
    static IS_REPORTED: LazyLock<bool> = LazyLock::new(|| {
        cfg!(target_os = "linux")
            && ask_closed_port()
                .is_err_and(|error| error.kind() == io::ErrorKind::ConnectionRefused)
    });
    say_unless(*IS_REPORTED, "this host does not report closed UDP ports")
}

/// Whether all of 127.0.0.0/8 is local. A Mac has only 127.0.0.1.
#[must_use]
pub fn has_many_loopback_addresses() -> bool {
    say_unless(
        is_local(Ipv4Addr::new(127, 1, 0, 1)),
        "this host has only one address in 127.0.0.0/8",
    )
}

pub(super) fn is_local(ip: Ipv4Addr) -> bool {
    UdpSocket::bind((ip, 0)).is_ok()
}

fn ask_closed_port() -> io::Result<usize> {
    // A connected socket keeps its port, but that port is closed to all other senders.
    let closed = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?;
    closed.connect(closed.local_addr()?)?;
    let client = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?;
    client.connect(closed.local_addr()?)?;
    client.set_read_timeout(Some(Duration::from_secs(1)))?;
    client.send(b"?")?;
    loop {
        match client.recv(&mut [0]) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            outcome => return outcome,
        }
    }
}

fn say_unless(is_offered: bool, reason: &str) -> bool {
    if !is_offered {
        // The test harness would hide the output of `eprintln`.
        let _ = writeln!(io::stderr(), "skipped: {reason}");
    }
    is_offered
}
