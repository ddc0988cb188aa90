//! The operating system's UDP socket.

use std::fmt;
use std::io::{self, IoSliceMut};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};

use chitchat_transport::__internal::error_queue;
use quinn::udp::{RecvMeta, Transmit, UdpSocketState};
use socket2::{Domain, Protocol, Socket, Type};
use tokio::io::Interest;
use tokio::net::UdpSocket;

use crate::bundle::{Rest, datagrams_per_buffer, receive};
use crate::protocol::lock;
use crate::socket::raw::RawSocket;

/// How many ICMP errors to handle before reading datagrams again. Anyone can forge them, so without
/// a limit, a flood would stop all receiving. A much lower limit would cost a wake-up for every few
/// errors.
const ERRORS_AT_ONCE: usize = 64;

pub(super) struct KernelSocket {
    io: Arc<UdpSocket>,
    state: UdpSocketState,
    /// The remainder of a bundle that did not fit into quinn's buffers.
    rest: Mutex<Option<Rest>>,
    /// Waits for an ICMP error, which does not make the socket readable.
    icmp_error: Mutex<Option<Pin<Box<dyn Future<Output = bool> + Send>>>>,
}

impl KernelSocket {
    /// Binds `addr`, and registers the socket with the runtime.
    pub(super) fn bind(addr: SocketAddr, buffer_bytes: usize) -> io::Result<Self> {
        let socket = Socket::new(Domain::for_address(addr), Type::DGRAM, Some(Protocol::UDP))?;
        if addr.is_ipv6() {
            // IPv4 has its own socket.
            socket.set_only_v6(true)?;
        }

        if buffer_bytes > 0 {
            // Best effort: the host may not allow this size.
            for granted in [
                socket.set_recv_buffer_size(buffer_bytes),
                socket.set_send_buffer_size(buffer_bytes),
            ] {
                if let Err(error) = granted {
                    tracing::debug!(%addr, %error, "cannot enlarge a socket buffer");
                }
            }
        }

        socket.set_nonblocking(true)?;
        socket.bind(&addr.into())?;

        let state = UdpSocketState::new((&socket).into())?;
        let io = Arc::new(UdpSocket::from_std(socket.into())?);
        if let Err(error) = error_queue::enable(&io) {
            tracing::debug!(%addr, %error, "cannot ask for ICMP errors");
        }
        Ok(Self { io, state, rest: Mutex::default(), icmp_error: Mutex::default() })
    }
}

impl fmt::Debug for KernelSocket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KernelSocket").field("io", &self.io).finish_non_exhaustive()
    }
}

impl RawSocket for KernelSocket {
    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.io.local_addr()
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        self.io.try_io(Interest::WRITABLE, || self.state.try_send((&*self.io).into(), transmit))
    }

    fn poll_bundle(
        &self,
        cx: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        metas: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        let mut rest = lock(&self.rest);
        if let Some(rest) = rest.take() {
            return Poll::Ready(Ok(rest.deliver(buffers, metas)));
        }

        ready!(self.io.poll_recv_ready(cx))?;
        let (count, left_over) = self.io.try_io(Interest::READABLE, || {
            receive(&self.state, (&*self.io).into(), buffers, metas)
        })?;
        *rest = left_over;
        Poll::Ready(Ok(count))
    }

    fn poll_refusals(&self, cx: &mut Context<'_>, report: &dyn Fn(SocketAddr)) {
        if !error_queue::EXISTS {
            return;
        }

        let mut icmp_error = lock(&self.icmp_error);
        let waiting = icmp_error.get_or_insert_with(|| {
            let io = Arc::clone(&self.io);
            Box::pin(async move { io.ready(Interest::ERROR).await.is_ok() })
        });
        let Poll::Ready(is_open) = waiting.as_mut().poll(cx) else { return };
        *icmp_error = None;

        let errors = std::iter::from_fn(|| error_queue::next(&self.io)).take(ERRORS_AT_ONCE);
        for late in errors.filter(error_queue::LateError::is_refusal) {
            report(late.addr);
        }

        // Poll again, to register for the next error.
        if is_open {
            cx.waker().wake_by_ref();
        }
    }

    fn max_transmit_segments(&self) -> usize {
        self.state.max_gso_segments()
    }

    fn max_receive_segments(&self) -> usize {
        datagrams_per_buffer(&self.state)
    }

    fn seems_writable(&self) -> bool {
        self.io.try_io(Interest::WRITABLE, || Ok(())).is_ok()
    }

    fn writable(&self) -> Pin<Box<dyn Future<Output = io::Result<()>> + Send + Sync>> {
        let io = Arc::clone(&self.io);
        Box::pin(async move { io.writable().await })
    }

    fn may_fragment(&self) -> bool {
        self.state.may_fragment()
    }
}
