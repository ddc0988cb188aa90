//! Reads and writes this node's own key-value pairs.

use std::time::Duration;

use crate::certificate::CertificateInfo;
use crate::error::WriteError;
use crate::log::{Batch, Draft, KEY_CERTIFICATE, OwnLog, VersionedValue, Writes};
use crate::node::timers::Timer;
use crate::node::{Inspector, Node};
use crate::time::Timestamp;

impl Inspector<'_> {
    /// Checks a write against the limits that do not depend on the state.
    pub fn check_entry(self, key: &str, value: &str) -> Result<(), WriteError> {
        self.node.own.log.check_set(key, value, None)
    }
}

impl Node {
    /// Sets one of this node's keys, and removes any time to live that it had.
    ///
    /// Returns the version of the write, or `None` if nothing changed. Like all writes, it is
    /// visible to [`Node::get`] immediately, and in the snapshot after the next [`Node::publish`]
    /// or [`Node::publish_own`]. It reaches peers as you continue to drive the node.
    ///
    /// # Errors
    ///
    /// The state is unchanged after any of these errors:
    ///
    /// - [`WriteError::EmptyKey`] or [`WriteError::ReservedKey`] if the key is invalid.
    /// - [`WriteError::KeyTooLong`] or [`WriteError::ValueTooLong`] if the entry is too large.
    /// - [`WriteError::TooManyKeys`] or [`WriteError::StateTooLarge`] if the state is full.
    /// - [`WriteError::Left`] after [`Node::leave`].
    pub fn set(
        &mut self,
        key: &str,
        value: &str,
        now: Timestamp,
    ) -> Result<Option<u64>, WriteError> {
        self.write(now, |own, now| own.set(key, value, None, now))
    }

    /// Sets a key that expires on all nodes after `ttl`, even if this node crashes.
    ///
    /// Returns the version of the write, like [`Node::set`]. Setting the key again renews it with a
    /// new version, even if the value is the same.
    ///
    /// Other nodes count the remaining time from a message's arrival, so time in transit extends
    /// it. After a network stall, a key can first appear there after it has expired on this node.
    ///
    /// # Errors
    ///
    /// Returns [`WriteError::ZeroTtl`] if `ttl` is zero, or any error of [`Node::set`].
    pub fn set_with_ttl(
        &mut self,
        key: &str,
        value: &str,
        ttl: Duration,
        now: Timestamp,
    ) -> Result<Option<u64>, WriteError> {
        self.write(now, |own, now| own.set(key, value, Some(ttl), now))
    }

    /// Deletes one of this node's keys.
    ///
    /// Returns the version of the deletion, or `None` if the key was not set.
    ///
    /// # Errors
    ///
    /// Returns [`WriteError::ReservedKey`] if the key starts with a NUL character, and
    /// [`WriteError::Left`] after [`Node::leave`].
    pub fn delete(&mut self, key: &str, now: Timestamp) -> Result<Option<u64>, WriteError> {
        self.write(now, |own, now| own.delete(key, now))
    }

    /// Sets or replaces the time to live of an existing key, and keeps its value.
    ///
    /// Returns the version of the write, like [`Node::set`].
    ///
    /// # Errors
    ///
    /// Returns [`WriteError::NoSuchKey`] if the key is not set or has expired,
    /// [`WriteError::ZeroTtl`] if `ttl` is zero, or any error of [`Node::delete`].
    pub fn delete_after_ttl(
        &mut self,
        key: &str,
        ttl: Duration,
        now: Timestamp,
    ) -> Result<Option<u64>, WriteError> {
        self.write(now, |own, now| own.delete_after_ttl(key, ttl, now))
    }

    /// Sets several keys atomically. If a key occurs twice, its last value wins.
    ///
    /// Returns the number of changes, in which a repeated or expired key may count more than once.
    ///
    /// # Errors
    ///
    /// Fails like [`Node::set`] if any entry is rejected, and then changes nothing.
    pub fn set_many(
        &mut self,
        entries: &[(String, String)],
        now: Timestamp,
    ) -> Result<u64, WriteError> {
        self.write(now, |own, now| own.write_all(Writes::Many(entries), now))
    }

