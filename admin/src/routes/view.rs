//! A node, and the part of its state that clients may see.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

pub(crate) use chitchat::__internal::Span as Brief;
use chitchat::__internal::{silent_seeds, stored_seeds};
use chitchat::{ChitchatHandle, NodeHealth, NodeState, NodeStatus};
use serde::Serialize;
use tokio::sync::{Notify, watch};
use tokio::time::timeout;

use crate::access::Access;
use crate::api::{self, Status};
use crate::error_response::{ErrorResponse, NOT_CAUGHT_UP};
use crate::health::{Checkup, listed};
use crate::routes::absence::Absence;
use crate::routes::json_parts::{self, Parts};
use crate::routes::monitor::Records;
use crate::routes::query::KeyFilter;

/// How many gossip intervals a read waits for the node to catch up. A new cluster needs up to ten.
const CATCH_UP_INTERVALS: u32 = 12;
/// Bounds of that wait. Clients often time out after 30 seconds.
const MIN_CATCH_UP_WAIT: Duration = Duration::from_secs(5);
const MAX_CATCH_UP_WAIT: Duration = Duration::from_secs(20);
/// Maximum length of the names in a certificate, in bytes. A response holds a copy of them.
const MAX_CERTIFICATE_LEN: usize = 4 << 10;

/// State shared by all read-only routes.
#[derive(Debug)]
pub(crate) struct View {
    pub(crate) node: ChitchatHandle,
    pub(crate) access: Arc<Access>,
    pub(crate) checkup: Arc<Checkup>,
    pub(crate) records: watch::Sender<Records>,
    /// Notified when a client begins to read the records.
    pub(crate) monitored: Arc<Notify>,
}

impl View {
    /// Waits briefly until the node has caught up, and fails otherwise. Call it before a response
    /// from which a client would conclude that a member or key does not exist.
    pub(crate) async fn require_caught_up(&self, remedy: &str) -> Result<(), ErrorResponse> {
        let limit = self.node.gossip_interval().saturating_mul(CATCH_UP_INTERVALS);
        let limit = limit.clamp(MIN_CATCH_UP_WAIT, MAX_CATCH_UP_WAIT);

        if let Ok(outcome) = timeout(limit, self.checkup.caught_up()).await {
            return Ok(outcome?);
        }

        let awaited = self.describe_awaited()?;
        Err(ErrorResponse::unavailable(format!("{NOT_CAUGHT_UP}{awaited}; {remedy}")))
    }

    /// Which addresses the node is waiting for, and how to end that. Empty if there are none.
    fn describe_awaited(&self) -> Result<String, ErrorResponse> {
        let only_stored = stored_seeds(&self.node);
        let (stored, configured): (Vec<_>, Vec<_>) =
            silent_seeds(&self.node).into_iter().partition(|seed| only_stored.contains(seed));

        let has_found_peer = !self.node.health()?.is_empty();
        let (noun, addrs, remedy) = if configured.is_empty() && !has_found_peer {
            ("stored peer", stored, "run `chitchat forget` with its address")
        } else {
            ("seed", configured, "remove it from `seeds`")
        };

        let subject = match &addrs[..] {
            [] => return Ok(String::new()),
            [addr] => format!("the {noun} {addr} has"),
            addrs => format!("the {noun}s {} have", listed(addrs)),
        };
        Ok(format!(", and {subject} not responded; if a {noun} is gone for good, {remedy}"))
    }

    /// Fails while the node misses its stored peers. It counts as caught up after a minute, but may
    /// only be cut off.
    pub(crate) fn require_rejoined(&self) -> Result<(), ErrorResponse> {
        if self.checkup.misses_stored_peers() {
            return Err(ErrorResponse::unavailable(
                "this node has not rejoined its stored peers; try again later, or see /v1/condition",
            ));
        }
        Ok(())
    }

