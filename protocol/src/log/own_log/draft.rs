//! Large atomic writes that do not block the node.
//!
//! A *draft* applies its writes to a clone of the node's own log, while the node continues to
//! gossip and write. The caller alternates between two calls until the first one succeeds:
//!
//! - [`OwnLog::commit`] needs exclusive access to the node, and is quick. It either applies the
//!   draft, or gives it a fresh clone of the log.
//! - [`Draft::prepare`] does the expensive work on that clone, without access to the node.
//!
//! If the log has changed in the meantime, the draft is *rebased* onto it:
//!
//! ```text
//! log    ──●── a ── b ────────────●──►   commit: one swap
//!          │ clone       rebase   ▲
//! draft    └── 1 ── 2 ── 3 ── 4 ──┘      a  b  3  4  1  2
//! ```
//!
//! Every write takes the next version of the log, so `1` and `2` were given the same versions as
//! `a` and `b`. Peers may already have `a` and `b`, so these keep their versions, and `1` and `2`
//! are *displaced* to the end. The result is as if the draft had been written last.

use super::OwnLog;
use super::bulk::Writes;
use super::room::Growth;
use crate::error::WriteError;
use crate::log::hidden::is_hidden;
use crate::log::store::SLICE_ENTRIES;
use crate::log::store::entries::{Entries, NewEntry};
use crate::log::store::key::{Key, sorted_order};
use crate::log::store::value::VersionedValue;
use crate::time::Timestamp;

/// The number of attempts after which a commit finishes the work itself, however long that takes.
/// Otherwise a log that keeps changing could starve a draft.
const MAX_ATTEMPTS: u32 = 8;

/// The maximum number of new versions over which a commit rebases a draft, since that blocks the
/// node. Larger rebases are left to [`Draft::prepare`].
const MAX_REBASED_IN_COMMIT: u64 = SLICE_ENTRIES as u64 / 4;

/// Writes on their way into the log; see [`Draft::commit`].
#[derive(Debug)]
pub struct Draft<'a> {
    writes: Writes<'a>,
    /// An estimate of the work: one unit per write, and one per KiB of keys and values.
    weight: usize,
    /// The written keys, sorted, except those that a replaced prefix [covers](Draft::covers). Empty
    /// until the draft is prepared.
    keys: Vec<&'a str>,
    /// A clone of the log at the last attempt to commit, and the time. [`Draft::prepare`] takes it.
    log_at_attempt: Option<(OwnLog, Timestamp)>,
    prepared: Option<Prepared>,
    /// The number of calls to [`OwnLog::commit`] so far.
    attempts: u32,
}

/// The result of applying a draft to a clone of the log.
#[derive(Debug)]
struct Prepared {
    log: OwnLog,
    /// The version of the node's log on which `log` is based. All later entries are the draft's.
    base: u64,
    /// The number of changes, which the commit returns.
    changed: u64,
}

/// The edits that rebase a draft's log onto the node's current log.
struct RebasePlan {
    /// Keys of the draft's entries whose versions the node has used for other changes.
    displaced_keys: Vec<Key>,
    /// The node's new entries for keys that the draft does not cover. They keep their versions.
    adopted: Vec<NewEntry>,
    /// The draft's entries that need new versions, after all existing ones.
    renumbered: Vec<NewEntry>,
}

impl<'a> Draft<'a> {
    /// Creates a draft that is not prepared yet.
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

    /// Does the expensive work that the last attempt to commit has left, without blocking the node.
    ///
    /// # Errors
    ///
    /// Fails if a write is invalid, or the resulting state would exceed the limits.
    pub fn prepare(&mut self) -> Result<(), WriteError> {
        let Some((mut log, now)) = self.log_at_attempt.take() else { return Ok(()) };

        self.prepared = self.take_rebased(&log);
        if self.prepared.is_some() {
            return Ok(());
        }

        let base = log.version;
        let changed = log.write_all(self.writes, now)?;
        self.prepared = Some(Prepared { log, base, changed });

        let mut list = self.writes.list();
        if let Writes::Prefix(prefix, _) = self.writes {
            // Only hidden keys need to be listed, because the prefix covers all others.
            list.retain(|write| is_hidden(write.key, prefix));
        }
        let order = sorted_order(&list, |write| write.key.as_bytes());
        self.keys = order.into_iter().filter_map(|at| Some(list.get(at)?.key)).collect();
        Ok(())
    }

    /// Returns whether the draft determines the final state of this key.
    ///
    /// Replacing a prefix affects all keys under it, except for internal ([hidden](is_hidden))
    /// ones.
    fn covers(&self, key: &str) -> bool {
        match self.writes {
            Writes::Prefix(prefix, _) if !is_hidden(key, prefix) => key.starts_with(prefix),
            _ => self.keys.binary_search(&key).is_ok(),
        }
    }

