//! Metrics for Prometheus and other systems, via the [`metrics`](https://docs.rs/metrics) crate.
//!
//! Install a recorder for `metrics` 0.25, the version that this crate uses. With another version,
//! there are no metrics, and no error either. Every node reports once per gossip interval, with the
//! labels `cluster_id` and `node_id`. Most values come from [`Stats`](crate::Stats) and the snapshot.
//!
//! Each constant below is a metric, and [`ALL`] contains all of them. Names and labels are part of
//! the API. See `docs/prometheus.md` in the repository for an example and alert rules.

use chitchat_protocol::Timestamp;

use crate::driver::meter::Meter;
use crate::handle::ChitchatHandle;
pub use crate::types::metrics::*;

/// Reports the current metrics of a node to a new recorder.
///
/// Use it with [`metrics::with_local_recorder`] and a recorder for a single scrape.
pub fn report(node: &ChitchatHandle) {
    Meter::new(&node.snapshot()).update(node.shared(), Timestamp::MIN);
}
