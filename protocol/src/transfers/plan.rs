//! Builds the deltas that bring a peer's copy of a log up to date (rule K2).
//!
//! Normally, the peer is sent all entries above the version of its copy. However, tombstones up to
//! the log's *watermark* have been garbage-collected. A peer whose version is below the watermark
//! may have missed deletions, so its deltas start at version 0. They list the entries that it
//! already has by version only, as *kept*, and the peer removes all others.

use std::borrow::Cow;

use crate::id::{Incarnation, NodeId};
use crate::log::{DeltaEntry, DeltaOp, Lease, LogCopy, LogDelta, Progress, VersionedValue};
use crate::time::Timestamp;
use crate::tuning::MAX_GOSSIPED_LEN;
use crate::wire::size;

/// The maximum number of entries that [`LogToSend::missing_len`] visits, which takes about a
/// millisecond.
const MAX_COUNTED: usize = 4_096;

/// What a peer has of one log: what its digest said, plus what has been sent since.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct PeerView {
    /// The version of its copy; 0 if it has none.
    pub(crate) version: u64,
    /// How much of a later state it has fetched.
    pub(crate) progress: Option<Progress>,
}

impl PeerView {
    /// Returns the view of a peer that has a copy at this version, and no fetch in progress.
    pub(crate) fn at(version: u64) -> PeerView {
        PeerView { version, progress: None }
    }

    /// Returns whether the peer is missing any part of `copy`.
    pub(crate) fn is_behind(&self, copy: &LogCopy) -> bool {
        let fetched = self.progress.map_or(0, |progress| progress.to);
        copy.version() > self.version.max(fetched)
    }

    /// Returns the point from which to continue sending `copy`.
    ///
    /// The next delta starts after the version `to` of the result.
    pub(crate) fn start(&self, copy: &LogCopy) -> Progress {
        let head = copy.head();
        match self.progress {
            // The peer's unfinished fetch can be resumed.
            Some(progress) if head.watermark <= progress.max_watermark => progress,
            // All tombstones that the peer's copy is missing still exist.
            _ if self.version > 0 && head.watermark <= self.version => {
                let version = self.version;
                Progress { to: version, max_watermark: version, head: 0, early: None }
            }
            // The peer has no copy, or may have missed a tombstone that no longer exists.
            _ => Progress { to: 0, max_watermark: head.version, head: 0, early: None },
        }
    }
}

/// A log that is being sent to a peer, together with that peer's position in it.
#[derive(Clone, Debug)]
pub(crate) struct LogToSend<'a> {
    /// The owner of the log.
    pub(crate) node_id: &'a NodeId,
    pub(crate) incarnation: Incarnation,
    /// The state to send.
    pub(crate) copy: &'a LogCopy,
    /// The credential with which the peer can verify the owner's signature.
    pub(crate) credential: Option<&'a [u8]>,
    /// The owner's latest heartbeat.
    pub(crate) heartbeat: u64,
    /// The age of that heartbeat.
    pub(crate) age: Option<std::time::Duration>,
    pub(crate) peer: PeerView,
    /// Whether this is the sender's own log, or that of a member that is unknown to the peer.
    /// Urgent logs alternate with the others in a reply, and go first (rule P5).
    pub(crate) urgent: bool,
}

/// A [`LogToSend`] that borrows nothing, and so can be kept between two messages of a reply.
#[derive(Clone, Debug)]
pub(crate) struct PendingLog {
    pub(crate) node_id: NodeId,
    pub(crate) incarnation: Incarnation,
    pub(crate) peer: PeerView,
}

impl From<LogToSend<'_>> for PendingLog {
    fn from(log: LogToSend<'_>) -> PendingLog {
        let LogToSend { node_id, incarnation, peer, .. } = log;
        PendingLog { node_id: node_id.clone(), incarnation, peer }
    }
}

/// The result of [`LogToSend::plan`].
#[allow(clippy::large_enum_variant, reason = "it lives for a moment")]
#[derive(Debug)]
pub(crate) enum Planned<'a> {
    /// The peer is up to date.
    Nothing,
    /// There is something to send, but the room is too small for it.
    TooSmall {
        /// The encoded size of the smallest useful delta.
        needed: usize,
        /// The version of the next entry.
        version: u64,
    },
    /// The next part of the state.
    Delta {
        /// The delta to send.
        delta: LogDelta<'a>,
        /// Its maximum encoded length.
        len: usize,
    },
}

/// Identifies an entry that is too large for any message.
#[derive(Debug)]
pub(crate) struct OversizedEntry {
    pub(crate) owner: NodeId,
    pub(crate) version: u64,
}

impl<'a> LogToSend<'a> {
    /// Plans the next delta, of at most `room` encoded bytes, and advances the peer's position.
    ///
    /// Calling this until it returns [`Planned::Nothing`] yields the entire state. The deltas can
    /// be combined even if the copy changes between calls.
    pub(crate) fn plan(&mut self, room: usize, now: Timestamp) -> Planned<'a> {
        if !self.peer.is_behind(self.copy) {
            return Planned::Nothing;
        }

