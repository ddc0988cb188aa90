//! Many writes, prepared on a clone of the log while the node goes on gossiping and writing.
//!
//! ```text
//! log    ──●── a ── b ────────────●──►   commit: one swap
//!          │ clone       catch up ▲
//! draft    └── 1 ── 2 ── 3 ── 4 ──┘      a  b  3  4  1  2
//! ```
//!
//! Peers may already have the writes `a` and `b`, so these keep their versions, and the writes of the
//! draft that had the same versions move to the end. The result is as if the draft came after them.

use super::bulk::Writes;
use super::{Growth, OwnLog};
use crate::error::WriteError;
use crate::log::reserved::RESERVED_PREFIX;
use crate::log::store::SLICE;
use crate::log::store::entries::NewEntry;
use crate::log::store::key::{Key, sorted_order};
use crate::log::store::value::VersionedValue;
use crate::time::Timestamp;

/// After so many attempts the writes are applied in place, however long that takes.
const MAX_ATTEMPTS: u32 = 8;

/// Writes on their way into the log; see [`Node::commit`](crate::Node::commit). Not part of the API.
#[doc(hidden)]
#[derive(Debug)]
pub struct Draft<'a> {
    writes: Writes<'a>,
    /// The work for the listed writes: one for each, and for each kilobyte.
    weight: usize,
    /// Their keys, sorted, once the draft is prepared.
    keys: Vec<&'a str>,
    /// The log at the last attempt to commit, until the draft has caught up with it.
    seen: Option<(OwnLog, Timestamp)>,
    prepared: Option<Prepared>,
    attempts: u32,
}

#[derive(Debug)]
struct Prepared {
    log: OwnLog,
    /// Up to this version, it has the writes of the real log.
    base: u64,
    changed: u64,
}

impl<'a> Draft<'a> {
    /// A draft that is not prepared yet.
    pub fn new(writes: Writes<'a>) -> Draft<'a> {
        let list = writes.list();
        let bytes: usize = list.iter().map(|it| it.key.len() + it.value.map_or(0, str::len)).sum();
        let weight = list.len() + bytes / 1_024;
        Draft { writes, weight, keys: Vec::new(), seen: None, prepared: None, attempts: 0 }
    }

    /// Does the work that the last attempt to commit has left. It takes long, and needs no node.
    ///
    /// # Errors
    ///
    /// If the writes are rejected.
    pub fn prepare(&mut self) -> Result<(), WriteError> {
        let Some((mut log, now)) = self.seen.take() else { return Ok(()) };
        if self.catch_up(&log).is_some() {
            return Ok(());
        }
        let base = log.version;
        let changed = log.write_all(self.writes, now)?;
        self.prepared = Some(Prepared { log, base, changed });
        if !matches!(self.writes, Writes::Prefix(..)) {
            let list = self.writes.list();
            let order = sorted_order(&list, |write| write.key.as_bytes());
            self.keys = order.into_iter().filter_map(|at| Some(list.get(at)?.key)).collect();
        }
        Ok(())
    }

    /// Whether the writes decide what this key has.
    fn covers(&self, key: &str) -> bool {
        match self.writes {
            Writes::Prefix(prefix, _) => {
                key.starts_with(prefix) && !key.starts_with(RESERVED_PREFIX)
            }
            _ => self.keys.binary_search(&key).is_ok(),
        }
    }

    fn is_small(&self, log: &OwnLog) -> bool {
        let Some(room) = SLICE.checked_sub(self.weight) else { return false };
        let Writes::Prefix(prefix, _) = self.writes else { return true };
        let last = log.entries().by_key().iter_from(prefix).nth(room);
        last.is_none_or(|(key, _)| !key.as_str().starts_with(prefix))
    }

    /// Adds what the real log has written since. `None` if the draft has to be prepared again.
    fn catch_up(&mut self, real: &OwnLog) -> Option<()> {
        let Prepared { mut log, base, changed } = self.prepared.take()?;
        // Otherwise keys may have disappeared without a tombstone.
        if real.restarts != log.restarts || real.watermark > base {
            return None;
        }
        log.copy.entries.purge(real.watermark);
        let (ours, theirs) = (log.entries(), real.entries());
        let displaced =
            ours.keys(base, real.version).filter_map(|(version, _)| ours.copy_at(version));
        let (mut moved, mut new): (Vec<NewEntry>, _) = (displaced.collect(), Vec::new());
        let displaced: Vec<Key> = moved.iter().map(|it| it.key.clone()).collect();
        for (version, key) in theirs.keys(base, u64::MAX) {
            match ours.get(key.as_str()).map(VersionedValue::version) {
                _ if !self.covers(key.as_str()) => new.extend(theirs.copy_at(version)),
                Some(version) if version > base => {}
                // The draft had nothing to change here, but now it has.
                Some(version) => moved.extend(ours.copy_at(version)),
                None => {
                    let tombstone = VersionedValue::new(None, version, Timestamp::MAX);
                    moved.push(NewEntry::new(key.clone(), tombstone, None));
                }
            }
        }
        displaced.iter().for_each(|key| log.copy.entries.remove(key));
        log.version = log.version.max(real.version);
        for mut it in moved {
            log.version += 1;
            it.entry.set_version(log.version);
            new.push(it);
        }
        log.copy.entries.merge(new, |_, _| {});
        real.check_growth(Growth::between(real.entries(), log.entries())).ok()?;
        self.prepared = Some(Prepared { log, base: real.version, changed });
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
        let is_near = |it: &Prepared| self.version.saturating_sub(it.base) <= SLICE as u64 / 4;
        if (is_last || draft.prepared.as_ref().is_some_and(is_near))
            && draft.catch_up(self).is_some()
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
        draft.seen = Some((clone, now));
        Ok(None)
    }
}
