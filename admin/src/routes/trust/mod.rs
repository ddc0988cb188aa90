//! `GET /v1/trust`: which CAs and secrets the live members trust and use.

mod advice;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use chitchat::protocol::__internal::MAX_TRUST_ANCHORS;
use chitchat::transport::TransportStats;
use chitchat::{NodeState, NodeStatus};

use crate::api::condition::incomplete_view;
use crate::api::{Authority, Certificate, ExpiringCa, Level, Trust};
use crate::error_response::ErrorResponse;
use crate::routes::query::Parameters;
use crate::routes::view::{View, certificate};

/// The subject of the CA that nodes derive from a secret is this, followed by 16 hexadecimal digits.
const SECRET_SUBJECT: &str = "CN=chitchat secret ";
/// The members that are named for each authority.
const MAX_NAMED: usize = 3;
/// An announcement has room for this many bytes of each subject, even with a full list of CAs.
const MIN_TRUNCATED_LEN: usize = 32;

/// A member, and what it has announced.
struct Member {
    node_id: String,
    certificate: Option<Certificate>,
}

impl Member {
    fn trusts(&self, fingerprint: &str) -> bool {
        self.certificate.as_ref().is_some_and(|it| it.trusted_cas.contains_key(fingerprint))
    }

    /// Whether it trusts a certificate that may be of the same CA as this one.
    ///
    /// Members do not announce keys, so only names can be compared, unless this node's CA file has
    /// both certificates.
    fn may_trust_renewal(&self, fingerprint: &str, subject: &str, own: &TransportStats) -> bool {
        let number = own.ca_numbers.get(fingerprint);
        let is_ca = |fingerprint: &str| !own.pinned_anchors.contains(fingerprint);
        let trusted = self.certificate.iter().flat_map(|certificate| &certificate.trusted_cas);
        let mut candidates = trusted.filter(|(other, _)| is_ca(fingerprint) && is_ca(other));
        candidates.any(|(other, other_subject)| match number.zip(own.ca_numbers.get(other)) {
            Some((number, other_number)) => number == other_number,
            None => may_be_same_subject(subject, other_subject),
        })
    }

    /// Whether it may trust more CAs than it announces.
    fn has_full_list(&self) -> bool {
        self.certificate.as_ref().is_some_and(|it| it.trusted_cas.len() >= MAX_TRUST_ANCHORS)
    }

    /// The nearest CA in its chain that it trusts.
    fn issuer(&self) -> Option<&str> {
        self.certificate.as_ref()?.issuer.as_deref()
    }

    /// Its issuer, and the CAs above that. Members do not announce those, but this node's CA file
    /// has them.
    fn chain<'a>(&'a self, own: &'a TransportStats) -> impl Iterator<Item = &'a str> {
        let above = self.issuer().and_then(|issuer| own.ca_ancestors.get(issuer));
        self.issuer().into_iter().chain(above.into_iter().flatten().map(String::as_str))
    }
}

/// An authority, and what else the advice depends on.
struct Tally {
    authority: Authority,
    /// Whether it is the nearest one in any member's chain.
    is_issuer: bool,
    /// Whether it is a member's own certificate, which admits only that member, live or not.
    is_listed_node: bool,
    /// The number of members that trust neither it nor a possible renewal of it.
    rejected_by: usize,
    /// The number of members that only trust a possible renewal of it.
    renewal_trusted_by: usize,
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
    let member = |state: &Arc<NodeState>| Member {
        node_id: state.id().node_id.to_string(),
        certificate: certificate(state),
    };
    let members = Vec::from_iter(snapshot.live_nodes().map(member));
    let absent = snapshot.nodes().filter(|state| state.status() != NodeStatus::Alive);

    let own = view.node.stats().transport;
    let mut trust = summarize(&members, &Vec::from_iter(absent.map(member)), &own);

    let suggests_next_step = trust.level == Level::Good && trust.authorities.len() > 1;
    if suggests_next_step && incomplete_view(&view.checkup.condition(&view.access)).is_some() {
        trust.level = Level::Warning;
        trust.advice = "This node may not see all running nodes: drop nothing yet".to_owned();
    }
    Ok(Json(trust))
}

