//! Lets a node begin only as many handshakes as it has the CPU time to finish.
//!
//! An overloaded node that runs all handshakes concurrently finishes none before the clients time
//! out, and has no time left for its members. So each admitted client waits for a [`Permit`]:
//!
//! ```text
//! admitted ──► below the limit? ── yes ──► handshake
//!                   │ no                      ▲
//!                   └──► waits in line ───────┘   known addresses first, then the newest
//!                             └──► rejected as busy, before its dial times out
//! ```
//!
//! The limit follows a timer, which ticks only during handshakes. A late tick lowers it to two, and
//! each punctual one doubles it. A client that merely stalls takes no CPU time, so it cannot lower
//! the limit.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::{Instant, sleep_until};

use crate::connections::lock;
use crate::lag::Lag;
use crate::lag::timers::{LATE, TICK};

/// The limit under overload. With a single handshake, a slow node would be idle while it waits for
/// the client.
const MIN_LIMIT: usize = 2;
/// How long a handshake counts towards the limit.
///
/// After this time, it is waiting for its client rather than the CPU. This is shorter than
/// [`LONGEST_WAIT`], so that stalling clients cannot lock out a member.
const PERMIT_LIFETIME: Duration = Duration::from_secs(1);
/// How long a client may wait in line before it is rejected.
///
/// Its dial times out after 3 s. It must be told before then that this node is busy, or it would
/// dial again immediately.
pub(crate) const LONGEST_WAIT: Duration = Duration::from_millis(1_500);

/// The handshakes that run, and the clients that wait for theirs.
#[derive(Debug)]
pub(crate) struct HandshakeLimiter {
    max_limit: usize,
    state: Mutex<State>,
}

/// A client is in at most one of `running` and `line`.
#[derive(Debug)]
struct State {
    /// The current limit. Lowering it does not revoke any permits.
    limit: usize,
    /// When each permit was granted.
    running: BTreeMap<Rank, Instant>,
    line: BTreeMap<Rank, Waiter>,
    /// The number of clients so far.
    arrivals: u64,
    timer_lag: Lag,
    /// `None` while no [`Timer`] runs.
    tick_due: Option<Instant>,
}

#[derive(Debug)]
struct Waiter {
    lag: Lag,
    /// Dropping this wakes [`Permit::granted`].
    _grant_on_drop: oneshot::Sender<()>,
}

/// Whether a node with a certificate has connected from a client's IP address before.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Priority {
    Unknown,
    Known,
}

/// A client's position in line. The highest rank is served first.
///
/// Within a priority, that is the newest client, which has the most time left before it times out.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    priority: Priority,
    arrival: u64,
}

/// A client's position in the line, and then its right to a handshake. Both end when this is dropped.
#[derive(Debug)]
pub(crate) struct Permit {
    limiter: Arc<HandshakeLimiter>,
    rank: Rank,
    granted: oneshot::Receiver<()>,
}

/// The task that adapts the limit.
pub(crate) struct Timer {
    limiter: Arc<HandshakeLimiter>,
}

impl State {
    fn is_late(&self, now: Instant) -> bool {
        self.tick_due.is_some_and(|due| now > due + LATE)
    }

    /// Moves clients from `line` to `running` until the limit is reached.
    fn grant_permits(&mut self, now: Instant) {
        // A tick that is overdue counts already, because it may be queued behind many clients.
        if self.is_late(now) {
            self.limit = MIN_LIMIT;
        }

        while self.running.len() < self.limit
            && let Some((rank, _waiter)) = self.line.pop_last()
        {
            self.running.insert(rank, now);
        }
    }
}

impl HandshakeLimiter {
    pub(crate) fn new(max_limit: usize) -> Arc<Self> {
        let state = State {
            limit: max_limit,
            running: BTreeMap::new(),
            line: BTreeMap::new(),
            arrivals: 0,
            timer_lag: Lag::default(),
            tick_due: None,
        };
        Arc::new(Self { max_limit, state: Mutex::new(state) })
    }

    /// Puts a client in line. Calls `spawn` unless the timer runs already.
    pub(crate) fn request(
        self: &Arc<Self>,
        priority: Priority,
        spawn: impl FnOnce(Timer),
    ) -> Permit {
        let (grant_on_drop, granted) = oneshot::channel();
        let mut state = lock(&self.state);
        let now = Instant::now();

        state.arrivals += 1;
        let rank = Rank { priority, arrival: state.arrivals };
        state.line.insert(rank, Waiter { lag: Lag::since(now), _grant_on_drop: grant_on_drop });
        state.grant_permits(now);

        if state.tick_due.is_none() {
            state.tick_due = Some(now + TICK);
            drop(state);
            spawn(Timer { limiter: Arc::clone(self) });
        }
        Permit { limiter: Arc::clone(self), rank, granted }
    }

    /// Returns whether further clients have little chance of getting a permit.
    ///
    /// That is the case if the timer or the line lags, and enough clients are waiting to use the
    /// next permits.
    pub(crate) fn is_overloaded(&self) -> bool {
        let state = lock(&self.state);
        let now = Instant::now();
        let last_in_line = state.line.values().next();
        let lags = state.timer_lag.is_overload(now)
            || last_in_line.is_some_and(|waiter| waiter.lag.is_overload(now));
        lags && state.line.len() >= MIN_LIMIT
    }

