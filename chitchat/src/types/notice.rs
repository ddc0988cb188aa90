//! Diagnostics for operators.

use std::sync::Arc;

use chitchat_protocol::Notice;
use chitchat_transport::Report;
use serde::{Deserialize, Serialize};

/// A diagnostic for operators, as opposed to a change of the cluster's state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum OperatorNotice {
    /// A notice from the node, about itself or the cluster.
    Node(Notice),
    /// A report from the transport. It may be based on unauthenticated input.
    Transport(Report),
    /// A seed's DNS lookups have been failing for 10 s, or one took more than 5 s.
    ///
    /// Each condition is reported once for as long as it lasts.
    SeedUnresolved {
        /// The seed, as configured.
        seed: Arc<str>,
        /// The resolver's error.
        error: Arc<str>,
    },
}