        let head = self.copy.head();
        let start = self.peer.start(self.copy);
        let (empty, mut len) = self.offer();

        // Stop at the next range of versions that the peer has already received out of order.
        let early = start.early.filter(|(from, to)| *from > start.to && *to <= head.version);
        let limit = early.map_or(head.version, |(from, _)| from);

        let mut kept = Vec::new();
        let mut entries = Vec::new();
        let mut previous = start.to;
        let mut to = limit;
        for (version, key, value) in self.copy.store().range(start.to, limit) {
            // A kept entry is sent without an operation, so `Delete` is only a placeholder.
            let is_kept = version <= self.peer.version;
            let op = if is_kept { DeltaOp::Delete } else { self.op(value, now) };
            let entry_len = if is_kept {
                size::varint(version - previous).max(size::KEPT_VERSION)
            } else {
                size::delta_entry(key.len(), &op, version - previous)
            };

            if len + entry_len > room {
                let is_first_entry = previous == start.to;
                if is_first_entry {
                    return Planned::TooSmall { needed: len + entry_len, version };
                }
                to = previous;
                break;
            }

            len += entry_len;
            previous = version;
            if is_kept {
                kept.push(version);
            } else {
                entries.push(DeltaEntry { key: Cow::Borrowed(key.as_str()), version, op });
            }
        }

        // Even a delta without entries needs room for its header.
        if len > room {
            return Planned::TooSmall { needed: len, version: to };
        }

        self.advance(Progress { to, head: head.version, early, ..start });
        Planned::Delta { delta: LogDelta { from: start.to, to, kept, entries, ..empty }, len }
    }

    /// Returns an *offer*, which is a delta without entries, and its maximum encoded size.
    pub(crate) fn offer(&self) -> (LogDelta<'a>, usize) {
        let head = self.copy.head();
        let known_version = self.peer.progress.map_or(self.peer.version, |progress| progress.head);
        let needs_credential = known_version < head.credential_version;
        let credential = if needs_credential { self.credential } else { None };

        let delta = LogDelta {
            node_id: Cow::Borrowed(self.node_id),
            incarnation: self.incarnation,
            heartbeat: self.heartbeat,
            age: self.age,
            credential: credential.map(Cow::Borrowed),
            head: head.clone(),
            from: 0,
            to: 0,
            kept: Vec::new(),
            entries: Vec::new(),
        };
        let len = size::delta_header(&delta);
        (delta, len)
    }

    /// Returns whether the peer is missing too much for gossip, and has to pull it (rule T1).
    pub(crate) fn is_large(&self) -> bool {
        self.copy.bytes() > MAX_GOSSIPED_LEN
            && self.missing_len(MAX_GOSSIPED_LEN) > MAX_GOSSIPED_LEN
    }

    /// Estimates the number of bytes that the peer is missing.
    ///
    /// To bound the work, this returns `usize::MAX` beyond `limit` bytes or [`MAX_COUNTED`]
    /// entries.
    pub(crate) fn missing_len(&self, limit: usize) -> usize {
        let missing = self.copy.store().range(self.peer.start(self.copy).to, u64::MAX);

        let mut len = 0;
        for (counted, (version, key, value)) in missing.enumerate() {
            let is_kept = version <= self.peer.version;
            let content_len = if is_kept { 0 } else { key.len() + value.payload_len() };
            len += size::KEPT_VERSION + content_len;
            if len > limit || counted >= MAX_COUNTED {
                return usize::MAX;
            }
        }

        len
    }

    /// Moves the peer's position past a planned delta, and past any adjacent range that it already
    /// has.
    fn advance(&mut self, mut progress: Progress) {
        if let Some((from, to)) = progress.early
            && from <= progress.to
        {
            progress.to = progress.to.max(to);
            progress.early = None;
        }

        self.peer = if progress.to == progress.head {
            PeerView::at(progress.head)
        } else {
            PeerView { progress: Some(progress), ..self.peer }
        };
    }

    /// Converts a stored entry into the operation that a delta carries.
    fn op(&self, entry: &'a VersionedValue, now: Timestamp) -> DeltaOp<'a> {
        let Some(value) = entry.stored() else { return DeltaOp::Delete };
        let lease = self.copy.store().ttl_ms(entry).map(|ttl_ms| {
            // The remaining time when the message leaves, since it is encoded right after this.
            let left = entry.raw_deadline().since(now).as_micros().div_ceil(1_000);
            Lease { ttl_ms, left_ms: u64::try_from(left).unwrap_or(u64::MAX).min(ttl_ms) }
        });

        DeltaOp::Set { value: Cow::Borrowed(value), lease }
    }
}