    /// Adapts the limit, and returns when the next tick is due, or `None` if there are no clients.
    fn tick(&self) -> Option<Instant> {
        let mut state = lock(&self.state);
        let now = Instant::now();

        state.limit = state.limit.saturating_mul(2).min(self.max_limit);
        state.running.retain(|_, granted_at| now - *granted_at < PERMIT_LIFETIME);
        state.grant_permits(now);

        let has_clients = !state.running.is_empty();
        let is_behind = has_clients && state.is_late(now);
        state.timer_lag.record(is_behind);
        state.tick_due = has_clients.then(|| now + TICK);
        state.tick_due
    }
}

impl Timer {
    pub(crate) async fn run(self) {
        let mut next = lock(&self.limiter.state).tick_due;
        while let Some(due) = next {
            sleep_until(due).await;
            next = self.limiter.tick();
        }
    }
}

impl Permit {
    /// Waits until the handshake may begin.
    pub(crate) async fn granted(&mut self) {
        // Nothing is sent. This returns when the other end is dropped.
        let _ = (&mut self.granted).await;
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut state = lock(&self.limiter.state);
        state.line.remove(&self.rank);
        state.running.remove(&self.rank);
        state.grant_permits(Instant::now());
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot::error::TryRecvError;
    use tokio::time::{advance, sleep};

    use super::Priority::{Known, Unknown};
    use super::*;
    use crate::lag::OVERLOAD;

    fn request(limiter: &Arc<HandshakeLimiter>, priority: Priority) -> Permit {
        limiter.request(priority, |timer| drop(tokio::spawn(timer.run())))
    }

    fn granted(permits: &mut [Permit]) -> Vec<usize> {
        let is_granted =
            |permit: &mut Permit| permit.granted.try_recv() != Err(TryRecvError::Empty);
        (0..permits.len()).filter(|index| is_granted(&mut permits[*index])).collect()
    }

    /// Lets time pass in which the process does not run, and then the tick.
    async fn stop_process() {
        advance(LATE * 2).await;
        tokio::task::yield_now().await;
    }

    #[tokio::test(start_paused = true)]
    async fn clients_that_stall_take_no_permits_from_a_punctual_node() {
        let limiter = HandshakeLimiter::new(1_024);
        let mut permits = Vec::new();
        for _ in 0..500 {
            permits.push(request(&limiter, Unknown));
            assert!(lock(&limiter.state).line.is_empty());
            sleep(TICK / 2).await;
        }
        sleep(PERMIT_LIFETIME + TICK).await;
        assert_eq!(lock(&limiter.state).tick_due, None, "nothing wakes the process any more");
    }

    #[tokio::test(start_paused = true)]
    async fn a_late_node_finishes_what_it_has_begun_and_then_calls_members_and_the_newest() {
        let limiter = HandshakeLimiter::new(1_024);
        let begun = [(); 3].map(|()| request(&limiter, Unknown));
        stop_process().await;
        let mut waiting =
            [Unknown, Known, Unknown, Unknown].map(|priority| request(&limiter, priority));
        assert!(granted(&mut waiting).is_empty());
        drop(begun);
        assert_eq!(granted(&mut waiting), [1, 3]);
    }

    #[tokio::test(start_paused = true)]
    async fn the_permits_come_back_as_soon_as_the_node_has_time() {
        let limiter = HandshakeLimiter::new(1_024);
        let _first = request(&limiter, Unknown);
        stop_process().await;
        let mut waiting: Vec<_> = (0..100).map(|_| request(&limiter, Unknown)).collect();
        assert_eq!(granted(&mut waiting).len(), 1);
        sleep(TICK * 8).await;
        assert_eq!(granted(&mut waiting).len(), 100);
    }

    #[tokio::test(start_paused = true)]
    async fn strangers_that_stall_do_not_keep_a_member_from_a_node_that_stays_late() {
        let limiter = HandshakeLimiter::new(1_024);
        let mut strangers: Vec<_> = (0..10).map(|_| request(&limiter, Unknown)).collect();
        stop_process().await;
        let mut member = [request(&limiter, Known)];
        let begin = Instant::now();
        while granted(&mut member).is_empty() {
            assert!(begin.elapsed() < LONGEST_WAIT);
            strangers.push(request(&limiter, Unknown));
            stop_process().await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_that_was_late_only_once_is_not_overloaded() {
        let limiter = HandshakeLimiter::new(1_024);
        let _first = request(&limiter, Unknown);
        advance(OVERLOAD + LATE).await;
        tokio::task::yield_now().await;
        let _waiting: Vec<_> = (0..100).map(|_| request(&limiter, Unknown)).collect();
        assert!(!limiter.is_overloaded());
        advance(OVERLOAD).await;
        tokio::task::yield_now().await;
        assert!(limiter.is_overloaded());
    }
}
