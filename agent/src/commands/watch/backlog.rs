//! The broadcasts that wait for the handler of `watch --topic`.
//!
//! They wait in the library's queue, which decides their order and which of them are late. The
//! agent's verdict would not do: it starts anew with each connection, and a late broadcast may still
//! overtake a newer one here.

use std::collections::HashSet;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use chitchat::__internal::backlog::{Delivery, Id, Position, Queue, Queued, Timestamp};
use chitchat_admin::api::Broadcast;

use super::handled::{Handled, Newest, fingerprint};
use crate::exit::Failure;

struct Waiting {
    broadcast: Broadcast,
    fingerprint: u128,
    position: Position,
    read_at: Instant,
}

impl Queued for Waiting {
    fn position(&self) -> &Position {
        &self.position
    }

    fn bytes(&self) -> usize {
        self.broadcast.text.len()
    }
}

pub(super) struct Backlog {
    /// The origin of all timestamps.
    start: Instant,
    /// Whether to skip what was sent before `start`.
    is_new_only: bool,
    pub(super) handled: Handled,
    queue: Queue<Waiting>,
    /// The fingerprints of the broadcasts in `queue`.
    fingerprints: HashSet<u128>,
    /// The last broadcast of the current connection that the agent has not marked as late.
    newest_of_connection: Option<Position>,
}

impl Backlog {
    pub(super) fn new(handled: Handled, is_new_only: bool) -> Backlog {
        let mut queue = Queue::default();
        // A time in the future shows that the clock was set back, and says nothing.
        if let Some(Newest { node_id, id, sent_at_ms }) = handled.newest()
            && let Some(age_ms) = wall_clock_ms().checked_sub(*sent_at_ms)
        {
            let sent_at = Timestamp::ZERO - Duration::from_millis(age_ms);
            queue.record_delivered(&position(node_id, id, sent_at));
        }
        Backlog {
            start: Instant::now(),
            is_new_only,
            handled,
            queue,
            fingerprints: HashSet::new(),
            newest_of_connection: None,
        }
    }

    /// A file must list even the broadcasts that are skipped, so that the next `watch` skips them too.
    pub(super) fn needs_old_broadcasts(&self) -> bool {
        !self.is_new_only || self.handled.has_file()
    }

    pub(super) fn record_reconnect(&mut self) {
        self.newest_of_connection = None;
    }

    pub(super) fn push(&mut self, broadcast: Broadcast) -> Result<(), Failure> {
        let fingerprint = fingerprint(&broadcast);
        let position = self.place(&broadcast);
        self.queue.record_missed(broadcast.missed);
        if self.handled.contains(fingerprint) {
            self.queue.record_delivered(&position);
        } else if self.is_new_only && self.sent_by_age(&broadcast) < Timestamp::ZERO {
            self.handled.skip(fingerprint)?;
        } else if self.fingerprints.insert(fingerprint) {
            let waiting = Waiting { broadcast, fingerprint, position, read_at: Instant::now() };
            for dropped in self.queue.push(waiting) {
                self.fingerprints.remove(&dropped.fingerprint);
            }
        }
        Ok(())
    }

    /// Notes the oldest broadcast as handled. False if none waits.
    pub(super) fn note_oldest(&mut self) -> Result<bool, Failure> {
        let Some(oldest) = self.queue.peek() else { return Ok(false) };
        let age = self.now().since(oldest.position.sent_at);
        let is_newest = !self.queue.is_late(&oldest.position);
        let newest = is_newest.then(|| Newest {
            node_id: oldest.broadcast.node_id.clone(),
            id: oldest.broadcast.id.clone(),
            sent_at_ms: wall_clock_ms().saturating_sub(milliseconds(age)),
        });
        self.handled.insert(oldest.fingerprint, newest)?;
        Ok(true)
    }

    /// The oldest broadcast, with its fields as of now.
    pub(super) fn pop(&mut self) -> Option<Broadcast> {
        let Delivery { item, is_late, missed } = self.queue.pop()?;
        let Waiting { mut broadcast, fingerprint, read_at, .. } = item;
        self.fingerprints.remove(&fingerprint);
        let waited_ms = milliseconds(read_at.elapsed());
        broadcast.age_ms = broadcast.age_ms.saturating_add(waited_ms);
        broadcast.time_left_ms = broadcast.time_left_ms.saturating_sub(waited_ms);
        broadcast.late = is_late;
        broadcast.missed = missed;
        Some(broadcast)
    }

    /// An age lacks the time that its line has waited in the socket. That must not reverse what the
    /// agent has found, so the estimate stays on the agent's side of the newest broadcast.
    fn place(&mut self, broadcast: &Broadcast) -> Position {
        let Broadcast { node_id, id, .. } = broadcast;
        let mut position = position(node_id, id, self.sent_by_age(broadcast));
        match &self.newest_of_connection {
            Some(newest) if broadcast.late => {
                position.place_before(newest);
                return position;
            }
            Some(newest) => position.place_after(newest),
            None => {}
        }
        self.newest_of_connection = Some(position.clone());
        position
    }

    fn sent_by_age(&self, broadcast: &Broadcast) -> Timestamp {
        self.now() - Duration::from_millis(broadcast.age_ms)
    }

    fn now(&self) -> Timestamp {
        Timestamp::ZERO + self.start.elapsed()
    }
}

/// An id of an unknown form counts as one without a stamp.
fn position(sender: &str, id: &str, sent_at: Timestamp) -> Position {
    Position::new(sender, Id::parse(id).unwrap_or_default(), sent_at)
}

fn wall_clock_ms() -> u64 {
    milliseconds(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default())
}

fn milliseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