    /// Returns whether the writes are cheap enough to apply directly, while the node is blocked.
    fn is_small(&self, log: &OwnLog) -> bool {
        let Some(room) = SLICE_ENTRIES.checked_sub(self.weight) else { return false };
        let Writes::Prefix(prefix, _) = self.writes else { return true };

        // Every existing key under the prefix adds to the work, because it may have to be deleted.
        let first_excess = log.entries().by_key().iter_from(prefix).nth(room);
        first_excess.is_none_or(|(key, _)| !key.as_str().starts_with(prefix))
    }

    /// Takes the prepared log, and adds what the node's `current` log has written since its base.
    ///
    /// Returns `None` if the draft has to be prepared from scratch.
    fn take_rebased(&mut self, current: &OwnLog) -> Option<Prepared> {
        let Prepared { mut log, base, changed } = self.prepared.take()?;

        // After a restart, or a garbage collection beyond the base, keys may have disappeared
        // without a tombstone.
        if current.restarts != log.restarts || current.watermark > base {
            return None;
        }
        log.copy.entries.purge(current.watermark);

        let plan = self.plan_rebase(log.entries(), base, current);
        for key in &plan.displaced_keys {
            log.copy.entries.remove(key);
        }

        let mut new = plan.adopted;
        log.version = log.version.max(current.version);
        for mut renumbered in plan.renumbered {
            log.version += 1;
            renumbered.entry.set_version(log.version);
            new.push(renumbered);
        }
        log.copy.entries.merge(new, |_, _| {});

        // The combined writes may exceed the limits. Preparing from scratch then reports the error.
        current.check_growth(Growth::between(current.entries(), log.entries())).ok()?;
        Some(Prepared { log, base: current.version, changed })
    }

    /// Compares the `drafted` entries with the changes that `current` has made since version
    /// `base`.
    fn plan_rebase(&self, drafted: &Entries, base: u64, current: &OwnLog) -> RebasePlan {
        let mut renumbered: Vec<NewEntry> = drafted
            .keys(base, current.version)
            .filter_map(|(version, _)| drafted.copy_at(version))
            .collect();
        let displaced_keys = renumbered.iter().map(|entry| entry.key.clone()).collect();

        let mut adopted = Vec::new();
        for (version, key) in current.entries().keys(base, u64::MAX) {
            if !self.covers(key.as_str()) {
                adopted.extend(current.entries().copy_at(version));
                continue;
            }

            // The draft counts as the later write, so it must override the node's change.
            match drafted.get(key.as_str()).map(VersionedValue::version) {
                // The draft has its own entry, which will end up with a higher version.
                Some(drafted_version) if drafted_version > base => {}
                // The draft found the key as it wanted it, and must now restore it.
                Some(drafted_version) => renumbered.extend(drafted.copy_at(drafted_version)),
                // The draft found the key absent, and must now delete it.
                None => {
                    let tombstone = VersionedValue::new(None, version, Timestamp::MAX);
                    renumbered.push(NewEntry::new(key.clone(), tombstone, None));
                }
            }
        }

        RebasePlan { displaced_keys, adopted, renumbered }
    }
}

impl OwnLog {
    /// Applies a draft if that is quick, and returns the number of changes.
    ///
    /// Returns `None` if the caller has to [prepare](Draft::prepare) the draft, and try again.
    pub(crate) fn commit(
        &mut self,
        draft: &mut Draft<'_>,
        now: Timestamp,
    ) -> Result<Option<u64>, WriteError> {
        draft.attempts += 1;
        let is_last_attempt = draft.attempts >= MAX_ATTEMPTS;
        let is_cheap_to_rebase = draft.prepared.as_ref().is_some_and(|prepared| {
            self.version.saturating_sub(prepared.base) <= MAX_REBASED_IN_COMMIT
        });

        if is_last_attempt || is_cheap_to_rebase {
            let rebased = draft.take_rebased(self);
            if let Some(Prepared { log, base, changed }) = rebased {
                debug_assert_eq!(base, self.version);
                self.swap_in(log, now);
                return Ok(Some(changed));
            }
        }

        if is_last_attempt || draft.is_small(self) {
            return self.write_all(draft.writes, now).map(Some);
        }

        draft.log_at_attempt = Some((self.fork(), now));
        Ok(None)
    }

    /// Returns a clone on which to prepare changes for [`OwnLog::swap_in`].
    pub(super) fn fork(&self) -> OwnLog {
        // Only the clone's entries and version come back, so it needs no queue of deletions.
        OwnLog {
            copy: self.copy.clone(),
            deletions: Default::default(),
            large_expiry: None,
            ..*self
        }
    }

    /// Replaces the entries with those of a fork that is based on the current version.
    pub(super) fn swap_in(&mut self, log: OwnLog, now: Timestamp) {
        let base = self.version;
        self.version = log.version;
        self.copy.entries = log.copy.entries;

        // Queue the fork's tombstones for garbage collection.
        let newest_tombstone = self.entries().newest_tombstone();
        if newest_tombstone > base {
            self.deletions.push_back((newest_tombstone, now));
        }
    }
}
