//! Ports that stay free while their node is not running.
//!
//! A port that the system chose can go to another test as soon as it is closed. A restart then
//! fails, or the peers of a killed node gossip with the wrong cluster.

use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::ops::Range;
use std::sync::Mutex;

use crate::process::SPAWNING;

/// Below the default ephemeral ranges of Linux, macOS and Windows.
const PORTS: Range<u16> = 20_000..30_000;
const BLOCK_LEN: u16 = 100;

/// A loopback address whose UDP and TCP port no other test gets while this process runs.
///
/// A test binary that calls this must start all its processes through [`crate::process`]. Any other
/// child can briefly inherit the sockets that probe the port, so that the port is still in use.
#[must_use]
pub fn reserved_addr() -> SocketAddr {
    static BLOCK: Mutex<Range<u16>> = Mutex::new(0..0);
    let mut block = BLOCK.lock().expect("ports are left");
    loop {
        match block.next().map(loopback) {
            Some(addr) if is_unused(addr) => return addr,
            Some(_) => {}
            None => *block = claim_block(),
        }
    }
}

/// A socket on the first port of a block keeps other test binaries out of it.
fn claim_block() -> Range<u16> {
    for first in PORTS.step_by(BLOCK_LEN.into()) {
        if let Ok(claim) = UdpSocket::bind(loopback(first)) {
            std::mem::forget(claim);
            return first + 1..first + BLOCK_LEN;
        }
    }
    panic!("all ports in {PORTS:?} are reserved")
}

/// Whether no other program has this port.
fn is_unused(addr: SocketAddr) -> bool {
    // A process that started now would hold copies of these sockets for a moment.
    let _no_spawn = SPAWNING.write().expect("not poisoned");
    UdpSocket::bind(addr).is_ok() && TcpListener::bind(addr).is_ok()
}

fn loopback(port: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, port).into()
}
