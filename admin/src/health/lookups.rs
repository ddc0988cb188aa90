//! The problems of seeds whose names do not resolve.

use chitchat::__internal::LookupTrouble;

use crate::api::{Level, Problem, ProblemKind};

/// The warning about a failed lookup. `doctor` also uses it for its own lookups.
#[must_use]
pub fn unresolved_seed(seed: &str, error: &str) -> Problem {
    let details = format!("{seed}: {error}");
    warning("the name of a seed does not resolve", details, "check the name in `seeds`")
}

/// `None` if the trouble is too brief to matter.
pub(super) fn problem(seed: &str, trouble: &LookupTrouble, has_live_peer: bool) -> Option<Problem> {
    match trouble {
        LookupTrouble::Slow { .. } => {
            Some(warning("the lookup of a seed is slow", seed.to_owned(), "check the name servers"))
        }
        // A node with peers needs no seed, and the name of a stopped container does not resolve.
        LookupTrouble::Failing { error, is_lasting } => match (is_lasting, has_live_peer) {
            (false, true) => None,
            (true, false) => Some(Problem { level: Level::Bad, ..unresolved_seed(seed, error) }),
            _ => Some(unresolved_seed(seed, error)),
        },
    }
}

/// Whether the trouble explains why a seed has not responded.
pub(super) fn prevents_contact(trouble: &LookupTrouble) -> bool {
    !matches!(trouble, LookupTrouble::Slow { has_addrs: true })
}

fn warning(reason: &str, details: String, remedy: &str) -> Problem {
    Problem {
        kind: ProblemKind::Unresolved,
        level: Level::Warning,
        reason: reason.to_owned(),
        details: Some(details),
        node_id: None,
        remedy: remedy.to_owned(),
    }
}
