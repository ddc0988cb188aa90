//! `GET /v1/trust`: which CAs and secrets the live members trust and use.

mod advice;

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use chitchat::{NodeState, NodeStatus};

use crate::api::{Authority, Certificate, Trust};
use crate::error_response::ErrorResponse;
use crate::routes::query::Parameters;
use crate::routes::view::{View, certificate};

/// The subject of the CA that nodes derive from a secret is this, followed by 16 hexadecimal digits.
const SECRET_SUBJECT: &str = "CN=chitchat secret ";
/// The members that are named for each authority.
const MAX_NAMED: usize = 3;

/// A live member, and what it has announced.
struct Member {
    node_id: String,
    certificate: Option<Certificate>,
}

impl Member {
    fn trusts(&self, fingerprint: &str) -> bool {
        self.certificate.as_ref().is_some_and(|it| it.trusted_cas.contains_key(fingerprint))
    }

    fn issuer(&self) -> Option<&str> {
        self.certificate.as_ref()?.issuer.as_deref()
    }
}

/// `GET /v1/trust`
pub(crate) async fn trust(
    State(view): State<Arc<View>>,
    mut parameters: Parameters,
) -> Result<Json<Trust>, ErrorResponse> {
    let waits = parameters.take_bool("wait")?.unwrap_or(true);
    parameters.end("wait")?;
    if waits {
        view.require_caught_up("try again later").await?;
    }

    let snapshot = view.node.snapshot();
    let node_id = |state: &Arc<NodeState>| state.id().node_id.to_string();
    let member = |state| Member { node_id: node_id(state), certificate: certificate(state) };
    let members = Vec::from_iter(snapshot.live_nodes().map(member));
    let absent = snapshot.nodes().filter(|state| state.status() != NodeStatus::Alive);

    Ok(Json(summarize(&members, absent.map(node_id).collect())))
}

fn summarize(members: &[Member], absent_nodes: Vec<String>) -> Trust {
    let mut by_fingerprint = BTreeMap::new();
    for certificate in members.iter().filter_map(|member| member.certificate.as_ref()) {
        for (fingerprint, subject) in &certificate.trusted_cas {
            let entry = by_fingerprint.entry(fingerprint.as_str());
            entry.or_insert_with(|| new_authority(fingerprint, subject)).trusted_by += 1;
        }
    }

    for member in members {
        let Some(issuer) = member.issuer() else { continue };
        let authority = by_fingerprint.entry(issuer).or_insert_with(|| new_authority(issuer, "CA"));
        authority.used_by += 1;
        if authority.some_using.len() < MAX_NAMED {
            authority.some_using.push(member.node_id.clone());
        }
    }

    for (fingerprint, authority) in &mut by_fingerprint {
        let distrusting = members.iter().filter(|member| !member.trusts(fingerprint));
        let named = distrusting.take(MAX_NAMED).map(|member| member.node_id.clone());
        authority.some_distrusting = named.collect();
    }

    let mut authorities = Vec::from_iter(by_fingerprint.into_values());
    authorities.sort_by_key(|authority| Reverse((authority.used_by, authority.trusted_by)));

    let live_nodes = members.len();
    let unknown_issuers = members.iter().filter(|member| member.issuer().is_none()).count();
    let (level, advice) = advice::advise(&authorities, live_nodes);
    Trust { live_nodes, unknown_issuers, authorities, absent_nodes, level, advice }
}

fn new_authority(fingerprint: &str, subject: &str) -> Authority {
    let secret_id = secret_id(subject);
    let name = match secret_id {
        Some(id) => format!("secret {id}"),
        // A new CA often has the name of the old one.
        None => format!("{} ({fingerprint:.5})", common_name(subject)),
    };

    Authority {
        id: secret_id.unwrap_or(fingerprint).to_owned(),
        name,
        is_secret: secret_id.is_some(),
        trusted_by: 0,
        used_by: 0,
        some_distrusting: Vec::new(),
        some_using: Vec::new(),
    }
}

