//! Requests to forget a dead node (rule L9). The node on which `forget` was called stores the
//! request in its own log, so it spreads like any other write.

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

    /// The requests in a log, including tombstones of earlier ones.
    pub(crate) fn entries(
        log: &SortedMap<VersionedValue>,
    ) -> impl Iterator<Item = &VersionedValue> {
        let entries = log.iter_from(KEY_FORGET);
        let requests = entries.take_while(|(key, _)| key.as_str().starts_with(KEY_FORGET));
        requests.map(|(_, entry)| entry)
    }

    fn find(log: &SortedMap<VersionedValue>, node_id: &str) -> Option<ForgetRequest> {
        let text = log.get(&ForgetRequest::key(node_id))?.value()?;
        let mut numbers = text.split(' ').map(|number| number.parse().ok());
        let mut next = || numbers.next().flatten();
        let incarnation = Incarnation { generation_id: next()?, boot: next()? };
        Some(ForgetRequest { incarnation, heartbeat: next()? })
    }
}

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
        let (key, value) = (ForgetRequest::key(node_id), request.to_string());
        self.check_room([(&*key, value.len())])?;
        self.put(&key, &value, Some(ttl), now);
        Ok(())
    }
}

/// The logs that contain requests, with their owners.
pub(crate) struct ForgetRequests<'a>(Vec<(&'a NodeId, &'a SortedMap<VersionedValue>)>);

impl<'a> ForgetRequests<'a> {
    pub(crate) fn of(
        logs: impl Iterator<Item = (&'a NodeId, &'a SortedMap<VersionedValue>)>,
    ) -> ForgetRequests<'a> {
        ForgetRequests(
            logs.filter(|(_, log)| ForgetRequest::entries(log).next().is_some()).collect(),
        )
    }

    /// The node whose log asks to forget this member, if any. `heartbeat` is the member's last
    /// known one.
    pub(crate) fn requested_by(
        &self,
        node_id: &str,
        incarnation: Incarnation,
        heartbeat: u64,
    ) -> Option<&'a NodeId> {
        // A request covers one incarnation. Otherwise a liar could ask in advance to forget all
        // later runs of a node.
        let matches_member = |request: ForgetRequest| {
            incarnation == request.incarnation && heartbeat <= request.heartbeat
        };
        let mut logs = self.0.iter();
        let request =
            logs.find(|(_, log)| ForgetRequest::find(log, node_id).is_some_and(matches_member));
        request.map(|(owner, _)| *owner)
    }
}