    /// Applies a batch of writes atomically, and returns the number of keys that changed.
    ///
    /// # Errors
    ///
    /// Fails like the corresponding single write if any is rejected, and then changes nothing.
    pub fn apply_batch(&mut self, batch: &Batch, now: Timestamp) -> Result<u64, WriteError> {
        self.write(now, |own, now| own.write_all(Writes::Batch(batch), now))
    }

    /// Atomically replaces all keys that start with `prefix`, and returns the number of changes.
    ///
    /// Keys with the prefix that are not in `entries` are deleted. Unchanged keys keep their
    /// version.
    ///
    /// # Errors
    ///
    /// Returns [`WriteError::OutsidePrefix`] if a key does not start with `prefix`, or any error of
    /// [`Node::set`]. Nothing changes in either case.
    pub fn replace_prefix(
        &mut self,
        prefix: &str,
        entries: &[(String, String)],
        now: Timestamp,
    ) -> Result<u64, WriteError> {
        self.write(now, |own, now| own.write_all(Writes::Prefix(prefix, entries), now))
    }

    /// Announces when this node's certificate expires, and which CAs it trusts.
    ///
    /// Call this after reloading credentials; the initial values belong in
    /// [`Config::certificate`](crate::Config::certificate). It only informs other nodes. To change
    /// what this node signs with and trusts, use [`Node::set_notary`].
    pub fn set_certificate(&mut self, certificate: CertificateInfo, now: Timestamp) {
        let text = certificate.encode();
        self.config.certificate = Some(certificate);

        // This only fails if the node is leaving, because no limit applies to this key.
        let _: Result<_, WriteError> =
            self.write(now, |own, now| Ok(own.set_reserved(KEY_CERTIFICATE, &text, now)));
    }

    /// Returns the entry for one of this node's keys, or `None` if it is not set or has expired.
    ///
    /// Unlike [`Node::snapshot`], this includes writes that have not been published yet.
    pub fn get(&self, key: &str) -> Option<&VersionedValue> {
        self.own.log.state().get(key).filter(|entry| entry.is_readable())
    }

    /// Applies `write` to this node's log, and schedules any change to be published and pushed.
    pub(in crate::node) fn write<T, E: From<WriteError>>(
        &mut self,
        now: Timestamp,
        write: impl FnOnce(&mut OwnLog, Timestamp) -> Result<T, E>,
    ) -> Result<T, E> {
        // A write does not show that the driver is running, so pauses are not detected here.
        self.now = self.now.max(now);
        if self.has_announced_leave() {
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

    /// Sets the timer for the next [`Node::update_own_log`].
    pub(in crate::node) fn update_own_timer(&mut self) {
        let due = self.own.log.next_deadline(self.config.marked_for_deletion_grace_period);
        self.timers.set(Timer::Own, due);
    }

    /// Deletes this node's expired keys, and garbage-collects its tombstones (rules E1 and G1).
    pub(in crate::node) fn update_own_log(&mut self) {
        let grace = self.config.marked_for_deletion_grace_period;
        let before = self.own.log.version();
        let expired = self.own.log.expire(self.now);
        let collected = self.own.log.collect_garbage(self.now, grace);

        // Keys expire in slices, and the state is only published after the last one.
        if (expired || collected) && !self.own.log.state().store().has_due(self.now) {
            self.out.dirty.insert(self.config.node_id.clone());
        }
        self.push_own(before);
        self.update_own_timer();
    }
}

impl Draft<'_> {
    /// Applies the writes if that is quick, and returns the number of changes.
    ///
    /// After `None`, call [`Draft::prepare`] while the node runs on, and try again.
    pub fn commit(&mut self, node: &mut Node, now: Timestamp) -> Result<Option<u64>, WriteError> {
        node.write(now, |own, now| own.commit(self, now))
    }
}
