//! What the agent has found wrong with the files that the node depends on.

use crate::access::Access;
use crate::api::ProblemKind;

/// Why files cannot be used.
#[derive(Clone, Debug)]
pub struct FileFault {
    /// For all clients.
    pub summary: String,
    /// For clients with full access, because it can contain paths and values.
    pub details: String,
}

impl FileFault {
    /// A fault that all clients see in full.
    #[must_use]
    pub fn public(details: String) -> FileFault {
        FileFault { summary: details.clone(), details }
    }

    pub(super) fn shown_with(self, access: &Access) -> String {
        if access.shows_all() { self.details } else { self.summary }
    }
}

/// A group of files that is checked as a whole.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Files {
    /// The contents of the state directory.
    State,
    /// The secret, or the certificates, key and revocation lists.
    Credentials,
    /// The configuration file, and the files to which its pending changes refer.
    Configuration,
}

impl Files {
    /// The kind, reason and remedy of their problem.
    pub(super) fn problem(self) -> (ProblemKind, &'static str, &'static str) {
        match self {
            Files::State => (
                ProblemKind::Storage,
                "the state directory is not usable",
                "correct its files and their permissions before the node restarts",
            ),
            Files::Credentials => (
                ProblemKind::Credentials,
                "this node's credential files are not usable",
                "correct them before the node restarts",
            ),
            Files::Configuration => (
                ProblemKind::Configuration,
                "the configuration is not usable",
                "correct it before the node restarts",
            ),
        }
    }
}
