//! Remembers why a node and its peers have lately rejected each other.
//!
//! A rejection leaves no state in the node, only a notice. It is repeated with each attempt to
//! connect, so one that is not repeated is over.
//!
//! Only seeds and members count, including members that were removed as untrusted. Anybody can fail
//! a handshake, which says nothing about this node.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use chitchat::__internal::{has_untrusted_member_at, restart_on_panic};
use chitchat::protocol::message::Rejection;
use chitchat::transport::{Report, UnreachableReason};
use chitchat::{ChitchatHandle, Notice, NoticeStream, OperatorNotice};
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

/// The last rejection of each cause: its time, and who was involved.
#[derive(Debug)]
pub(crate) struct Rejections {
    node: ChitchatHandle,
    last: Mutex<BTreeMap<Cause, (Instant, String)>>,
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
            }) => {
                !self.node.seed_addrs().contains(addr) && !has_untrusted_member_at(&self.node, addr)
            }
            OperatorNotice::Transport(
                Report::RejectedByPeer { addr, node_id: None, .. }
                | Report::Unreachable { addr, node_id: None, .. },
            ) => !self.node.seed_addrs().contains(addr),
            _ => false,
        }
    }

    fn record(&self, notice: OperatorNotice) {
        if self.is_about_stranger(&notice) {
            return;
        }
        if let OperatorNotice::Transport(Report::Unreachable { node_id: None, addr, reason }) =
            &notice
        {
            self.record_unreachable_seed(*addr, reason);
        } else if let Some((cause, details)) = classify(notice) {
            let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
            last.insert(cause, (Instant::now(), details));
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

    pub(crate) fn recent(&self) -> Vec<(Cause, String)> {
        let last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        let recent = last.iter().filter(|(_, (at, _))| at.elapsed() < LIFETIME);
        recent.map(|(cause, (_, details))| (*cause, details.clone())).collect()
    }
}

async fn record_all(weak: Weak<Rejections>, notices: Arc<AsyncMutex<NoticeStream>>) {
    let mut notices = notices.lock().await;
    while let (Some(notice), Some(rejections)) = (notices.next().await, weak.upgrade()) {
        if let Ok(notice) = notice {
            rejections.record(notice);
        }
    }
}

fn classify(notice: OperatorNotice) -> Option<(Cause, String)> {
    use OperatorNotice::{Node, Transport};
    use Rejection::{GenerationFromTheFuture, TooManyNodes};
    Some(match notice {
        Node(Notice::RejectedByPeer { peer, reason: GenerationFromTheFuture }) => {
            (Cause::OwnClockAhead, format!("compared with {peer}"))
        }
        Node(Notice::NodeRejected { node_id, reason: GenerationFromTheFuture }) => {
            (Cause::OwnClockBehind, format!("compared with {node_id}"))
        }
        Node(Notice::RejectedByPeer { peer, reason: TooManyNodes }) => {
            (Cause::ByPeer, format!("{peer} has reached its limit max_nodes"))
        }
        Transport(Report::RejectedByPeer { addr, reason, .. }) => {
            (Cause::ByPeer, format!("{addr}: {reason}"))
        }
        Transport(Report::IdentityRejected { addr, reason, .. }) => {
            (Cause::UntrustedPeer, format!("{}: {reason}", addr.ip()))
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