    /// What the failure detector knows about a member. `None` for this node itself, and if the node
    /// is closed. Its other state remains readable.
    ///
    /// Asked for each member that needs it. To get that of all at once would keep the node waiting
    /// for milliseconds in a large cluster.
    pub(crate) fn health_of(&self, state: &NodeState) -> Option<NodeHealth> {
        self.node.node_health(&*state.id().node_id).ok().flatten()
    }

    /// Why a member is not alive.
    pub(crate) fn absence_of(&self, state: &NodeState) -> Option<Absence> {
        Absence::of(self, state, self.health_of(state))
    }

    /// The JSON of what `wrap` makes of a member. Only a client with full access keeps the state in
    /// memory while it reads; others keep only the values that they see.
    pub(crate) fn describe<T: Serialize>(
        &self,
        state: &Arc<NodeState>,
        filter: &KeyFilter,
        wrap: impl FnOnce(api::Node) -> T,
    ) -> Parts {
        let described = wrap(self.without_keys(state));
        if self.access.shows_all() {
            return json_parts::with_keys(&described, Arc::clone(state), filter.clone());
        }

        let entries = self.access.named_keys(&filter.prefix).filter_map(|key| {
            let value = state.get_versioned(key)?.value_arc()?;
            (value.len() <= filter.max_value_len).then(|| (key, Arc::clone(value)))
        });
        json_parts::with_entries(&described, entries)
    }

    fn without_keys(&self, state: &NodeState) -> api::Node {
        let id = state.id();
        let health = self.health_of(state);
        let gossip_interval = match health {
            Some(health) => health.gossip_interval,
            None => self.node.snapshot().is_self(id).then(|| self.node.gossip_interval()),
        };
        let (cause, reason) = Absence::fields(Absence::of(self, state, health));

        api::Node {
            node_id: id.node_id.to_string(),
            generation_id: id.generation_id,
            status: state.status().into(),
            since: state.status_since(),
            reason,
            cause,
            addrs: state.advertise_addrs().to_vec(),
            transport: None,
            certificate: certificate(state),
            health: health.map(Into::into),
            gossip_interval_ms: gossip_interval.map(milliseconds),
            transfer: None,
            max_version: state.max_version(),
            key_count: state.num_key_values(),
            keys: BTreeMap::new(),
        }
    }
}

/// The certificate that a member announces. `None` if it has none, or if the announcement is too
/// long to be honest.
pub(crate) fn certificate(state: &NodeState) -> Option<api::Certificate> {
    let certificate = state.certificate()?;
    let names =
        certificate.trust_anchors.iter().flat_map(|(fingerprint, name)| [fingerprint, name]);
    let len: usize = names.chain(&certificate.issuer).map(String::len).sum();
    (len <= MAX_CERTIFICATE_LEN).then_some(api::Certificate {
        not_after: certificate.not_after,
        trusted_cas: certificate.trust_anchors,
        issuer: certificate.issuer,
    })
}

pub(crate) fn milliseconds(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

impl From<NodeHealth> for api::Health {
    fn from(health: NodeHealth) -> Self {
        Self {
            phi: health.phi,
            silence_ms: milliseconds(health.silence),
            tolerated_silence_ms: milliseconds(health.tolerated_silence),
            heartbeat: health.heartbeat,
            round_trip_ms: health.round_trip.map(|time| (time.as_secs_f64() * 1e4).round() / 10.0),
            bytes_sent: health.bytes_sent,
            bytes_received: health.bytes_received,
            replica_lag_ms: Some(milliseconds(health.replica_lag)).filter(|lag| *lag > 0),
        }
    }
}

impl From<NodeStatus> for Status {
    fn from(status: NodeStatus) -> Self {
        match status {
            NodeStatus::Alive => Self::Alive,
            NodeStatus::Dead => Self::Dead,
            NodeStatus::Left => Self::Left,
            NodeStatus::ScheduledForDeletion => Self::ScheduledForDeletion,
            NodeStatus::Duplicate => Self::Duplicate,
            _ => Self::Other,
        }
    }
}
