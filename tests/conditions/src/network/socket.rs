//! A UDP socket on the in-memory network.

use std::io::{self, IoSliceMut};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use chitchat::quic::__internal::RawSocket;
use quinn::udp::{RecvMeta, Transmit};
use quinn::{AsyncUdpSocket, UdpPoller};

use super::{Packet, Port, Shared, State};

/// The number of datagrams that Linux sends in one call.
const MAX_SEGMENTS: usize = 64;

/// A socket for the transport, or for a plain quinn endpoint. Its buffers have no limit.
#[derive(Debug)]
pub struct Socket {
    network: Arc<Shared>,
    addr: SocketAddr,
    id: u64,
}

impl Socket {
    pub(super) fn new(network: Arc<Shared>, addr: SocketAddr, id: u64) -> Self {
        Self { network, addr, id }
    }

    /// Returns `None` after a crash, even if another socket has the port by now.
    fn port<'a>(&self, state: &'a mut State) -> Option<&'a mut Port> {
        let port = state.hosts.get_mut(&self.addr.ip())?.ports.get_mut(&self.addr.port())?;
        (port.socket_id == self.id).then_some(port)
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        let mut state = self.network.state();
        let is_open = self.port(&mut state).is_some();
        let host = state.hosts.get_mut(&self.addr.ip()).filter(|_| is_open);
        let closed = host.and_then(|host| host.ports.remove(&self.addr.port()));

        // The port's waker can own a task, which in turn can own another socket.
        drop(state);
        drop(closed);
    }
}

impl RawSocket for Socket {
    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.addr)
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        let mut state = self.network.state();
        if self.port(&mut state).is_none() {
            return Ok(());
        }

        let due_before = state.next_due();
        for payload in transmit.contents.chunks(transmit.segment_size.unwrap_or(usize::MAX)) {
            state.send(Packet::datagram(self.addr, transmit.destination, payload));
        }
        if state.next_due() != due_before {
            self.network.has_earlier_packet.notify_one();
        }
        Ok(())
    }

    fn poll_bundle(
        &self,
        cx: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        metas: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        let mut state = self.network.state();
        let Some(port) = self.port(&mut state) else { return Poll::Pending };

        let Some((from, payload)) = port.datagrams.pop_front() else {
            let was_drained = std::mem::take(&mut port.has_read);
            if was_drained {
                return Poll::Ready(Err(io::ErrorKind::WouldBlock.into()));
            }
            port.reader = Some(cx.waker().clone());
            return Poll::Pending;
        };

        let len = payload.len();
        port.has_read = true;
        buffers[0][..len].copy_from_slice(&payload);
        metas[0] = RecvMeta { addr: from, len, stride: len, ecn: None, dst_ip: None };
        Poll::Ready(Ok(1))
    }

    fn poll_refusals(&self, cx: &mut Context<'_>, report: &dyn Fn(SocketAddr)) {
        let refusals = self.port(&mut self.network.state()).map(|port| {
            port.reader = Some(cx.waker().clone());
            std::mem::take(&mut port.refusals)
        });
        refusals.into_iter().flatten().for_each(report);
    }

    fn max_transmit_segments(&self) -> usize {
        MAX_SEGMENTS
    }
}

impl AsyncUdpSocket for Socket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Box::pin(AlwaysWritable)
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        RawSocket::try_send(self, transmit)
    }

    fn poll_recv(
        &self,
        cx: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        metas: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        match self.poll_bundle(cx, buffers, metas) {
            // The socket has been drained, and the second call waits for more.
            Poll::Ready(Err(_)) => self.poll_bundle(cx, buffers, metas),
            received => received,
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.addr)
    }
}

#[derive(Debug)]
struct AlwaysWritable;

impl UdpPoller for AlwaysWritable {
    fn poll_writable(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}
