//! The state of an open stream, which its application and its *keeper* task use under one lock.
//!
//! The application reads and writes the connection directly, so that no byte takes a detour through
//! another task. The keeper takes over whatever would otherwise wait for the application's next
//! call, as the kernel does for a socket. A blocked write therefore always wakes the keeper, which
//! then wakes the application.
//!
//! A stream ends in one of these ways:
//!
//! | | the application's reads | the connection |
//! | --- | --- | --- |
//! | *lost* | get what has arrived, and then the end or an error | is closed |
//! | *cut* | fail | is closed |
//! | dropped, or the node stops | | *lingers* until the peer has read everything, and closes it |

mod incoming;
mod outgoing;

use std::io::{self, ErrorKind, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use tokio::io::ReadBuf;

use super::Io;
use super::frame::Frame;
use super::signal::Signal;
use incoming::Incoming;
use outgoing::Outgoing;

/// The interval of the keeper's checks. A stream that has sent nothing for a whole one sends a ping.
///
/// Timeouts count ticks, so that a pause of this process does not look like the peer's silence.
pub(super) const TICK: Duration = Duration::from_secs(5);
/// A stream fails after this many ticks without a byte from the peer, which is three of its pings.
pub(super) const SILENT_TICKS: u32 = 6;
/// The maximum number of ticks for which a connection lingers. It lets the few megabytes in the
/// carrier's buffers pass a slow link, and bounds the wait for a peer that never reads.
pub(super) const LINGER_TICKS: u32 = 24;

/// Why a stream can no longer be used. Unlike an [`io::Error`], it can be reported repeatedly.
#[derive(Clone)]
pub(super) struct Failure {
    kind: ErrorKind,
    message: Arc<str>,
    /// The name in the statistics, unless this node has chosen to close the stream.
    reason: Option<&'static str>,
}

impl Failure {
    fn lost(kind: ErrorKind, message: &str) -> Self {
        Self { kind, message: message.into(), reason: Some("lost") }
    }

    fn of(error: &io::Error) -> Self {
        // Carriers disagree about the kind, and callers may take an unexpected EOF for an end.
        let kind = match error.kind() {
            kind @ (ErrorKind::TimedOut | ErrorKind::InvalidData) => kind,
            _ => ErrorKind::ConnectionReset,
        };
        Self::lost(kind, &format!("the stream was closed by the peer, or broke: {error}"))
    }

    pub(super) fn restarted() -> Self {
        Self::lost(ErrorKind::ConnectionReset, "the peer has restarted")
    }

    pub(super) fn untrusted(reason: &str) -> Self {
        let message = format!("the peer is no longer trusted: {reason}").into();
        Self { kind: ErrorKind::PermissionDenied, message, reason: Some("untrusted") }
    }

    pub(super) fn stopped() -> Self {
        let message = "this node has stopped".into();
        Self { kind: ErrorKind::ConnectionAborted, message, reason: None }
    }

    fn error(&self) -> io::Error {
        io::Error::new(self.kind, &*self.message)
    }
}

/// An open stream.
pub(super) struct Channel {
    /// The connection, or the reason why it is closed.
    io: Result<Box<dyn Io>, Failure>,
    incoming: Incoming,
    outgoing: Outgoing,
    /// Set if the application may not even read what has arrived.
    cut: Option<Failure>,
    /// Whether a drop must not look like a clean end, because a write was interrupted.
    is_unfinished: bool,
    has_announced_renewal: bool,
    silent_ticks: u32,
    /// For how many ticks the connection has lingered, if it does.
    linger_ticks: Option<u32>,
    /// Set once the stream should get no new requests.
    retired: Arc<Signal>,
    reader: Waker,
    writer: Option<Waker>,
    keeper: Waker,
}

/// What the application calls.
impl Channel {
    pub(super) fn poll_read(
        &mut self,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if let Some(failure) = &self.cut {
            return Poll::Ready(Err(failure.error()));
        }
        if self.incoming.take_buffered(buf) || self.incoming.has_ended || buf.remaining() == 0 {
            return Poll::Ready(Ok(()));
        }

        let io = self.io.as_mut().map_err(|failure| failure.error())?;
        let read = self.incoming.poll_read(io, cx, buf);
        self.note_renewal();

        match read {
            Poll::Ready(Ok(())) => Poll::Ready(Ok(())),
            Poll::Ready(Err(error)) => {
                let failure = Failure::of(&error);
                self.lose(failure.clone());
                Poll::Ready(Err(failure.error()))
            }
            Poll::Pending => {
                self.reader.clone_from(cx.waker());
                Poll::Pending
            }
        }
    }

    pub(super) fn poll_write(
        &mut self,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if self.outgoing.has_ended && self.cut.is_none() {
            return Poll::Ready(Err(io::Error::new(
                ErrorKind::BrokenPipe,
                "the stream is shut down",
            )));
        }

        self.is_unfinished = true;
        let written = ready!(
            self.poll_outgoing(cx, |outgoing, io, cx| { outgoing.poll_write(io, cx, bufs) })
        )?;
        self.is_unfinished = written < bufs.iter().map(|buf| buf.len()).sum();
        Poll::Ready(Ok(written))
    }

    pub(super) fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        // Whether the peer's close is known yet is a matter of timing, so it is no error here.
        let has_nothing_to_lose = self.incoming.has_ended && !self.outgoing.holds_data();
        match ready!(self.poll_outgoing(cx, Outgoing::poll_flush)) {
            Err(_) if has_nothing_to_lose && self.cut.is_none() => Poll::Ready(Ok(())),
            flushed => Poll::Ready(flushed),
        }
    }

    pub(super) fn poll_shutdown(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.cut.is_none() {
            self.outgoing.end();
        }
        self.poll_flush(cx)
    }

    /// Ends the stream, because the application has dropped it.
    pub(super) fn release(&mut self) {
        if self.cut.is_some() {
            // It is closed, or already delivers what was written before the node stopped.
            return;
        }

        if self.is_unfinished && !self.outgoing.has_ended {
            self.lose(Failure::stopped());
        } else {
            self.outgoing.end();
            self.linger();
        }
    }

    /// Runs a step of the sending direction. If it blocks, the keeper continues it.
    fn poll_outgoing<T>(
        &mut self,
        cx: &mut Context<'_>,
        step: impl FnOnce(&mut Outgoing, &mut Box<dyn Io>, &mut Context<'_>) -> Poll<Result<T, Failure>>,
    ) -> Poll<io::Result<T>> {
        if let Some(failure) = &self.cut {
            return Poll::Ready(Err(failure.error()));
        }

        let io = self.io.as_mut().map_err(|failure| failure.error())?;
        let polled = step(&mut self.outgoing, io, &mut Context::from_waker(&self.keeper));
        if polled.is_pending() {
            self.writer = Some(cx.waker().clone());
        }
        polled.map_err(|failure| failure.error())
    }
}

/// What the keeper calls.
impl Channel {
    /// Sends what is buffered. Once the connection is closed, returns the reason for the statistics.
    pub(super) fn poll_keep(&mut self, cx: &mut Context<'_>) -> Poll<Option<&'static str>> {
        self.keeper.clone_from(cx.waker());
        if self.linger_ticks.is_some() {
            self.discard_input(cx);
        } else if self.writer.is_some() {
            // A peer that has dropped the stream discards these writes, and only a read shows that.
            self.read_ahead();
        }

        let io = match &mut self.io {
            Ok(io) => io,
            Err(failure) => {
                // A peer that has sent its end, or that this end no longer reads, may close.
                let may_close = self.incoming.has_ended || self.linger_ticks.is_some();
                let is_expected = may_close && failure.kind != ErrorKind::TimedOut;
                let failure = self.cut.as_ref().or((!is_expected).then_some(failure));
                return Poll::Ready(failure.and_then(|failure| failure.reason));
            }
        };

        // After an error, the reading direction still delivers what has arrived, and then fails too.
        let flushed = self.outgoing.poll_flush(io, cx);
        if matches!(flushed, Poll::Ready(Ok(()))) && self.linger_ticks.is_some() {
            let _ = self.outgoing.poll_close(Pin::new(io), cx);
        }
        if (flushed.is_ready() || self.outgoing.has_room())
            && let Some(writer) = self.writer.take()
        {
            writer.wake();
        }
        Poll::Pending
    }

    /// Runs the periodic checks. [`poll_keep`](Self::poll_keep) must follow.
    pub(super) fn tick(&mut self) {
        if self.linger_ticks.is_none() {
            self.read_ahead();
        }

        // The peer's pings cannot overtake the bytes that the application has yet to read.
        let is_heard = self.incoming.take_heard() || self.incoming.is_full();
        self.silent_ticks = if is_heard { 0 } else { self.silent_ticks + 1 };
        self.linger_ticks = self.linger_ticks.map(|ticks| ticks + 1);
        if self.silent_ticks >= SILENT_TICKS || self.linger_ticks > Some(LINGER_TICKS) {
            self.lose(Failure::lost(ErrorKind::TimedOut, "the peer has stopped responding"));
        }

        if self.linger_ticks.is_none() {
            self.outgoing.ping_if_idle();
        }
    }

    /// Reads on behalf of the application, to see the pings and the close of the peer.
    fn read_ahead(&mut self) {
        let Ok(io) = &mut self.io else { return };
        // The connection has room for one waker, and a waiting reader must keep it.
        let read = self.incoming.read_ahead(io, &mut Context::from_waker(&self.reader));
        self.note_renewal();

        if let Err(error) = read {
            self.lose(Failure::of(&error));
        } else if self.incoming.is_readable() {
            self.reader.wake_by_ref();
        }
    }

    fn discard_input(&mut self, cx: &mut Context<'_>) {
        let Ok(io) = &mut self.io else { return };
        if let Err(error) = self.incoming.discard(io, cx) {
            self.lose(Failure::of(&error));
        }
    }
}

/// Changes of the state, and questions about it.
impl Channel {
    pub(super) fn new(io: Box<dyn Io>) -> Self {
        Self {
            io: Ok(io),
            incoming: Incoming::default(),
            outgoing: Outgoing::default(),
            cut: None,
            is_unfinished: false,
            has_announced_renewal: false,
            silent_ticks: 0,
            linger_ticks: None,
            retired: Arc::default(),
            reader: Waker::noop().clone(),
            writer: None,
            keeper: Waker::noop().clone(),
        }
    }

    /// Closes the connection, unless it is closed already.
    pub(super) fn lose(&mut self, failure: Failure) {
        if self.io.is_ok() {
            self.io = Err(failure);
            self.retire();
        }
    }

    /// Closes the connection, and withholds what has arrived.
    pub(super) fn cut(&mut self, failure: Failure) {
        self.cut.get_or_insert_with(|| failure.clone());
        self.lose(failure);
    }

    /// Takes the stream from the application, but delivers what it has written. Unless it has ended
    /// the stream itself, the peer then gets an error.
    pub(super) fn stop(&mut self) {
        self.cut.get_or_insert_with(Failure::stopped);
        self.linger();
    }

    /// Tells the peer, once, that this node has a new certificate.
    pub(super) fn announce_renewal(&mut self) {
        if !self.has_announced_renewal && self.linger_ticks.is_none() {
            self.has_announced_renewal = true;
            self.outgoing.push(Frame::Renewed);
            self.retired.set();
            self.keeper.wake_by_ref();
        }
    }

    pub(super) fn set_unfinished(&mut self, is_unfinished: bool) {
        self.is_unfinished = is_unfinished;
    }

    pub(super) fn is_connected(&self) -> bool {
        self.io.is_ok()
    }

    pub(super) fn is_cut(&self) -> bool {
        self.cut.is_some()
    }

    pub(super) fn is_superseded(&self) -> bool {
        self.has_announced_renewal || self.incoming.is_renewed
    }

    pub(super) fn retired(&self) -> Arc<Signal> {
        Arc::clone(&self.retired)
    }

    fn note_renewal(&self) {
        if self.incoming.is_renewed && !self.retired.is_set() {
            self.retired.set();
        }
    }

    fn linger(&mut self) {
        self.linger_ticks.get_or_insert(0);
        self.retire();
    }

    /// Wakes all tasks, because the application can no longer use the connection.
    fn retire(&mut self) {
        self.retired.set();
        std::mem::replace(&mut self.reader, Waker::noop().clone()).wake();
        self.writer.take().into_iter().for_each(Waker::wake);
        self.keeper.wake_by_ref();
    }
}
