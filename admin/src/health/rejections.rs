//! Remembers why a node and its peers have lately rejected each other.
//!
//! A rejection leaves no state in the node, only a notice. It is repeated with each attempt to
//! connect, so one that is not repeated is over, and so is one of a peer that has connected since.
//!
//! Only seeds and members count, including members that were removed as untrusted. Anybody can fail
//! a handshake, which says nothing about this node.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use chitchat::__internal::{has_untrusted_member_at, restart_on_panic};
use chitchat::protocol::message::Rejection;
use chitchat::transport::{Report, UnreachableReason};
use chitchat::{ChitchatHandle, NodeState, Notice, NoticeStream, OperatorNotice};
use tokio::runtime::Handle;
use tokio::sync::Mutex as AsyncMutex;
use tokio::time::Instant;

/// Transports repeat a report after ten seconds, and a pause between attempts.
const LIFETIME: Duration = Duration::from_secs(30);

/// Who has rejected whom, and for what.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Cause {
    OwnClockAhead,
    OwnClockBehind,
    ByPeer,
    /// This node does not trust the credentials of a seed or member.
    UntrustedPeer,
}

/// The other side of a failed handshake.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Peer {
    Member(Arc<str>),
    At(SocketAddr),
}

/// Without a peer if it was not a handshake that failed: such a peer may well be connected.
type Subject = (Cause, Option<Peer>);

/// The last rejection of each cause and peer: its time, and who was involved.
#[derive(Debug)]
pub(crate) struct Rejections {
    node: ChitchatHandle,
    last: Mutex<BTreeMap<Subject, (Instant, String)>>,
    /// The last seed that had no time for a handshake.
    busy_seed: Mutex<Option<(Instant, SocketAddr)>>,
    /// The last stalled handshake with a seed, as a text that includes the remedy.
    seed_failure: Mutex<Option<(Instant, String)>>,
}

impl Rejections {
    /// Follows the node's notices, if there is a runtime.
    pub(crate) fn follow(node: &ChitchatHandle) -> Arc<Rejections> {
        let rejections = Arc::new(Rejections {
            node: node.clone(),
            last: Mutex::default(),
            busy_seed: Mutex::default(),
            seed_failure: Mutex::default(),
        });
        let weak = Arc::downgrade(&rejections);
        let notices = Arc::new(AsyncMutex::new(node.notices()));
        let record = move || record_all(weak.clone(), Arc::clone(&notices));
        if let Ok(runtime) = Handle::try_current() {
            runtime.spawn(restart_on_panic("recording rejections", record));
        }
        rejections
    }

    /// Whether the notice is about an address that is neither a member's nor a seed's.
    fn is_about_stranger(&self, notice: &OperatorNotice) -> bool {
        match notice {
            OperatorNotice::Transport(Report::IdentityRejected {
                addr, expected: None, ..
            }) => !self.is_sought(addr),
            OperatorNotice::Transport(
                Report::RejectedByPeer { addr, node_id: None, .. }
                | Report::Unreachable { addr, node_id: None, .. },
            ) => !self.node.seed_addrs().contains(addr),
            _ => false,
        }
    }

    /// Whether a seed has this address, or a member that was removed as untrusted.
    fn is_sought(&self, addr: &SocketAddr) -> bool {
        self.node.seed_addrs().contains(addr) || has_untrusted_member_at(&self.node, addr)
    }

    fn is_former_seed(&self, peer: &Peer) -> bool {
        matches!(peer, Peer::At(addr) if !self.is_sought(addr))
    }

    fn record(&self, notice: OperatorNotice) {
        if self.is_about_stranger(&notice) {
            return;
        }
        if let OperatorNotice::Transport(Report::Unreachable { node_id: None, addr, reason }) =
            &notice
        {
            self.record_unreachable_seed(*addr, reason);
        } else if let Some((subject, details)) = classify(notice) {
            let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
            last.retain(|_, (at, _)| at.elapsed() < LIFETIME);
            last.insert(subject, (Instant::now(), details));
        }
    }

    fn record_unreachable_seed(&self, addr: SocketAddr, reason: &UnreachableReason) {
        let now = Instant::now();
        match reason {
            UnreachableReason::Busy => {
                *self.busy_seed.lock().unwrap_or_else(PoisonError::into_inner) = Some((now, addr));
            }
            UnreachableReason::HandshakeStalled => {
                *self.seed_failure.lock().unwrap_or_else(PoisonError::into_inner) =
                    Some((now, format!("at {addr}, {reason}")));
            }
            _ => {}
        }
    }

    pub(crate) fn seed_failure(&self) -> Option<String> {
        let last = self.seed_failure.lock().unwrap_or_else(PoisonError::into_inner);
        last.as_ref().filter(|(at, _)| at.elapsed() < LIFETIME).map(|(_, text)| text.clone())
    }

    pub(crate) fn busy_seed(&self) -> Option<SocketAddr> {
        let last = *self.busy_seed.lock().unwrap_or_else(PoisonError::into_inner);
        last.filter(|(at, _)| at.elapsed() < LIFETIME).map(|(_, addr)| addr)
    }

