//! Many writes, prepared on a clone of the log while the node goes on gossiping and writing.
//!
//! ```text
//! log    ──●── a ── b ────────────●──►   commit: one swap
//!          │ clone       rebase   ▲
//! draft    └── 1 ── 2 ── 3 ── 4 ──┘      a  b  3  4  1  2
//! ```
//!
//! Peers may already have the writes `a` and `b`, so these keep their versions, and the writes of the
//! draft that had the same versions move to the end. The result is as if the draft came after them.

use super::bulk::Writes;
use super::{Growth, OwnLog};
use crate::error::WriteError;
use crate::log::hidden::is_hidden;
use crate::log::store::SLICE_ENTRIES;
use crate::log::store::entries::NewEntry;
use crate::log::store::key::{Key, sorted_order};
use crate::log::store::value::VersionedValue;
use crate::time::Timestamp;

/// A log that keeps changing could outrun a draft for ever. So after this many attempts, the writes
/// are applied in place, however long that takes.
const MAX_ATTEMPTS: u32 = 8;

/// A commit blocks the node, so it rebases a draft over at most this many new versions. With more,
/// [`Draft::prepare`] does that first.
const MAX_REBASED_IN_COMMIT: u64 = SLICE_ENTRIES as u64 / 4;

/// Writes on their way into the log; see [`Node::commit`](crate::Node::commit). Not part of the API.
#[doc(hidden)]
#[derive(Debug)]
pub struct Draft<'a> {
    writes: Writes<'a>,
    /// An estimate of the work: one unit per write, and one per KiB of keys and values.
    weight: usize,
    /// The written keys, sorted. Empty until the draft is prepared.
    keys: Vec<&'a str>,
    /// A clone of the log at the last attempt to commit, and the time. [`Draft::prepare`] takes it.
    log_at_attempt: Option<(OwnLog, Timestamp)>,
    prepared: Option<Prepared>,
    attempts: u32,
}

#[derive(Debug)]
struct Prepared {
    log: OwnLog,
    /// The version of the node's log on which the draft is based.
    base: u64,
    changed: u64,
}

impl<'a> Draft<'a> {
    /// A draft that is not prepared yet.
    pub fn new(writes: Writes<'a>) -> Draft<'a> {
        let list = writes.list();
        let bytes: usize =
            list.iter().map(|write| write.key.len() + write.value.map_or(0, str::len)).sum();
        let weight = list.len() + bytes / 1_024;
        Draft {
            writes,
            weight,
            keys: Vec::new(),
            log_at_attempt: None,
            prepared: None,
            attempts: 0,
        }
    }

    /// Does the work that the last attempt to commit has left. It takes long, and needs no node.
    ///
    /// # Errors
    ///
    /// If the writes are rejected.
    pub fn prepare(&mut self) -> Result<(), WriteError> {
        let Some((mut log, now)) = self.log_at_attempt.take() else { return Ok(()) };
        if self.rebase(&log).is_some() {
            return Ok(());
        }
        let base = log.version;
        let changed = log.write_all(self.writes, now)?;
        self.prepared = Some(Prepared { log, base, changed });
        let mut list = self.writes.list();
        if let Writes::Prefix(prefix, _) = self.writes {
            // The prefix covers the others.
            list.retain(|write| is_hidden(write.key, prefix));
        }
        let order = sorted_order(&list, |write| write.key.as_bytes());
        self.keys = order.into_iter().filter_map(|at| Some(list.get(at)?.key)).collect();
        Ok(())
    }

    /// Whether the draft determines the final state of this key.
    fn covers(&self, key: &str) -> bool {
        match self.writes {
            Writes::Prefix(prefix, _) if !is_hidden(key, prefix) => key.starts_with(prefix),
            _ => self.keys.binary_search(&key).is_ok(),
        }
    }

    fn is_small(&self, log: &OwnLog) -> bool {
        let Some(room) = SLICE_ENTRIES.checked_sub(self.weight) else { return false };
        let Writes::Prefix(prefix, _) = self.writes else { return true };
        let last = log.entries().by_key().iter_from(prefix).nth(room);
        last.is_none_or(|(key, _)| !key.as_str().starts_with(prefix))
    }

    /// Adds what the node's `current` log has written since the draft's base. `None` if the draft
    /// has to be prepared from scratch.
    fn rebase(&mut self, current: &OwnLog) -> Option<()> {
        let Prepared { mut log, base, changed } = self.prepared.take()?;
        // After a restart or a move of the watermark, keys may have disappeared without a
        // tombstone.
        if current.restarts != log.restarts || current.watermark > base {
            return None;
        }
        log.copy.entries.purge(current.watermark);
        let (ours, theirs) = (log.entries(), current.entries());
        let displaced =
            ours.keys(base, current.version).filter_map(|(version, _)| ours.copy_at(version));
        let (mut moved, mut new): (Vec<NewEntry>, _) = (displaced.collect(), Vec::new());
        let displaced: Vec<Key> = moved.iter().map(|entry| entry.key.clone()).collect();
        for (version, key) in theirs.keys(base, u64::MAX) {
            match ours.get(key.as_str()).map(VersionedValue::version) {
                _ if !self.covers(key.as_str()) => new.extend(theirs.copy_at(version)),
                Some(version) if version > base => {}
                // The draft left this key as it was, but the log has changed it since. So the draft
                // has to restore it.
                Some(version) => moved.extend(ours.copy_at(version)),
                None => {
                    let tombstone = VersionedValue::new(None, version, Timestamp::MAX);
                    moved.push(NewEntry::new(key.clone(), tombstone, None));
                }
            }
        }
        displaced.iter().for_each(|key| log.copy.entries.remove(key));
        log.version = log.version.max(current.version);
        for mut displaced_entry in moved {
            log.version += 1;
            displaced_entry.entry.set_version(log.version);
            new.push(displaced_entry);
        }
        log.copy.entries.merge(new, |_, _| {});
        current.check_growth(Growth::between(current.entries(), log.entries())).ok()?;
        self.prepared = Some(Prepared { log, base: current.version, changed });
        Some(())
    }
}

impl OwnLog {
    /// Applies a draft if that is quick, and returns the number of changes. Otherwise it has to be
    /// [prepared](Draft::prepare).
    pub(crate) fn commit(
        &mut self,
        draft: &mut Draft<'_>,
        now: Timestamp,
    ) -> Result<Option<u64>, WriteError> {
        draft.attempts += 1;
        let is_last = draft.attempts >= MAX_ATTEMPTS;
        let is_close_behind = |prepared: &Prepared| {
            self.version.saturating_sub(prepared.base) <= MAX_REBASED_IN_COMMIT
        };
        if (is_last || draft.prepared.as_ref().is_some_and(is_close_behind))
            && draft.rebase(self).is_some()
            && let Some(Prepared { log, base, changed }) = draft.prepared.take()
        {
            (self.version, self.copy.entries) = (log.version, log.copy.entries);
            let newest = self.entries().newest_tombstone();
            self.deletions.extend((newest > base).then_some((newest, now)));
            return Ok(Some(changed));
        }
        if is_last || draft.is_small(self) {
            return self.write_all(draft.writes, now).map(Some);
        }
        let clone = OwnLog { copy: self.copy.clone(), deletions: Default::default(), ..*self };
        draft.log_at_attempt = Some((clone, now));
        Ok(None)
    }
}
