//! Converts notices of the node and its transport to text.

use std::time::SystemTime;

use chitchat::transport::{CredentialsReport, Report};
use chitchat::{Notice, OperatorNotice};

use crate::api::Level::{Bad, Good, Info, Warning};
use crate::api::{Level, TimelineEntry, Transfer};
use crate::routes::monitor::Cause;
use crate::routes::view::Brief;

/// The node concerned, the severity, and the text.
type Entry = (Option<String>, Level, String);

/// Returns the entry and its cause. `None` if it does not matter to operators, or if the node's
/// condition shows it for as long as it lasts, as with a seed that does not resolve.
pub(crate) fn entry(notice: &OperatorNotice) -> Option<(Cause, TimelineEntry)> {
    let (node_id, level, text) = match notice {
        OperatorNotice::Node(notice) => of_node(notice)?,
        OperatorNotice::Transport(Report::Credentials(report)) => of_credentials(report)?,
        OperatorNotice::Transport(report) => of_peer(report)?,
        _ => return None,
    };

    let cause = match (notice, &node_id) {
        // Anyone can sign a credential with any name.
        (OperatorNotice::Node(Notice::CredentialRejected { from, .. }), _) => {
            Cause::Member(from.to_string())
        }
        (_, Some(node_id)) => Cause::Member(node_id.clone()),
        (OperatorNotice::Transport(Report::Credentials(_)), None) => Cause::ThisNode,
        (
            OperatorNotice::Transport(_) | OperatorNotice::Node(Notice::UnsupportedVersion { .. }),
            None,
        ) => Cause::Strangers,
        _ => Cause::ThisNode,
    };

    Some((cause, TimelineEntry { at: SystemTime::now(), level, node_id, text }))
}

/// Returns whether two notices report the same rejected certificate, over IPv4 and over IPv6.
pub(crate) fn differ_only_in_family(one: &OperatorNotice, other: &OperatorNotice) -> bool {
    use OperatorNotice::Transport;
    use Report::IdentityRejected;

    match (one, other) {
        (
            Transport(IdentityRejected { addr, presented: Some(name), reason, .. }),
            Transport(IdentityRejected {
                addr: other_addr,
                presented: Some(other_name),
                reason: other_reason,
                ..
            }),
        ) => name == other_name && reason == other_reason && addr.is_ipv4() != other_addr.is_ipv4(),
        _ => false,
    }
}

fn of_node(notice: &Notice) -> Option<Entry> {
    let about = |node_id: &str, level, text: String| (Some(node_id.to_owned()), level, text);
    let this = |level, text: String| (None, level, text);

    Some(match notice {
        Notice::Deaf => this(
            Warning,
            "this node is not receiving any messages, and may be disconnected"
                .into(),
        ),
        Notice::HearingAgain { silence } => {
            this(Good, format!("this node receives messages again, after {}", Brief(*silence)))
        }
        Notice::MassFailure { failed, live } => this(
            Warning,
            format!("{failed} nodes failed together, leaving this one and {live} more; check for a \
                 network partition"),
        ),
        Notice::Paused { pause } => this(
            Warning,
            format!("this process did not run for {}; check the host's load", Brief(*pause)),
        ),
        Notice::IdentityConflictOver => {
            this(Good, "the other process with this node's id is gone".into())
        }
        Notice::TransferStalled { transfer } => {
            let progress = Transfer::from(transfer.clone());
            about(&transfer.owner, Warning, format!("transfer stalled: {progress}"))
        }
        Notice::ForeignWrite { peer } => {
            about(peer, Warning, "sent changes to this node's own keys; they were rejected".into())
        }
        Notice::OwnerFrozen { id } => about(
            &id.node_id,
            Warning,
            "has more keys or bytes than this node's limits allow; this node no longer updates its \
             keys"
                .into(),
        ),
        Notice::NodeRejected { node_id, reason } => {
            about(node_id, Warning, format!("not admitted: {}", words(reason)))
        }
        Notice::RejectedByPeer { peer, reason } => {
            about(peer, Warning, format!("rejects this node: {}", words(reason)))
        }
        Notice::UnsupportedVersion { peer, addr, .. } => {
            let text = "has no wire version in common with this node; upgrade the older one";
            match (peer, addr) {
                (Some(peer), _) => about(peer, Warning, text.into()),
                (None, Some(addr)) => this(Warning, format!("a peer at {} {text}", addr.ip())),
                (None, None) => this(Warning, format!("a peer {text}")),
            }
        }
        Notice::IdentityMismatch { claimed, verified } => about(
            verified,
            Warning,
            format!("was rejected: it claims to be {claimed}, but its certificate is for another node"),
        ),
        Notice::Liar { peer, about: node_id } => about(
            peer,
            Bad,
            format!(
                "forged a statement of {node_id}: ignored for an hour; find out who controls it, \
                 and revoke its certificate"
            ),
        ),
        Notice::TwoHistories { id, .. } => about(
            &id.node_id,
            Warning,
            "signed two different states with the same version; it may be a cloned VM, or \
             malicious"
                .into(),
        ),
        Notice::CredentialRejected { node_id, reason, .. } => {
            about(node_id, Warning, format!("not admitted: {reason}"))
        }
        Notice::NoLongerTrusted { node_id, reason } => {
            about(node_id, Warning, format!("removed: no longer trusted: {reason}"))
        }
        Notice::DiedWhileRestarting { node_id, .. } => {
            about(node_id, Bad, "removed: it died before its new state had arrived".into())
        }
        Notice::NoCredential { reason } => {
            this(Bad, format!("this node has no valid credential, and only observes: {reason}"))
        }
        Notice::NoNotary => this(
            Bad,
            "signed state is off, so members can forge each other's keys; this node's transport \
             must forward notary()".into(),
        ),
        Notice::NoVerifiedPeer => this(
            Bad,
            "messages without a verified peer are dropped; this node's transport has a notary, so \
             it must authenticate each sender and call with_peer()".into(),
        ),
        Notice::UnsignedState { peer } => about(
            peer,
            Warning,
            "not admitted: it does not sign its state; its transport must forward notary()".into(),
        ),
        Notice::EntryTooLarge { id, .. } => about(
            &id.node_id,
            Warning,
            "has a key-value pair that is too large for this node's transport, and is not forwarded"
                .into(),
        ),
        _ => return None,
    })
}

