//! Lets a node begin only as many handshakes as it has the CPU time to finish.
//!
//! A node that begins every handshake at once finishes none before its client gives up, and has no
//! time left for its members. So each admitted client waits for a *turn*:
//!
//! ```text
//! admitted ──► a turn is free? ── yes ──► handshake
//!                   │ no                      ▲
//!                   └──► waits in line ───────┘   members first, then the newest
//!                             └──► turned away, before its own patience ends
//! ```
//!
//! The number of turns follows the node's own timer, which ticks only during handshakes. A late tick
//! leaves two turns, and each punctual one doubles them. A client that merely stalls takes no CPU
//! time, so it cannot lower the number.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::{Instant, sleep_until};

/// Shorter than the time for which a CPU quota stops a process, so that each stop delays a tick.
const TICK: Duration = Duration::from_millis(10);
/// A later tick shows that the node is short of CPU time. A scheduler on a machine with idle time
/// stays well below this, and a quota of half a core reaches it.
const LATE: Duration = Duration::from_millis(40);
/// With a single turn, a slow node would be idle while it waits for the client.
const MIN_TURNS: usize = 2;
/// After this time, a handshake goes on without its turn: it waits for its client, not for the CPU.
/// It is shorter than [`LONGEST_WAIT`], so that a member outlasts strangers who stall.
const LONGEST_TURN: Duration = Duration::from_secs(1);
/// A client is turned away after this time in line. It waits 3 s for a first answer, and must learn
/// before then that this node is busy, or it would dial again at once.
pub(crate) const LONGEST_WAIT: Duration = Duration::from_millis(1_500);
/// A node that was late only once has served its line within this time. If a client has waited
/// longer, further ones have little chance.
const CROWDED_AFTER: Duration = Duration::from_millis(250);

/// The handshakes that run, and the clients that wait for theirs.
#[derive(Debug)]
pub(crate) struct Turns {
    max_turns: usize,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    turns: usize,
    /// When each turn began.
    running: BTreeMap<Rank, Instant>,
    /// When each client arrived. Dropping the sender calls it.
    line: BTreeMap<Rank, (Instant, oneshot::Sender<()>)>,
    arrivals: u64,
    /// How many ticks in a row were late.
    late_ticks: u32,
    /// `None` while no task runs [`Turns::keep_time`].
    tick_due: Option<Instant>,
}

/// The highest is called first. Among equals that is the newest, whose patience lasts longest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    is_member: bool,
    arrival: u64,
}

/// A client's position in the line, and then its turn. Both end when this is dropped.
#[derive(Debug)]
pub(crate) struct Ticket {
    turns: Arc<Turns>,
    rank: Rank,
    called: oneshot::Receiver<()>,
}

impl State {
    fn is_late(&self, now: Instant) -> bool {
        self.tick_due.is_some_and(|due| now > due + LATE)
    }

    /// Gives the free turns to waiting clients.
    fn call_clients(&mut self, now: Instant) {
        // A tick that is overdue counts already, because it may be queued behind many clients.
        if self.is_late(now) {
            self.turns = MIN_TURNS;
        }
        while self.running.len() < self.turns
            && let Some((rank, _call_on_drop)) = self.line.pop_last()
        {
            self.running.insert(rank, now);
        }
    }
}

impl Turns {
    pub(crate) fn new(max_turns: usize) -> Arc<Self> {
        let state = State {
            turns: max_turns,
            running: BTreeMap::new(),
            line: BTreeMap::new(),
            arrivals: 0,
            late_ticks: 0,
            tick_due: None,
        };
        Arc::new(Self { max_turns, state: Mutex::new(state) })
    }

    /// Puts a client in line. Also returns whether the caller has to start
    /// [`keep_time`](Self::keep_time).
    pub(crate) fn line_up(self: &Arc<Self>, is_member: bool) -> (Ticket, bool) {
        let (call_on_drop, called) = oneshot::channel();
        let (mut state, now) = (self.lock(), Instant::now());
        state.arrivals += 1;
        let rank = Rank { is_member, arrival: state.arrivals };
        state.line.insert(rank, (now, call_on_drop));
        state.call_clients(now);
        let is_first = state.tick_due.is_none();
        state.tick_due.get_or_insert(now + TICK);
        (Ticket { turns: Arc::clone(self), rank, called }, is_first)
    }

    /// Whether enough clients wait to keep this node busy, and not just because it was late once.
    pub(crate) fn is_crowded(&self) -> bool {
        let state = self.lock();
        let last_in_line = state.line.values().next();
        let is_old = last_in_line.is_some_and(|(arrived, _)| arrived.elapsed() >= CROWDED_AFTER);
        state.line.len() >= MIN_TURNS && is_old
            || state.line.len() >= 2 * MIN_TURNS && state.late_ticks > 1
    }

