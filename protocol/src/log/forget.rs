//! Requests to remove a dead member from the whole cluster (rule L9).
//!
//! The node on which `forget` was called stores the request in its own log, so it spreads like any
//! other write. The key is [`KEY_FORGET`] followed by the member's id, and the value is
//! `GENERATION BOOT HEARTBEAT`.

use std::fmt;
use std::time::Duration;

use crate::error::ForgetError;
use crate::id::{Incarnation, NodeId};
use crate::log::own_log::OwnLog;
use crate::log::reserved::KEY_FORGET;
use crate::log::store::map::SortedMap;
use crate::log::store::value::VersionedValue;
use crate::time::Timestamp;

/// Asks all nodes that consider a member dead to remove it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ForgetRequest {
    /// The run of the member to which the request applies.
    pub(crate) incarnation: Incarnation,
    /// The request covers heartbeats up to this one. A later heartbeat shows that the member was
    /// alive after all.
    pub(crate) heartbeat: u64,
}

impl ForgetRequest {
    /// Maximum number of requests in a log.
    pub(crate) const MAX_COUNT: usize = 1_024;

    fn key(node_id: &str) -> String {
        format!("{KEY_FORGET}{node_id}")
    }

    /// Returns the entries of a log that hold requests, including the tombstones of expired ones.
    pub(crate) fn entries(
        log: &SortedMap<VersionedValue>,
    ) -> impl Iterator<Item = &VersionedValue> {
        let entries = log.iter_from(KEY_FORGET);
        let requests = entries.take_while(|(key, _)| key.as_str().starts_with(KEY_FORGET));
        requests.map(|(_, entry)| entry)
    }

    /// Returns the log's request about a member, unless it is absent, expired or malformed.
    fn find(log: &SortedMap<VersionedValue>, node_id: &str) -> Option<ForgetRequest> {
        let text = log.get(&ForgetRequest::key(node_id))?.value()?;
        let mut numbers = text.split(' ').map(|number| number.parse().ok());
        let mut next = || numbers.next().flatten();

        let incarnation = Incarnation { generation_id: next()?, boot: next()? };
        Some(ForgetRequest { incarnation, heartbeat: next()? })
    }
}

/// Formats the request as the value of its key.
impl fmt::Display for ForgetRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Incarnation { generation_id, boot } = self.incarnation;
        write!(f, "{generation_id} {boot} {}", self.heartbeat)
    }
}

impl OwnLog {
    /// Writes a request that expires after `ttl`.
    pub(crate) fn request_to_forget(
        &mut self,
        node_id: &str,
        request: &ForgetRequest,
        ttl: Duration,
        now: Timestamp,
    ) -> Result<(), ForgetError> {
        let limit = ForgetRequest::MAX_COUNT;
        if ForgetRequest::entries(self.state().map()).count() >= limit {
            return Err(ForgetError::TooMany { limit });
        }

        let key = ForgetRequest::key(node_id);
        let value = request.to_string();
        self.check_room([(&*key, value.len())])?;
        self.put(&key, &value, Some(ttl), now);
        Ok(())
    }
}

/// The logs that contain requests, with their owners.
pub(crate) struct ForgetRequests<'a>(Vec<(&'a NodeId, &'a SortedMap<VersionedValue>)>);

impl<'a> ForgetRequests<'a> {
    /// Selects the logs that contain requests, so that lookups can skip all others.
    pub(crate) fn of(
        logs: impl Iterator<Item = (&'a NodeId, &'a SortedMap<VersionedValue>)>,
    ) -> ForgetRequests<'a> {
        ForgetRequests(
            logs.filter(|(_, log)| ForgetRequest::entries(log).next().is_some()).collect(),
        )
    }

    /// Returns a node that has asked to forget this member, if any.
    ///
    /// `heartbeat` is the member's last known one.
    pub(crate) fn requested_by(
        &self,
        node_id: &str,
        incarnation: Incarnation,
        heartbeat: u64,
    ) -> Option<&'a NodeId> {
        // A request covers one incarnation. Otherwise a malicious member could ask in advance to
        // forget all later runs of a node.
        let matches_member = |request: ForgetRequest| {
            incarnation == request.incarnation && heartbeat <= request.heartbeat
        };

        self.0
            .iter()
            .find(|(_, log)| ForgetRequest::find(log, node_id).is_some_and(matches_member))
            .map(|(owner, _)| *owner)
    }
}
