//! What a [`SteadySocket`](super::SteadySocket) needs from the socket below it, which is the
//! kernel's except in this repository's tests.

use std::fmt::Debug;
use std::io::{self, IoSliceMut};
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};

use quinn::ConnectionIdGenerator;
use quinn::udp::{RecvMeta, Transmit};

/// Replaces the host's network, so that a test can reproduce a run exactly.
pub trait VirtualNetwork: Debug + Send + Sync + 'static {
    /// Opens a socket. Port 0 picks a free port.
    fn bind(&self, addr: SocketAddr) -> io::Result<Box<dyn RawSocket>>;

    /// Returns a seed for random choices that affect the timing or the length of packets.
    fn next_seed(&self) -> u64;

    /// Returns a generator of connection ids with `len` bytes. They decide whether a packet of an
    /// abandoned handshake happens to look like a new client's.
    fn connection_ids(&self, len: usize) -> Box<dyn ConnectionIdGenerator>;
}

/// A UDP socket that reports every error. The provided methods suit one whose sends never block.
pub trait RawSocket: Debug + Send + Sync + 'static {
    /// Returns the bound address, with its actual port.
    fn local_addr(&self) -> io::Result<SocketAddr>;

    /// Sends a datagram, or a bundle of them.
    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()>;

    /// Receives a datagram or a bundle, and returns the number of buffers that it has filled.
    ///
    /// When the last one has been read, this fails once with [`io::ErrorKind::WouldBlock`]. Unlike
    /// `Pending`, which a busy runtime returns too, that shows that there is no backlog.
    fn poll_bundle(
        &self,
        cx: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        metas: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>>;

    /// Calls `report` with each address whose host has reported a closed port, and wakes the task at
    /// the next such report.
    fn poll_refusals(&self, cx: &mut Context<'_>, report: &dyn Fn(SocketAddr));

    /// Returns the maximum number of datagrams in a bundle that is sent.
    fn max_transmit_segments(&self) -> usize;

    /// Returns the number of datagrams for which each receive buffer needs room.
    fn max_receive_segments(&self) -> usize {
        1
    }

    /// Returns whether the runtime considers the socket writable.
    ///
    /// After any ICMP error it always does, even while the send buffer is full.
    fn seems_writable(&self) -> bool {
        true
    }

    /// Waits until the socket accepts datagrams again.
    fn writable(&self) -> Pin<Box<dyn Future<Output = io::Result<()>> + Send + Sync>> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// Returns whether the network may fragment datagrams.
    fn may_fragment(&self) -> bool {
        false
    }
}
