//! The events of a publication, in the form in which they wait for the streams.

use std::task::Poll;

use chitchat_protocol::__internal::Changes;
use chitchat_protocol::{ClusterStateSnapshot, Event};

/// How many slices of events are computed under the lock. A *slice* is the work between two pauses
/// of [`Changes::poll`], and takes up to a millisecond.
const EVENT_SLICES: usize = 4;

/// A change that needs more slices counts as at least this many events, which is one slice. Such a
/// change pins two snapshots, so the ring must not keep thousands of them for a slow reader.
const MIN_LARGE_CHANGE_LEN: usize = 1_024;

/// An item in the ring buffer behind event streams.
#[derive(Clone, Debug)]
pub(crate) enum Events {
    One(Event),
    /// Too many events to compute under the node's lock. Each stream computes them as it is read.
    Many(Changes),
}

/// The events of one publication.
pub(super) struct EventBatch {
    pub(super) items: Vec<Events>,
    /// The number of events, which is an estimate for an [`Events::Many`].
    pub(super) len: usize,
}

/// Computes the events between two snapshots.
///
/// If that takes more than [`EVENT_SLICES`], the work is left to the readers, in one
/// [`Events::Many`].
pub(super) fn events_between(
    before: &ClusterStateSnapshot,
    after: &ClusterStateSnapshot,
) -> EventBatch {
    let mut changes = Changes::new(before, after);
    let mut events = Vec::new();
    let mut slices = 0;
    while slices < EVENT_SLICES {
        match changes.poll() {
            Poll::Ready(Some(event)) => events.push(Events::One(event)),
            Poll::Ready(None) => return EventBatch { len: events.len(), items: events },
            Poll::Pending => slices += 1,
        }
    }

    let changes = Changes::new(before, after);
    // Expiring keys get no new versions, so the estimate does not include them.
    let len = usize::try_from(changes.estimated_len()).unwrap_or(1).max(MIN_LARGE_CHANGE_LEN);
    EventBatch { len, items: vec![Events::Many(changes)] }
}
