//! memberlist 0.8 as it is published: UDP for most messages, TCP for whole states.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use anyhow::Context as _;
use memberlist::delegate::{CompositeDelegate, EventDelegate, NodeDelegate, VoidDelegate};
use memberlist::net::NetTransportOptions;
use memberlist::proto::{MaybeResolvedAddress, Meta, NodeId, NodeState};
use memberlist::tokio::{TokioSocketAddrResolver, TokioTcp, TokioTcpMemberlist};
use tokio::time::{sleep, timeout};

use crate::subject::{NodeSpec, OnChange, Peer, Subject, TransportKind};

/// A seed that is not there yet is asked again after this.
const ASK_AGAIN: Duration = Duration::from_millis(100);
/// Longer than joining takes.
const PATIENCE: Duration = Duration::from_mins(1);

pub(crate) struct Memberlist;

pub(crate) struct Node {
    members: TokioTcpMemberlist<NodeId, TokioSocketAddrResolver, Delegate>,
    value: Arc<Value>,
    on_change: Arc<OnceLock<OnChange>>,
}

type Void = VoidDelegate<NodeId, SocketAddr>;
type Delegate = CompositeDelegate<NodeId, SocketAddr, Void, Void, Changes, Void, Arc<Value>, Void>;

/// What the node publishes, as metadata.
#[derive(Default)]
struct Value(Mutex<Meta>);

impl NodeDelegate for Value {
    async fn node_meta(&self, _limit: usize) -> Meta {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

/// Reports what others publish.
struct Changes(Arc<OnceLock<OnChange>>);

impl EventDelegate for Changes {
    type Id = NodeId;
    type Address = SocketAddr;

    async fn notify_join(&self, _node: Arc<NodeState<NodeId, SocketAddr>>) {}

    async fn notify_leave(&self, _node: Arc<NodeState<NodeId, SocketAddr>>) {}

    async fn notify_update(&self, node: Arc<NodeState<NodeId, SocketAddr>>) {
        if let (Some(on_change), Ok(value)) = (self.0.get(), str::from_utf8(node.meta())) {
            on_change(node.id().as_str(), "", value);
        }
    }
}

impl Subject for Memberlist {
    const NAME: &'static str = "memberlist 0.8.5";
    type Network = ();
    type Node = Node;

    fn network(kind: TransportKind, _seed: u64) -> anyhow::Result<()> {
        anyhow::ensure!(kind == TransportKind::Udp, "memberlist is measured over UDP and TCP only");
        Ok(())
    }

    async fn spawn(_network: &(), spec: NodeSpec) -> anyhow::Result<Node> {
        let addr = spec.peer.addr;
        let mut transport = NetTransportOptions::<_, TokioSocketAddrResolver, TokioTcp>::new(
            NodeId::new(spec.peer.node_id)?,
        );
        transport.add_bind_address(addr);
        let (value, on_change) = (Arc::default(), Arc::default());
        let delegate = CompositeDelegate::new()
            .with_event_delegate(Changes(Arc::clone(&on_change)))
            .with_node_delegate(Arc::clone(&value));
        let mut options = memberlist::Options::lan();
        if let Some(interval) = spec.interval {
            options = options.with_probe_interval(interval);
        }
        let members = TokioTcpMemberlist::with_delegate(delegate, transport, options).await?;
        if let Some(seed) = spec.seeds.into_iter().find(|seed| *seed != addr) {
            let joined = async {
                while members.join(MaybeResolvedAddress::Resolved(seed)).await.is_err() {
                    sleep(ASK_AGAIN).await;
                }
            };
            timeout(PATIENCE, joined).await.context("the seed does not answer")?;
        }
        Ok(Node { members, value, on_change })
    }

    async fn kill(node: Node) {
        // Without leaving: nobody is told. Fails only if the sockets are closed already.
        let _ = node.members.shutdown().await;
    }

    async fn live(node: &Node) -> usize {
        node.members.num_online_members().await
    }

    async fn is_live(node: &Node, peer: &Peer) -> bool {
        node.members
            .online_members()
            .await
            .iter()
            .any(|member| member.id().as_str() == peer.node_id)
    }

    async fn set(node: &Node, _key: String, value: String) {
        let meta = Meta::try_from(value).expect("a short value");
        *node.value.0.lock().unwrap_or_else(PoisonError::into_inner) = meta;
        // Waits until the change was sent as often as it ever will be.
        let _ = node.members.update_node(PATIENCE).await;
    }

    async fn on_change(node: &Node, _prefix: &str, callback: OnChange) {
        // Fails if there is one already: a measurement has one.
        let _ = node.on_change.set(callback);
    }
}