    /// Ticks until no client has a turn or waits for one.
    pub(crate) async fn keep_time(self: Arc<Self>) {
        let mut next = self.lock().tick_due;
        while let Some(due) = next {
            sleep_until(due).await;
            let (mut state, now) = (self.lock(), Instant::now());
            state.late_ticks =
                if state.is_late(now) { state.late_ticks.saturating_add(1) } else { 0 };
            state.turns = state.turns.saturating_mul(2).min(self.max_turns);
            state.running.retain(|_, begun| now - *begun < LONGEST_TURN);
            state.call_clients(now);
            next = (!state.running.is_empty()).then(|| now + TICK);
            state.tick_due = next;
        }
    }

    /// Nothing that happens under this lock can panic half-way.
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Ticket {
    /// Returns when it is this client's turn.
    pub(crate) async fn called(&mut self) {
        // Nothing is sent. This returns when the other end is dropped.
        let _ = (&mut self.called).await;
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        let mut state = self.turns.lock();
        state.line.remove(&self.rank);
        state.running.remove(&self.rank);
        state.call_clients(Instant::now());
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot::error::TryRecvError;
    use tokio::time::{advance, sleep};

    use super::*;

    fn line_up(turns: &Arc<Turns>, is_member: bool) -> Ticket {
        let (ticket, is_first) = turns.line_up(is_member);
        if is_first {
            tokio::spawn(Arc::clone(turns).keep_time());
        }
        ticket
    }

    fn called(tickets: &mut [Ticket]) -> Vec<usize> {
        let is_called = |ticket: &mut Ticket| ticket.called.try_recv() != Err(TryRecvError::Empty);
        (0..tickets.len()).filter(|index| is_called(&mut tickets[*index])).collect()
    }

    /// Lets time pass in which the process does not run, and then the tick.
    async fn stop_process() {
        advance(LATE * 2).await;
        tokio::task::yield_now().await;
    }

    #[tokio::test(start_paused = true)]
    async fn clients_that_stall_take_no_turns_from_a_punctual_node() {
        let turns = Turns::new(1_024);
        let mut tickets = Vec::new();
        for _ in 0..500 {
            tickets.push(line_up(&turns, false));
            assert!(turns.lock().line.is_empty());
            sleep(TICK / 2).await;
        }
        sleep(LONGEST_TURN + TICK).await;
        assert_eq!(turns.lock().tick_due, None, "nothing wakes the process any more");
    }

    #[tokio::test(start_paused = true)]
    async fn a_late_node_finishes_what_it_has_begun_and_then_calls_members_and_the_newest() {
        let turns = Turns::new(1_024);
        let begun = [(); 3].map(|()| line_up(&turns, false));
        stop_process().await;
        let mut waiting = [false, true, false, false].map(|is_member| line_up(&turns, is_member));
        assert!(called(&mut waiting).is_empty());
        drop(begun);
        assert_eq!(called(&mut waiting), [1, 3]);
    }

    #[tokio::test(start_paused = true)]
    async fn the_turns_come_back_as_soon_as_the_node_has_time() {
        let turns = Turns::new(1_024);
        let _first = line_up(&turns, false);
        stop_process().await;
        let mut waiting: Vec<_> = (0..100).map(|_| line_up(&turns, false)).collect();
        assert_eq!(called(&mut waiting).len(), 1);
        sleep(TICK * 8).await;
        assert_eq!(called(&mut waiting).len(), 100);
    }

    #[tokio::test(start_paused = true)]
    async fn strangers_that_stall_do_not_keep_a_member_from_a_node_that_stays_late() {
        let turns = Turns::new(1_024);
        let mut strangers: Vec<_> = (0..10).map(|_| line_up(&turns, false)).collect();
        stop_process().await;
        let (mut member, begin) = ([line_up(&turns, true)], Instant::now());
        while called(&mut member).is_empty() {
            assert!(begin.elapsed() < LONGEST_WAIT);
            strangers.push(line_up(&turns, false));
            stop_process().await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_that_was_late_only_once_is_not_crowded() {
        let turns = Turns::new(1_024);
        let _first = line_up(&turns, false);
        stop_process().await;
        let _waiting: Vec<_> = (0..100).map(|_| line_up(&turns, false)).collect();
        assert!(!turns.is_crowded());
        stop_process().await;
        assert!(turns.is_crowded());
    }
}
