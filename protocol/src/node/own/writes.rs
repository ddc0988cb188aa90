//! Writes to this node's own keys.

use std::time::Duration;

use crate::certificate::CertificateInfo;
use crate::error::WriteError;
use crate::log::{Batch, Draft, KEY_CERTIFICATE, OwnLog, VersionedValue, Writes};
use crate::node::Node;
use crate::node::timers::Timer;
use crate::time::Timestamp;

impl Node {
    /// Sets a key of this node. Returns the version of the write, or `None` if nothing changed.
    pub fn set(
        &mut self,
        key: &str,
        value: &str,
        now: Timestamp,
    ) -> Result<Option<u64>, WriteError> {
        self.write(now, |own, now| own.set(key, value, None, now))
    }

    /// Sets a key that expires on all nodes after `ttl`, even if this node crashes. Setting it
    /// again renews it with a new version, even if the value is the same.
    pub fn set_with_ttl(
        &mut self,
        key: &str,
        value: &str,
        ttl: Duration,
        now: Timestamp,
    ) -> Result<Option<u64>, WriteError> {
        self.write(now, |own, now| own.set(key, value, Some(ttl), now))
    }

    /// Deletes a key of this node. Returns the version of the deletion, or `None` if the key was
    /// not set.
    pub fn delete(&mut self, key: &str, now: Timestamp) -> Result<Option<u64>, WriteError> {
        self.write(now, |own, now| own.delete(key, now))
    }

    /// Sets or replaces the time to live of an existing key.
    pub fn delete_after_ttl(
        &mut self,
        key: &str,
        ttl: Duration,
        now: Timestamp,
    ) -> Result<Option<u64>, WriteError> {
        self.write(now, |own, now| own.delete_after_ttl(key, ttl, now))
    }

    /// Sets several keys of this node, or none if one is rejected. If a key occurs twice, the last
    /// entry counts. Returns the number of changes, in which a repeated or an expired key may count
    /// more than once.
    pub fn set_many(
        &mut self,
        entries: &[(String, String)],
        now: Timestamp,
    ) -> Result<u64, WriteError> {
        self.write(now, |own, now| own.write_all(Writes::Many(entries), now))
    }

    /// Applies all writes of a batch, or none if one is rejected. Returns the number of keys that
    /// changed.
    pub fn apply_batch(&mut self, batch: &Batch, now: Timestamp) -> Result<u64, WriteError> {
        self.write(now, |own, now| own.write_all(Writes::Batch(batch), now))
    }

    /// Replaces all keys that start with `prefix` with these. Other keys with the prefix are
    /// deleted, and unchanged ones keep their version. Nothing changes if an entry is rejected.
    /// Returns the number of changes.
    pub fn replace_prefix(
        &mut self,
        prefix: &str,
        entries: &[(String, String)],
        now: Timestamp,
    ) -> Result<u64, WriteError> {
        self.write(now, |own, now| own.write_all(Writes::Prefix(prefix, entries), now))
    }

    /// Applies a draft if that is quick, and returns the number of changes. After `None`, call
    /// [`Draft::prepare`] while the node runs on, and try again. Not part of the API.
    #[doc(hidden)]
    pub fn commit(
        &mut self,
        draft: &mut Draft<'_>,
        now: Timestamp,
    ) -> Result<Option<u64>, WriteError> {
        self.write(now, |own, now| own.commit(draft, now))
    }

    /// Announces when this node's certificate expires and which CAs it trusts, after its
    /// credentials were replaced. The initial ones go into
    /// [`Config::certificate`](crate::Config::certificate).
    pub fn set_certificate(&mut self, certificate: CertificateInfo, now: Timestamp) {
        let text = certificate.encode();
        self.config.certificate = Some(certificate);
        // Reserved keys are never rejected.
        let _: Result<_, WriteError> =
            self.write(now, |own, now| Ok(own.set_reserved(KEY_CERTIFICATE, &text, now)));
    }

    /// The entry of one of this node's keys; `None` if it is not set or has expired.
    pub fn get(&self, key: &str) -> Option<&VersionedValue> {
        self.own.log.state().get(key).filter(|entry| entry.is_readable())
    }

    pub(in crate::node) fn write<T, E: From<WriteError>>(
        &mut self,
        now: Timestamp,
        write: impl FnOnce(&mut OwnLog, Timestamp) -> Result<T, E>,
    ) -> Result<T, E> {
        // A write does not show that the driver is running, so pauses are not detected here.
        self.now = self.now.max(now);
        if self.leaving.is_some() {
            return Err(WriteError::Left.into());
        }
        let before = self.own.log.version();
        let result = write(&mut self.own.log, self.now)?;
        if self.own.log.version() != before {
            self.out.dirty.insert(self.config.node_id.clone());
            self.update_own_timer();
            self.push_own(before);
        }
        Ok(result)
    }

    pub(in crate::node) fn update_own_timer(&mut self) {
        let due = self.own.log.next_deadline(self.config.marked_for_deletion_grace_period);
        self.timers.set(Timer::Own, due);
    }

    /// Deletes expired keys of this node, and moves the watermark.
    pub(in crate::node) fn update_own_log(&mut self) {
        let grace = self.config.marked_for_deletion_grace_period;
        let before = self.own.log.version();
        let expired = self.own.log.expire(self.now);
        let collected = self.own.log.collect_garbage(self.now, grace);
        // Readers get no state in which only some of the expired keys are gone.
        if (expired || collected) && !self.own.log.state().store().has_due(self.now) {
            self.out.dirty.insert(self.config.node_id.clone());
        }
        self.push_own(before);
        self.update_own_timer();
    }
}
