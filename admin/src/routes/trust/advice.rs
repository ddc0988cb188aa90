//! Says which step of a rotation a cluster is in. `docs/certificates.md` describes the steps.

use chitchat::protocol::__internal::MAX_TRUST_ANCHORS;

use super::Tally;
use crate::api::{Authority, Level};
use crate::health::listed;

/// `total` is the number of live members.
pub(super) fn advise(tallies: &[Tally], total: usize) -> (Level, String) {
    let authorities = Vec::from_iter(tallies.iter().map(|tally| &tally.authority));
    let issuers = tallies.iter().filter(|tally| tally.is_issuer).map(|tally| &tally.authority);
    let issuers = Vec::from_iter(issuers);
    let has_secret = authorities.iter().any(|authority| authority.is_secret);

    if let Some(rejected) = tallies.iter().find(|tally| tally.is_issuer && tally.rejected_by > 0) {
        let (count, name) = (rejected.rejected_by, &rejected.authority.name);
        let place = if rejected.authority.is_secret { "secrets" } else { "CA files" };
        let problem = format!("{count} of {total} nodes reject certificates of {name}");
        return (Level::Bad, format!("{problem}: add it to their {place}"));
    }

    let may_be_renewed = |tally: &&Tally| tally.is_issuer && tally.renewal_trusted_by > 0;
    if let Some(renewed) = tallies.iter().find(may_be_renewed) {
        let (count, name) = (renewed.renewal_trusted_by, &renewed.authority.name);
        let advice = format!(
            "{count} of {total} nodes lack {name}, but trust a CA with the same name. If both have \
             the same key, give all nodes the newer one; otherwise, give them both"
        );
        return (Level::Warning, advice);
    }

    if let Some(Authority { trust_unknown, name, .. }) =
        authorities.iter().find(|authority| authority.trust_unknown > 0)
    {
        let advice = format!(
            "It is unknown whether {trust_unknown} of {total} nodes trust {name}: keep their CA \
             files below {MAX_TRUST_ANCHORS} CAs"
        );
        return (Level::Warning, advice);
    }

    let mut partly_trusted = authorities.iter().filter(|authority| authority.trusted_by < total);
    if let Some(Authority { trusted_by, name, .. }) = partly_trusted.next() {
        let remedy = if has_secret {
            "finish adding or dropping it before the next step"
        } else {
            "do not drop the other CA"
        };
        return (Level::Warning, format!("{trusted_by} of {total} nodes trust {name}: {remedy}"));
    }

    let all_trust = match total {
        1 => "The only live node trusts".to_owned(),
        _ => format!("All {total} nodes trust"),
    };
    match authorities[..] {
        [] => (Level::Info, "No live node has a secret or a certificate".to_owned()),
        [only] => (Level::Good, format!("{all_trust} {}", only.name)),
        _ if tallies.iter().all(|tally| tally.is_listed_node) => {
            (Level::Good, format!("{all_trust} the same {} certificates of nodes", tallies.len()))
        }
        _ if has_secret => advise_with_secret(&authorities, &all_trust),
        _ => advise_with_cas(tallies, &issuers, &all_trust),
    }
}

/// For several authorities that all members trust, of which at least one is a secret.
fn advise_with_secret(authorities: &[&Authority], all_trust: &str) -> (Level, String) {
    let Some(unused) = authorities.iter().find(|authority| authority.used_by == 0) else {
        let names = Vec::from_iter(authorities.iter().map(|authority| authority.name.clone()));
        let advice = format!("Nodes still use each of {}: drop none yet", listed(&names));
        return (Level::Warning, advice);
    };

    let promote =
        if unused.is_secret { "move it to the first line" } else { "issue certificates with it" };
    let advice = format!(
        "{all_trust} {}, and none uses it. If it is the new one, {promote}; if it is the old one, \
         drop it",
        unused.name
    );
    (Level::Good, advice)
}

/// For several CAs that all members trust.
fn advise_with_cas(cas: &[Tally], issuers: &[&Authority], all_trust: &str) -> (Level, String) {
    let count = cas.len();
    let unused = cas.iter().find(|ca| ca.authority.used_by == 0 && !ca.is_listed_node);
    match (unused.map(|ca| &ca.authority), issuers) {
        (Some(Authority { name, .. }), _) => {
            let state =
                format!("{all_trust} {count} CAs. {name} has issued none of their certificates");
            (Level::Good, format!("{state}: if it is the old one, drop it"))
        }
        (None, [only]) => (Level::Good, format!("{all_trust} {} and the CAs above it", only.name)),
        (None, _) => {
            let state =
                format!("{all_trust} {count} CAs, and each has issued some of their certificates");
            (Level::Warning, format!("{state}: drop none yet"))
        }
    }
}