fn summarize(members: &[Member], absent: &[Member], own: &TransportStats) -> Trust {
    let mut subjects = BTreeMap::new();
    for certificate in members.iter().filter_map(|member| member.certificate.as_ref()) {
        for (fingerprint, subject) in &certificate.trusted_cas {
            subjects.entry(fingerprint.as_str()).or_insert(subject.as_str());
        }
    }
    for fingerprint in members.iter().flat_map(|member| member.chain(own)) {
        let subject = own.trust_anchors.get(fingerprint).map_or("CA", String::as_str);
        subjects.entry(fingerprint).or_insert(subject);
    }

    let tally =
        |(fingerprint, subject): (&&str, &&str)| tally(fingerprint, subject, members, absent, own);
    let mut tallies = Vec::from_iter(subjects.iter().map(tally));
    tallies.sort_by_key(|Tally { authority, is_issuer, .. }| {
        Reverse((authority.used_by, authority.trusted_by, *is_issuer))
    });

    let is_rotating = is_rotating(&tallies, members.len());
    let has_missed_rotation = |member: &Member| {
        let trusted = member.certificate.as_ref().map(|certificate| certificate.trusted_cas.keys());
        trusted.is_some_and(|trusted| !trusted.eq(subjects.keys()))
    };
    let to_update = absent.iter().filter(|member| is_rotating || has_missed_rotation(member));

    let has_unknown_issuer = |member: &&Member| {
        member.issuer().is_none_or(|issuer| !own.trust_anchors.contains_key(issuer))
    };
    let (level, advice) = advice::advise(&tallies, members.len());
    Trust {
        live_nodes: members.len(),
        unknown_issuers: members.iter().filter(has_unknown_issuer).count(),
        full_lists: members.iter().filter(|member| member.has_full_list()).count(),
        authorities: tallies.into_iter().map(|tally| tally.authority).collect(),
        expiring_cas: expiring_cas(members.iter().chain(absent), own),
        absent_nodes: absent.iter().map(|member| member.node_id.clone()).collect(),
        nodes_to_update: Some(to_update.map(|member| member.node_id.clone()).collect()),
        level,
        advice,
    }
}

/// Members announce only the earliest expiry in their chain. If a CA of that chain expires in the
/// same second, it is the one to renew.
fn expiring_cas<'a>(
    members: impl Iterator<Item = &'a Member>,
    own: &TransportStats,
) -> Vec<ExpiringCa> {
    let end = |member: &'a Member| Some((member.issuer()?, member.certificate.as_ref()?.not_after));
    let own_end = own.certificate_issuer.as_deref().zip(own.credentials_expire_at);

    let expiring_ca = |(issuer, not_after)| {
        let name = if own.ca_expiries.get(issuer) == Some(&not_after) {
            ca_name(issuer, own.trust_anchors.get(issuer)?)
        } else if own_end == Some((issuer, not_after)) {
            common_name(own.expiring_intermediate.as_deref()?).to_owned()
        } else {
            return None;
        };
        Some(ExpiringCa { name, not_after, issuer: issuer.to_owned() })
    };
    let ends = members.filter_map(end).filter(|(issuer, _)| !own.pinned_anchors.contains(*issuer));
    BTreeSet::from_iter(ends).into_iter().filter_map(expiring_ca).collect()
}

/// Outside a rotation, all members trust and use the same issuer, and any CAs above it. Or they all
/// trust each other's own certificates.
fn is_rotating(tallies: &[Tally], total: usize) -> bool {
    tallies.iter().any(|Tally { authority, is_listed_node, .. }| {
        authority.trusted_by < total || (authority.used_by < total && !is_listed_node)
    })
}

fn tally(
    fingerprint: &str,
    subject: &str,
    members: &[Member],
    absent: &[Member],
    own: &TransportStats,
) -> Tally {
    let mut authority = new_authority(fingerprint, subject);
    let name = |names: &mut Vec<String>, member: &Member| {
        if names.len() < MAX_NAMED {
            names.push(member.node_id.clone());
        }
    };

    let (mut rejected_by, mut renewal_trusted_by) = (0, 0);
    for member in members {
        if member.trusts(fingerprint) {
            authority.trusted_by += 1;
        } else if member.has_full_list() {
            authority.trust_unknown += 1;
        } else {
            name(&mut authority.some_distrusting, member);
            if member.may_trust_renewal(fingerprint, subject, own) {
                renewal_trusted_by += 1;
            } else {
                rejected_by += 1;
            }
        }

        if member.chain(own).any(|ca| ca == fingerprint) {
            authority.used_by += 1;
            name(&mut authority.some_using, member);
        }
    }

    let has_issued = |member: &Member| member.issuer() == Some(fingerprint);
    let is_issuer = members.iter().any(has_issued);
    let is_listed_node =
        own.pinned_anchors.contains(fingerprint) && (is_issuer || absent.iter().any(has_issued));
    Tally { authority, is_issuer, is_listed_node, rejected_by, renewal_trusted_by }
}

