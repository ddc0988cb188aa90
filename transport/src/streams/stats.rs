//! The counters of a node's streams.

use std::borrow::Cow;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Counters of the byte streams between this node's application and its peers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct StreamStats {
    /// Streams that are open now, including dropped ones whose last bytes are still being delivered.
    pub open: usize,
    /// Streams opened, in both directions.
    pub opened: u64,
    /// Failures, by reason.
    ///
    /// A failed `connect` counts as `unknown_node`, `unreachable`, `rejected`, `no_such_service`,
    /// `busy`, `unsupported` or `other`. A caller that this node turns away counts as `refused`. An
    /// open stream counts as `lost` if it breaks, and as `untrusted` if this node closes it because
    /// of the peer's certificate.
    pub failures: BTreeMap<Cow<'static, str>, u64>,
}

impl StreamStats {
    pub(super) fn count_failure(&mut self, reason: &'static str) {
        *self.failures.entry(reason.into()).or_default() += 1;
    }
}
