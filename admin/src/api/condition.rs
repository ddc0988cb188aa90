//! The verdict on the responding member.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::Level;

/// How the responding member is doing. `/ready`, watchers, writes and the live page follow it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct NodeCondition {
    /// Whether it should get work.
    pub ready: bool,
    /// Whether it has received the state of its cluster, or has waited in vain for one to appear.
    pub caught_up: bool,
    /// What is wrong. First come the problems that keep it from being ready.
    pub problems: Vec<Problem>,
}

/// Returns why the member may not list all others as alive, although they run.
#[must_use]
pub fn incomplete_view(condition: &NodeCondition) -> Option<String> {
    use ProblemKind::{Alone, Clock, Duplicate, Isolated, Joining, Rejected, Stopped};

    let hides_members =
        |kind| matches!(kind, Alone | Clock | Duplicate | Isolated | Joining | Rejected | Stopped);
    match condition.problems.iter().find(|problem| hides_members(problem.kind)) {
        Some(problem) => Some(problem.to_string()),
        None if condition.caught_up => None,
        None => Some("this node has not caught up with its cluster".to_owned()),
    }
}

/// Something that is wrong with the responding member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct Problem {
    /// Its kind, for programs.
    pub kind: ProblemKind,
    /// `warning` if waiting may be enough, otherwise `bad`.
    pub level: Level,
    /// What is wrong, in a few words that name no other node.
    pub reason: String,
    /// The nodes, limits or errors that are involved.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub details: Option<String>,
    /// For `limits` and `stale`, the owner of the state.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node_id: Option<String>,
    /// What to do.
    pub remedy: String,
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.details {
            Some(details) => write!(f, "{} ({details}); {}", self.reason, self.remedy),
            None => write!(f, "{}; {}", self.reason, self.remedy),
        }
    }
}

/// The kind of a problem.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum ProblemKind {
    /// The node has stopped, or has left its cluster.
    Stopped,
    /// Another process has the same node id.
    Duplicate,
    /// Its clock and that of its peers differ by more than a day.
    Clock,
    /// Peers reject it, or it rejects them.
    Rejected,
    /// No seed or stored peer has responded.
    Alone,
    /// The state of its cluster has not arrived completely.
    Joining,
    /// Fewer nodes are alive than readiness requires.
    TooFewNodes,
    /// The state of another node exceeds its limits.
    Limits,
    /// It cannot store keys, or could not after a restart.
    Storage,
    /// It has lost contact with all its peers, and not all of them have left.
    Isolated,
    /// Its own certificate has expired.
    Expired,
    /// The writes of a live member keep arriving late.
    Stale,
    /// The files of its secret or certificate have become unusable, so it could not restart.
    Credentials,
    /// Its configuration file has become unusable, so it could not restart.
    Configuration,
    /// The name of a seed does not resolve, or only slowly.
    Unresolved,
    /// A kind unknown to this version of the library.
    #[serde(other)]
    Other,
}