fn secret_id(subject: &str) -> Option<&str> {
    let digits = subject.strip_prefix(SECRET_SUBJECT)?;
    let is_derived = digits.len() == 16 && digits.bytes().all(|digit| digit.is_ascii_hexdigit());
    digits.get(..8).filter(|_| is_derived)
}

fn common_name(subject: &str) -> &str {
    let name = subject.split_once("CN=").and_then(|(_, rest)| rest.split(',').next());
    name.unwrap_or(subject)
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;
    use crate::api::Level;

    type Ca = (&'static str, &'static str);

    const OLD_CA: Ca = ("3F:2A:11", "CN=old, O=example");
    const NEW_CA: Ca = ("AA:01:22", "CN=new");
    const OLD_SECRET: Ca = ("3F:2A:11", "CN=chitchat secret 1111111100000000");
    const NEW_SECRET: Ca = ("AA:01:22", "CN=chitchat secret 2222222200000000");

    /// Each member trusts some CAs, of which the first has issued its certificate.
    fn trust_of(members: &[&[Ca]]) -> Trust {
        let member = |(number, cas): (usize, &&[Ca])| Member {
            node_id: format!("node-{number}"),
            certificate: cas.first().map(|(issuer, _)| Certificate {
                not_after: SystemTime::UNIX_EPOCH,
                trusted_cas: cas.iter().map(|ca| (ca.0.to_owned(), ca.1.to_owned())).collect(),
                issuer: Some((*issuer).to_owned()),
            }),
        };
        summarize(&Vec::from_iter(members.iter().enumerate().map(member)), Vec::new())
    }

    #[track_caller]
    fn assert_advice(members: &[&[Ca]], level: Level, expected: &str) {
        let trust = trust_of(members);
        assert!(trust.level == level && trust.advice.contains(expected), "{trust:?}");
    }

    #[test]
    fn the_advice_follows_the_steps_for_replacing_a_ca() {
        let (old, new) = (OLD_CA, NEW_CA);
        assert_advice(&[&[old]], Level::Good, "The only live node trusts old (3F:2A)");
        assert_advice(&[&[old, new], &[old]], Level::Warning, "1 of 2 nodes trust new (AA:01): do");
        assert_advice(&[&[old, new], &[old, new]], Level::Good, "new (AA:01) has issued none");
        assert_advice(&[&[new, old], &[old, new]], Level::Warning, "drop none yet");
        assert_advice(&[&[new, old], &[new, old]], Level::Good, "old (3F:2A) has issued none");
        assert_advice(&[&[new], &[new, old]], Level::Warning, "do not drop the other CA");
        assert_advice(&[&[new, old], &[old]], Level::Bad, "of new (AA:01): add it to their CA");
    }

    #[test]
    fn the_advice_follows_the_steps_for_rotating_a_secret() {
        let (old, new) = (OLD_SECRET, NEW_SECRET);
        assert_advice(&[&[old], &[old]], Level::Good, "All 2 nodes trust secret 11111111");
        assert_advice(&[&[old, new], &[old]], Level::Warning, "trust secret 22222222: finish");
        assert_advice(&[&[old, new], &[old, new]], Level::Good, "22222222, and none uses it");
        assert_advice(&[&[new, old], &[old, new]], Level::Warning, "drop none yet");
        assert_advice(&[&[new, old], &[new, old]], Level::Good, "11111111, and none uses it");
        assert_advice(&[&[old], &[new, old]], Level::Bad, "add it to their secrets");
    }

    #[test]
    fn a_member_without_an_announcement_trusts_nothing_and_may_use_anything() {
        let trust = trust_of(&[&[OLD_SECRET], &[]]);

        assert_eq!((trust.live_nodes, trust.unknown_issuers), (2, 1));
        let [secret] = &trust.authorities[..] else { panic!("{trust:?}") };
        assert_eq!((&*secret.id, secret.trusted_by, secret.used_by), ("11111111", 1, 1));
        assert_eq!(secret.some_distrusting, ["node-1"]);
        assert_eq!(secret.some_using, ["node-0"]);
    }
}