/// Members truncate subjects to different lengths, depending on how many CAs they announce.
fn may_be_same_subject(one: &str, other: &str) -> bool {
    let is_start_of =
        |start: &str, whole: &str| start.len() >= MIN_TRUNCATED_LEN && whole.starts_with(start);
    one == other || is_start_of(one, other) || is_start_of(other, one)
}

fn new_authority(fingerprint: &str, subject: &str) -> Authority {
    let secret_id = secret_id(subject);
    let name = match secret_id {
        Some(id) => format!("secret {id}"),
        None => ca_name(fingerprint, subject),
    };

    Authority {
        id: secret_id.unwrap_or(fingerprint).to_owned(),
        name,
        is_secret: secret_id.is_some(),
        trusted_by: 0,
        trust_unknown: 0,
        used_by: 0,
        some_distrusting: Vec::new(),
        some_using: Vec::new(),
    }
}

/// Includes the start of the fingerprint, because a new CA often has the name of the old one.
fn ca_name(fingerprint: &str, subject: &str) -> String {
    format!("{} ({fingerprint:.5})", common_name(subject))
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

    type Ca = (&'static str, &'static str);

    const OLD_CA: Ca = ("3F:2A:11", "CN=old, O=example");
    const NEW_CA: Ca = ("AA:01:22", "CN=new");
    /// [`OLD_CA`] in another certificate, and with another key.
    const RENEWED_CA: Ca = ("55:00:44", OLD_CA.1);
    const REKEYED_CA: Ca = ("66:00:55", OLD_CA.1);
    /// An intermediate CA that [`OLD_CA`] has issued.
    const MIDDLE_CA: Ca = ("77:00:33", "CN=middle");
    /// Self-signed certificates of nodes.
    const NODE_A: Ca = ("A1", "CN=a");
    const NODE_B: Ca = ("B1", "CN=b");
    const RENEWED_NODE_B: Ca = ("B2", NODE_B.1);
    const OLD_SECRET: Ca = ("3F:2A:11", "CN=chitchat secret 1111111100000000");
    const NEW_SECRET: Ca = ("AA:01:22", "CN=chitchat secret 2222222200000000");

    /// Each member trusts some CAs, of which the first has issued its certificate. The first member
    /// responds.
    fn trust_of(members: &[&[Ca]]) -> Trust {
        trust_with_absent(members, &[])
    }

    fn trust_with_absent(members: &[&[Ca]], absent: &[&[Ca]]) -> Trust {
        let member = |(number, cas): (usize, &&[Ca])| Member {
            node_id: format!("node-{number}"),
            certificate: cas.first().map(|(issuer, _)| Certificate {
                not_after: SystemTime::UNIX_EPOCH,
                trusted_cas: cas.iter().map(|ca| (ca.0.to_owned(), ca.1.to_owned())).collect(),
                issuer: Some((*issuer).to_owned()),
            }),
        };

        let mut own = TransportStats::default();
        own.trust_anchors = members[0].iter().map(|ca| (ca.0.into(), ca.1.into())).collect();
        let number = |ca| {
            let original = if ca == RENEWED_CA { OLD_CA } else { ca };
            usize::from_str_radix(&original.0.replace(':', ""), 16).expect("a fingerprint")
        };
        own.ca_numbers = members[0].iter().map(|ca| (ca.0.into(), number(*ca))).collect();
        for ca in members[0].iter().filter(|ca| [NODE_A, NODE_B, RENEWED_NODE_B].contains(ca)) {
            own.pinned_anchors.insert(ca.0.into());
            own.ca_expiries.insert(ca.0.into(), SystemTime::UNIX_EPOCH);
        }
        if members[0].contains(&MIDDLE_CA) && members[0].contains(&OLD_CA) {
            own.ca_ancestors.insert(MIDDLE_CA.0.into(), [OLD_CA.0.into()].into());
        }
        let all = Vec::from_iter(members.iter().chain(absent).enumerate().map(member));
        let (members, absent) = all.split_at(members.len());
        summarize(members, absent, &own)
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
    fn only_a_ca_that_cannot_be_a_renewal_is_rejected() {
        let (old, renewed, rekeyed) = (OLD_CA, RENEWED_CA, REKEYED_CA);
        let same_name = "but trust a CA with the same name";
        assert_advice(&[&[renewed], &[old]], Level::Warning, same_name);
        assert_advice(&[&[renewed, old], &[old]], Level::Warning, same_name);
        assert_advice(&[&[old], &[renewed, old]], Level::Warning, same_name);

        assert_advice(&[&[rekeyed, old], &[old]], Level::Bad, "1 of 2 nodes reject");
        let unrelated: &[&[Ca]] = &[&[renewed, NEW_CA], &[old, NEW_CA], &[NEW_CA]];
        assert_advice(unrelated, Level::Bad, "1 of 3 nodes reject");
    }

    #[test]
    fn a_renewal_is_recognized_by_a_truncated_subject_but_not_by_a_similar_one() {
        const LONG: &str = "CN=gossip, OU=infrastructure, O=example corporation";
        let (whole, truncated) = (("11", LONG), ("22", &LONG[..MIN_TRUNCATED_LEN]));
        assert_advice(&[&[whole], &[truncated]], Level::Warning, "the same name");

        assert_advice(&[&[("11", "CN=ca")], &[("22", "CN=ca 2")]], Level::Bad, "reject");
    }

    #[test]
    fn an_absent_member_needs_an_update_only_for_a_rotation() {
        let (old, middle, new) = (OLD_CA, MIDDLE_CA, NEW_CA);
        let needs_update = |live: &[Ca], absent: &[Ca]| {
            let trust = trust_with_absent(&[live], &[absent]);
            assert_eq!(trust.absent_nodes, ["node-1"]);
            trust.nodes_to_update.expect("a list") == ["node-1"]
        };

        for unchanged in [&[][..], &[old], &[middle, old], &[OLD_SECRET]] {
            assert!(!needs_update(unchanged, unchanged), "{unchanged:?}");
        }
        assert!(needs_update(&[old, new], &[old]));
        assert!(needs_update(&[new, old], &[new, old]));
        assert!(needs_update(&[new], &[new, old]), "it has missed the last step");
    }

    #[test]
    fn listed_nodes_are_no_rotation_even_if_one_of_them_is_absent() {
        let [a, b, renewed] = [NODE_A, NODE_B, RENEWED_NODE_B];
        assert_advice(&[&[a, b], &[b, a]], Level::Good, "the same 2 certificates of nodes");

        let trust = trust_with_absent(&[&[a, b]], &[&[b, a]]);
        assert!(trust.advice.ends_with("the same 2 certificates of nodes"), "{trust:?}");
        assert_eq!((trust.nodes_to_update, trust.expiring_cas), (Some(vec![]), vec![]));

        let trust = trust_with_absent(&[&[a, b, renewed]], &[&[b, a, renewed]]);
        assert!(trust.advice.contains("b (B2) has issued none"), "{trust:?}");
    }

    #[test]
    fn a_listed_node_is_rejected_by_those_that_lack_its_renewed_certificate() {
        let [a, b, renewed] = [NODE_A, NODE_B, RENEWED_NODE_B];

        assert_advice(&[&[renewed, a], &[a, b]], Level::Bad, "1 of 2 nodes reject");
        assert_advice(&[&[a, b], &[renewed, a]], Level::Bad, "1 of 2 nodes reject");
    }

    #[test]
    fn a_root_is_in_use_while_an_intermediate_ca_below_it_is() {
        let (root, middle, new) = (OLD_CA, MIDDLE_CA, NEW_CA);
        let trust = trust_of(&[&[new, middle, root], &[middle, root, new]]);
        let used = trust.authorities.iter().find(|authority| authority.id == root.0);
        assert_eq!(used.expect("the root").some_using, ["node-1"]);

        assert_advice(&[&[middle, root]], Level::Good, "middle (77:00) and the CAs above it");
        assert_advice(&[&[middle, root, new]], Level::Good, "new (AA:01) has issued none");
        assert_advice(&[&[middle, root], &[middle]], Level::Warning, "1 of 2 nodes trust old");
    }

    #[test]
    fn an_issuer_that_this_node_does_not_list_may_be_below_any_of_its_cas() {
        let trust = trust_of(&[&[NEW_CA, OLD_CA], &[MIDDLE_CA, OLD_CA, NEW_CA]]);

        assert_eq!(trust.unknown_issuers, 1);
    }

    #[test]
    fn a_member_with_a_full_list_may_trust_any_ca() {
        let others = "a b c d e f g h i j k l m n o".split(' ').map(|name| (name, name));
        let full = Vec::from_iter([OLD_CA].into_iter().chain(others));

        let trust = trust_of(&[&[NEW_CA, OLD_CA], &full]);

        let new = trust.authorities.iter().find(|authority| authority.id == NEW_CA.0);
        let new = new.expect("the new CA");
        assert_eq!((trust.full_lists, new.trust_unknown, new.some_distrusting.len()), (1, 1, 0));
        assert!(trust.level == Level::Warning && trust.advice.contains("unknown"), "{trust:?}");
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