/// Converts `TooManyNodes` to "too many nodes".
fn words(reason: &impl std::fmt::Debug) -> String {
    let mut words = String::new();
    for letter in format!("{reason:?}").chars() {
        if letter.is_uppercase() && !words.is_empty() {
            words.push(' ');
        }
        words.extend(letter.to_lowercase());
    }
    words
}

/// Only `Unreachable` shows the port. The others omit it, because repeated attempts of the same
/// peer have different ones.
fn of_peer(report: &Report) -> Option<Entry> {
    let owned = |node_id: &Option<std::sync::Arc<str>>| node_id.as_deref().map(str::to_owned);
    Some(match report {
        Report::Unreachable { node_id: Some(node_id), addr, reason } => {
            (Some(node_id.to_string()), Info, format!("unreachable at {addr}: {reason}"))
        }
        Report::RejectedByPeer { node_id, addr, reason } => {
            let who = if node_id.is_some() { String::new() } else { format!("{} ", addr.ip()) };
            (owned(node_id), Warning, format!("{who}rejects this node: {reason}"))
        }
        Report::IdentityRejected { addr, expected, presented, reason } => {
            let who = match (expected.as_deref(), presented.as_deref()) {
                // The page looks for this beginning.
                (Some(node_id), _) => node_id,
                (None, Some(name)) if reason.contains(name) => "a peer",
                (None, Some(name)) => name,
                (None, None) => "a peer without a name",
            };
            let text = format!("rejected {who} at {}: {reason}", addr.ip());
            (owned(expected), Warning, text)
        }
        _ => return None,
    })
}

fn of_credentials(report: &CredentialsReport) -> Option<Entry> {
    Some(match report {
        CredentialsReport::Reloaded { .. } => {
            (None, Good, "this node's certificate and CAs were reloaded".into())
        }
        CredentialsReport::ReloadFailed { reason } => {
            (None, Warning, format!("the new certificate or CAs cannot be used: {reason}"))
        }
        CredentialsReport::Expiring { not_after } => {
            let text = match not_after.duration_since(SystemTime::now()) {
                Ok(left) => {
                    format!(
                        "this node's certificate or its CA expires in {}; renew it",
                        Brief(left)
                    )
                }
                Err(_) => "this node's certificate or its CA has expired; renew it".into(),
            };
            (None, Warning, text)
        }
        CredentialsReport::StaleRevocationList { issuer, .. } => {
            (None, Warning, format!("the revocation list of {issuer} is outdated"))
        }
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operators_read_which_member_forges_or_is_no_longer_trusted() {
        let shown = |notice| entry(&OperatorNotice::Node(notice)).expect("it is shown").1;
        let liar = shown(Notice::Liar { peer: "mallory".into(), about: "a".into() });
        assert_eq!((liar.level, liar.node_id.as_deref()), (Bad, Some("mallory")));
        assert!(liar.text.starts_with("forged a statement of a: "), "{}", liar.text);
        let removed = shown(Notice::NoLongerTrusted { node_id: "b".into(), reason: "x".into() });
        assert_eq!(removed.node_id.as_deref(), Some("b"));
        assert_eq!(removed.text, "removed: no longer trusted: x");
        let silenced = shown(Notice::NoCredential { reason: "x".into() });
        assert_eq!((silenced.level, silenced.node_id), (Bad, None));
    }
}
