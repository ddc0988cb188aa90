//! What the agent has found wrong with the files that the node depends on.

use crate::api::ProblemKind;

/// A group of files that is checked as a whole.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Files {
    /// The secret, or the certificates, key and revocation lists.
    Credentials,
}

impl Files {
    /// The kind, reason and remedy of their problem.
    pub(super) fn problem(self) -> (ProblemKind, &'static str, &'static str) {
        match self {
            Files::Credentials => (
                ProblemKind::Credentials,
                "this node's credential files are not usable",
                "correct them before the node restarts",
            ),
        }
    }
}
