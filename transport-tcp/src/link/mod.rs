//! One TCP connection: the state that tasks share, and the task that drives it.

mod drive;
mod read;
mod write;

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use chitchat_transport::__internal::PartLink;
use chitchat_transport::connections::{CloseCode, End, Wire, WireInfo};
use tokio::sync::Notify;
use tokio::time::Instant;

pub(crate) use drive::drive;

/// A peer that is silent for this long after we have sent something gets a ping, because not every
/// message has an answer. It is half of the 3 s after which a silent connection is closed, which
/// leaves time for the pong. Much sooner, and most pushes would cost a ping.
const PING_AFTER: Duration = Duration::from_millis(1_500);

/// No ping is needed.
const PING_NONE: u8 = 0;
/// The writer has to send a ping.
const PING_DUE: u8 = 1;
/// A ping was sent. No other follows until something arrives.
const PING_SENT: u8 = 2;

pub(crate) type TcpLink<'a, W> = PartLink<'a, W, TcpWire>;

/// The state of a connection that all tasks can see.
#[derive(Debug)]
pub struct TcpWire {
    remote: SocketAddr,
    /// The round-trip time during the greeting, or zero if that had no round trip.
    round_trip: Mutex<Duration>,
    /// When this end finished its part of the greeting.
    greeted_at: Instant,
    /// Bytes have left the queue, but have not reached the operating system yet.
    writing: AtomicBool,
    /// `PING_NONE`, `PING_DUE` or `PING_SENT`.
    ping: AtomicU8,
    /// The writer has to answer a ping.
    pong_due: AtomicBool,
    /// The close code and explanation, if the connection is being closed.
    closing: Mutex<Option<(CloseCode, Box<str>)>>,
    /// Wakes the connection's task after `closing` is set.
    close_now: Notify,
}

impl TcpWire {
    /// Creates the state of a connection. `remote` is where the peer can be dialled, as far as
    /// known.
    pub(crate) fn new(remote: SocketAddr, round_trip: Duration) -> Self {
        Self {
            remote,
            round_trip: Mutex::new(round_trip),
            greeted_at: Instant::now(),
            writing: AtomicBool::new(false),
            ping: AtomicU8::new(PING_NONE),
            pong_due: AtomicBool::new(false),
            closing: Mutex::new(None),
            close_now: Notify::new(),
        }
    }

    /// Records that the dialler's first bytes have arrived, in response to this end's preface.
    ///
    /// Like the dialler's own round trip, this one includes no signatures, which take tens of
    /// milliseconds with large RSA keys. It is too long only if the dialler had nothing to send.
    fn note_first_response(&self) {
        let mut round_trip = self.round_trip.lock().unwrap_or_else(PoisonError::into_inner);
        *round_trip = self.greeted_at.elapsed().min(*round_trip);
    }

    /// Returns true if a ping is due, and marks it as sent.
    fn take_due_ping(&self) -> bool {
        self.swap_ping(PING_DUE, PING_SENT)
    }

    /// Changes the ping state to `to` if it is `from`, and returns whether it did.
    fn swap_ping(&self, from: u8, to: u8) -> bool {
        self.ping.compare_exchange(from, to, Ordering::Relaxed, Ordering::Relaxed).is_ok()
    }

    fn closing(&self) -> Option<(CloseCode, Box<str>)> {
        self.closing.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

impl Wire for TcpWire {
    fn remote(&self) -> SocketAddr {
        self.remote
    }

    fn is_flushed(&self) -> bool {
        !self.writing.load(Ordering::Acquire)
    }

    fn info(&self) -> WireInfo {
        let mut info = WireInfo::default();
        info.round_trip = *self.round_trip.lock().unwrap_or_else(PoisonError::into_inner);
        info
    }

    fn close(&self, code: CloseCode, reason: &str) {
        let closing = Some((code, reason.into()));
        *self.closing.lock().unwrap_or_else(PoisonError::into_inner) = closing;
        self.close_now.notify_one();
    }
}

/// Pings the peer if it has not answered for a while.
pub(crate) fn ping_if_silent(link: &TcpLink<'_, impl Wire>, now: Instant) {
    let is_silent = link.unanswered.elapsed(now).is_some_and(|silent| silent >= PING_AFTER);
    if !is_silent && !link.is_overdue() {
        return;
    }

    let became_due = link.wire.swap_ping(PING_NONE, PING_DUE);
    if became_due {
        // This wakes the writer.
        link.queue.filled.notify_one();
    }
}

/// Records that bytes have arrived. Any bytes count as an answer.
fn note_heard(link: &TcpLink<'_, impl Wire>) {
    if link.dialled.is_none() && !link.is_confirmed() {
        link.wire.note_first_response();
    }

    link.confirm();
    link.unanswered.end();
    link.wire.ping.store(PING_NONE, Ordering::Relaxed);
}

/// Classifies a connection that the peer has closed without a goodbye.
fn ended_abruptly(link: &TcpLink<'_, impl Wire>, name: &'static str) -> End {
    // An accepted connection that never carried data is no failure: the peer has dialled two of our
    // addresses concurrently, and dropped the slower connection.
    let has_lost_race = link.dialled.is_none() && !link.is_confirmed();
    if has_lost_race { End::Orderly } else { End::Lost(name) }
}