    /// The rejections that are not over.
    fn current(&self) -> MutexGuard<'_, BTreeMap<Subject, (Instant, String)>> {
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        last.retain(|(_, peer), (at, _)| {
            let age = at.elapsed();
            let is_over = |peer| self.was_heard_within(peer, age) || self.is_former_seed(peer);
            age < LIFETIME && !peer.as_ref().is_some_and(is_over)
        });
        last
    }

    /// The latest rejection of each cause that is not over.
    pub(crate) fn recent(&self) -> Vec<(Cause, String)> {
        let last = self.current();
        let mut recent: Vec<_> = last.iter().collect();
        recent.sort_by_key(|((cause, _), (at, _))| (*cause, Reverse(*at)));
        recent.dedup_by_key(|((cause, _), _)| *cause);
        recent.into_iter().map(|((cause, _), (_, details))| (*cause, details.clone())).collect()
    }

    /// Why handshakes with members fail, by their node ids.
    pub(crate) fn of_members(&self) -> BTreeMap<String, String> {
        let snapshot = self.node.snapshot();
        let describe = |((cause, peer), (_, details)): (&Subject, &(Instant, String))| {
            let member = match peer.as_ref()? {
                Peer::Member(node_id) => snapshot.node(node_id),
                Peer::At(addr) => snapshot.nodes().find(|it| it.advertise_addrs().contains(addr)),
            };
            Some((member?.id().node_id.to_string(), in_words(*cause, details)))
        };
        self.current().iter().filter_map(describe).collect()
    }

    /// Why handshakes with a member have failed during its `silence`, if they have.
    pub(crate) fn of_member(&self, state: &NodeState, silence: Duration) -> Option<String> {
        let addrs = state.advertise_addrs().iter().copied().map(Peer::At);
        let peers = addrs.chain([Peer::Member(state.id().node_id.as_str().into())]);
        let causes = [Cause::ByPeer, Cause::UntrustedPeer];
        let subjects = peers.flat_map(|peer| causes.map(|cause| (cause, Some(peer.clone()))));

        let last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        let found = subjects.filter_map(|subject| last.get_key_value(&subject));
        let current = found.filter(|(_, (at, _))| at.elapsed() < LIFETIME.min(silence));
        let ((cause, _), (_, details)) = current.max_by_key(|(subject, _)| *subject)?;
        Some(in_words(*cause, details))
    }

    fn was_heard_within(&self, peer: &Peer, time: Duration) -> bool {
        let was_heard = |node_id: &str| {
            self.node.node_health(node_id).ok().flatten().is_some_and(|it| it.silence < time)
        };
        match peer {
            Peer::Member(node_id) => was_heard(node_id),
            Peer::At(addr) => self.node.snapshot().nodes().any(|state| {
                state.advertise_addrs().contains(addr) && was_heard(&state.id().node_id)
            }),
        }
    }
}

/// Describes a rejection, with the member as its subject.
fn in_words(cause: Cause, details: &str) -> String {
    let verb = if cause == Cause::ByPeer { "rejects this node" } else { "rejected" };
    format!("{verb} at {details}")
}

async fn record_all(weak: Weak<Rejections>, notices: Arc<AsyncMutex<NoticeStream>>) {
    let mut notices = notices.lock().await;
    while let (Some(notice), Some(rejections)) = (notices.next().await, weak.upgrade()) {
        if let Ok(notice) = notice {
            rejections.record(notice);
        }
    }
}

fn classify(notice: OperatorNotice) -> Option<(Subject, String)> {
    use OperatorNotice::{Node, Transport};
    use Rejection::{GenerationFromTheFuture, TooManyNodes};

    let peer = |node_id: Option<_>, addr| Some(node_id.map_or(Peer::At(addr), Peer::Member));
    Some(match notice {
        Node(Notice::RejectedByPeer { peer, reason: GenerationFromTheFuture }) => {
            ((Cause::OwnClockAhead, None), format!("compared with {peer}"))
        }
        Node(Notice::NodeRejected { node_id, reason: GenerationFromTheFuture }) => {
            ((Cause::OwnClockBehind, None), format!("compared with {node_id}"))
        }
        Node(Notice::RejectedByPeer { peer, reason: TooManyNodes }) => {
            ((Cause::ByPeer, None), format!("{peer} has reached its limit max_nodes"))
        }
        Transport(Report::RejectedByPeer { node_id, addr, reason }) => {
            ((Cause::ByPeer, peer(node_id, addr)), format!("{addr}: {reason}"))
        }
        Transport(Report::IdentityRejected { expected, addr, reason, .. }) => {
            ((Cause::UntrustedPeer, peer(expected, addr)), format!("{}: {reason}", addr.ip()))
        }
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use chitchat::ChitchatConfig;
    use chitchat::transport::memory::MemoryNetwork;

    use super::*;

    #[tokio::test]
    async fn a_connectors_error_is_not_mistaken_for_a_remedy() {
        let config = ChitchatConfig::builder("test", "a").listen(["10.0.0.1:7280"]).build();
        let node = chitchat::spawn(config.unwrap(), MemoryNetwork::new(1).transport()).await;
        let rejections = Rejections::follow(&node.unwrap());
        let seed = SocketAddr::from(([10, 0, 0, 2], 7280));

        let error = UnreachableReason::Other("status 502, text/html; charset=utf-8".into());
        rejections.record_unreachable_seed(seed, &error);
        assert_eq!(rejections.seed_failure(), None);

        rejections.record_unreachable_seed(seed, &UnreachableReason::HandshakeStalled);
        assert!(rejections.seed_failure().is_some());
    }
}
