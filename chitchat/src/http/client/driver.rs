//! The task that runs a connection, and watches it for silence.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use h2::{Ping, PingPong};
use tokio::time::{Instant, MissedTickBehavior, interval_at};

use super::liveness::{Health, Liveness, TICK};
use super::path::Path;
use crate::PeerStream;
use crate::handle::streams::Received;
use crate::http::wire::{Intake, Pipe};

type H2 = h2::client::Connection<Pipe<PeerStream>>;

pub(super) struct Driver {
    h2: H2,
    intake: Intake,
    pings: Option<PingPong>,
    received: Received,
    liveness: Liveness,
    seen: Seen,
    path: Arc<Path>,
}

/// Earlier values of the counters, so that a request that is cancelled between two ticks counts too.
#[derive(Default)]
struct Seen {
    received: u64,
    begun_at_input: usize,
    begun_at_tick: usize,
}

impl Driver {
    pub(super) fn new(
        mut h2: H2,
        intake: Intake,
        received: Received,
        liveness: Liveness,
        path: Arc<Path>,
    ) -> Driver {
        let pings = h2.ping_pong();
        Driver { h2, intake, pings, received, liveness, seen: Seen::default(), path }
    }

    pub(super) async fn run(mut self, superseded: impl Future<Output = ()>) {
        let mut superseded = pin!(superseded);
        let mut ticks = interval_at(Instant::now() + TICK, TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);

        loop {
            let is_in_use = !self.path.is_retired();
            tokio::select! {
                biased;
                () = &mut superseded, if is_in_use => self.path.set_health(Health::Retired),
                () = poll_fn(|cx| self.poll_transfer(cx)) => return,
                _ = ticks.tick() => {
                    self.tick();
                    if let Some(cause) = self.why_give_up() {
                        return self.path.bodies.set_cause(cause);
                    }
                }
            }
        }
    }

    /// Runs the connection until it ends. The requests see any error.
    fn poll_transfer(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if Pin::new(&mut self.h2).poll(cx).is_ready() {
            return Poll::Ready(());
        }
        self.intake.audit(cx, |window| self.h2.set_initial_window_size(window));

        let received = self.received.bytes();
        if received > self.seen.received {
            self.seen.received = received;
            self.seen.begun_at_input = self.path.begun();
            self.liveness.note_input();
            self.path.set_health(self.liveness.health());
        }
        Poll::Pending
    }

    fn tick(&mut self) {
        let (path, begun) = (&self.path, self.path.begun());
        let has_requests = path.has_requests();
        let is_used = has_requests || begun != self.seen.begun_at_tick;
        let is_awaited = has_requests || begun != self.seen.begun_at_input || path.is_suspect();

        self.seen.begun_at_tick = begun;
        self.liveness.tick(is_used, is_awaited);
        path.set_health(self.liveness.health());

        if let Some(pings) = self.pings.as_mut().filter(|_| self.liveness.wants_ping()) {
            // h2 refuses a ping until the response to the last one has been collected.
            _ = pings.poll_pong(&mut Context::from_waker(Waker::noop()));
            _ = pings.send_ping(Ping::opaque());
        }
    }

    fn why_give_up(&self) -> Option<&'static str> {
        if self.liveness.has_timed_out() {
            return Some("the peer has stopped responding");
        }
        self.liveness.is_doubtful().then(|| self.path.member.why_gone()).flatten()
    }
}

/// Also covers a runtime that shuts down, which the client may outlive.
impl Drop for Driver {
    fn drop(&mut self) {
        self.path.set_health(Health::Retired);
    }
}
