//! A member that a client calls, and what gossip reports about it.

use std::net::SocketAddr;
use std::sync::Arc;

use crate::{
    ClusterStateSnapshot, NodeId, NodeStatus, PeerStream, StreamError, WeakChitchatHandle,
};

/// A member's addresses, or `None` if it is unknown.
pub(super) type Addrs = Option<Arc<[SocketAddr]>>;

/// The settings of a client.
#[derive(Clone, Debug)]
pub(super) struct Caller {
    pub(super) node: WeakChitchatHandle,
    pub(super) service: Arc<str>,
    pub(super) fails_when_dead: bool,
}

pub(super) struct Member {
    pub(super) caller: Caller,
    pub(super) node_id: NodeId,
}

impl Member {
    /// Opens a stream, and returns it with the addresses that were dialled. All requests wait for
    /// this, so it starts again if those change.
    pub(super) async fn connect(&self) -> Result<(PeerStream, Addrs), StreamError> {
        loop {
            let node = self.caller.node.upgrade().ok_or(StreamError::Closed)?;
            let mut members = node.live_nodes_watcher();
            let dialled = self.addrs(&members.current());
            let connecting = node.connect(&self.node_id, &self.caller.service);
            drop(node);

            tokio::select! {
                biased;
                connected = connecting => return Ok((connected?, dialled)),
                Ok(_) = members.wait_for(|snapshot| self.addrs(snapshot) != dialled) => {}
            }
        }
    }

    pub(super) fn is_alive(&self) -> bool {
        self.caller.node.upgrade().is_some_and(|node| self.is_alive_in(&node.snapshot()))
    }

    /// Returns whether gossip gives no reason to doubt a connection to these addresses.
    pub(super) fn is_alive_at(&self, dialled: &Addrs) -> bool {
        let Some(node) = self.caller.node.upgrade() else { return false };
        let snapshot = node.snapshot();
        self.is_alive_in(&snapshot) && self.addrs(&snapshot) == *dialled
    }

    /// Returns why the requests on a silent connection should stop waiting, if they should.
    pub(super) fn why_gone(&self) -> Option<&'static str> {
        if self.is_alive() {
            None
        } else if self.is_port_closed() {
            Some("the peer is silent, and its port is closed")
        } else {
            self.caller.fails_when_dead.then_some("the peer is silent, and is not alive")
        }
    }

    /// Unlike a timeout, this distinguishes a process that has exited from a pause or a partition.
    fn is_port_closed(&self) -> bool {
        let Some(node) = self.caller.node.upgrade() else { return false };
        let health = node.node_health(self.node_id.as_str()).ok().flatten();
        health.is_some_and(|health| health.port_closed)
    }

    fn is_alive_in(&self, snapshot: &ClusterStateSnapshot) -> bool {
        snapshot.node(&self.node_id).is_some_and(|state| state.status() == NodeStatus::Alive)
    }

    fn addrs(&self, snapshot: &ClusterStateSnapshot) -> Addrs {
        snapshot.node(&self.node_id).map(|state| Arc::clone(state.advertise_addrs()))
    }
}
