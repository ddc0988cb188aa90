//! Decides what to send of a log to a peer that lacks a part of it (rule K2).

use std::borrow::Cow;

use crate::id::{Incarnation, NodeId};
use crate::log::{DeltaEntry, DeltaOp, Lease, LogCopy, LogDelta, Progress, VersionedValue};
use crate::time::Timestamp;
use crate::tuning::MAX_GOSSIPED_LEN;
use crate::wire::size;

/// Adding up the lengths of this many entries takes about a millisecond.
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
    /// A peer with a copy of this version, and nothing else.
    pub(crate) fn at(version: u64) -> PeerView {
        PeerView { version, progress: None }
    }

    /// Whether the peer lacks something of `copy`.
    pub(crate) fn is_behind(&self, copy: &LogCopy) -> bool {
        let fetched = self.progress.map_or(0, |progress| progress.to);
        copy.version() > self.version.max(fetched)
    }

    /// The version after which to continue sending `copy`, and up to which watermark that stays
    /// valid. A peer that may have missed a dropped tombstone starts again at 0.
    pub(crate) fn start(&self, copy: &LogCopy) -> Progress {
        let head = copy.head();
        match self.progress {
            Some(progress) if head.watermark <= progress.max_watermark => progress,
            _ if self.version > 0 && head.watermark <= self.version => {
                let version = self.version;
                Progress { to: version, max_watermark: version, head: 0, early: None }
            }
            _ => Progress { to: 0, max_watermark: head.version, head: 0, early: None },
        }
    }
}

/// A log of which the peer lacks something.
#[derive(Clone, Debug)]
pub(crate) struct LogToSend<'a> {
    pub(crate) node_id: &'a NodeId,
    pub(crate) incarnation: Incarnation,
    pub(crate) copy: &'a LogCopy,
    pub(crate) credential: Option<&'a [u8]>,
    pub(crate) heartbeat: u64,
    pub(crate) age: Option<std::time::Duration>,
    pub(crate) peer: PeerView,
    /// This node's own log, or that of a member that the peer does not know. Such logs get every
    /// second place in a train, beginning with the first (rule P5).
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
    /// The peer lacks nothing.
    Nothing,
    /// There is something to send, but it does not fit.
    TooSmall {
        /// Length of the smallest useful part.
        needed: usize,
        /// Version of the next entry.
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

impl<'a> LogToSend<'a> {
    /// Plans the next part, of at most `room` encoded bytes, and updates what the peer has.
    ///
    /// Repeated until nothing is left, this gives the whole state. The parts fit together even if
    /// the copy changes in between.
    pub(crate) fn plan(&mut self, room: usize, now: Timestamp) -> Planned<'a> {
        if !self.peer.is_behind(self.copy) {
            return Planned::Nothing;
        }
        let head = self.copy.head();
        let start = self.peer.start(self.copy);
        let (empty, mut len) = self.offer();
        // Skip later versions that the peer already has.
        let early = start.early.filter(|(from, to)| *from > start.to && *to <= head.version);
        let limit = early.map_or(head.version, |(from, _)| from);
        let mut kept = Vec::new();
        let mut entries = Vec::new();
        let mut previous = start.to;
        let mut cut = None;
        for (version, key, value) in self.copy.store().range(start.to, limit) {
            let is_kept = version <= self.peer.version;
            let op = if is_kept { DeltaOp::Delete } else { self.op(value, now) };
            let entry_len = if is_kept {
                size::varint(version - previous).max(size::KEPT_VERSION)
            } else {
                size::delta_entry(key.len(), &op, version - previous)
            };
            if len + entry_len > room {
                cut = Some((len + entry_len, version));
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
        let to = if cut.is_some() { previous } else { limit };
        match cut {
            Some((needed, version)) if to == start.to => {
                return Planned::TooSmall { needed, version };
            }
            _ if len > room => return Planned::TooSmall { needed: len, version: to },
            _ => {}
        }
        self.advance(Progress { to, head: head.version, early, ..start });
        Planned::Delta { delta: LogDelta { from: start.to, to, kept, entries, ..empty }, len }
    }

    /// A delta without entries, and its maximum encoded length.
    pub(crate) fn offer(&self) -> (LogDelta<'a>, usize) {
        let head = self.copy.head();
        let known = self.peer.progress.map_or(self.peer.version, |progress| progress.head);
        let credential = self.credential.filter(|_| known < head.credential_version);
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

    /// Whether the peer lacks more than gossip carries.
    pub(crate) fn is_large(&self) -> bool {
        self.copy.bytes() > MAX_GOSSIPED_LEN
            && self.missing_len(MAX_GOSSIPED_LEN) > MAX_GOSSIPED_LEN
    }

    /// About how many bytes the peer lacks; `usize::MAX` if that is more than `limit`, or more entries
    /// than one step may count.
    pub(crate) fn missing_len(&self, limit: usize) -> usize {
        let mut len = 0;
        let missing = self.copy.store().range(self.peer.start(self.copy).to, u64::MAX);
        let exceeds = missing.enumerate().any(|(counted, (version, key, value))| {
            let is_kept = version <= self.peer.version;
            len += size::KEPT_VERSION + if is_kept { 0 } else { key.len() + value.payload_len() };
            len > limit || counted >= MAX_COUNTED
        });
        if exceeds { usize::MAX } else { len }
    }

    /// Updates what the peer will have after this part.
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
