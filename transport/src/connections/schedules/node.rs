//! A hub, and a stand-in for the gossip layer, which sends each peer a request in every round.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::mpsc::unbounded_channel;
use tokio::time::{Instant, interval_at};

use super::checks::{self, Defect, QUEUE_BYTES, Violation};
use super::network::{Endpoint, NODE_IDS, Network};
use super::protocol::{Scripted, listen};
use super::schedule::Carriers;
use crate::connections::{ConnectionConfig, ConnectionSender, Hub, OpenSockets};
use crate::{
    Destination, Inbound, InboundMessage, Inbox, TransportReceiver as _, TransportSender as _,
};

const ROUND: Duration = Duration::from_millis(500);

pub(super) struct Node {
    pub(super) index: usize,
    pub(super) sender: ConnectionSender,
    pub(super) running_dials: Arc<AtomicUsize>,
    /// When each request without a reply was sent, by peer and round.
    pub(super) unanswered: Mutex<BTreeMap<(usize, u32), Instant>>,
    /// Where [`checks::refusal`] has failed, for the cluster to collect.
    pub(super) false_refusal: Mutex<Option<Violation>>,
    network: Arc<Network>,
}

pub(super) fn destination(network: &Network, node: usize) -> Destination {
    let moved_to = *network.moved_to.lock().unwrap();
    let is_advertised = |at: &Endpoint| moved_to.is_none_or(|family| family == at.family);
    let advertised = Endpoint::all_of(node).into_iter().filter(is_advertised);
    Destination::node(NODE_IDS[node], advertised.map(Endpoint::addr))
}

impl Node {
    pub(super) fn open(network: &Arc<Network>, index: usize) -> (Self, Inbox) {
        match network.carriers {
            Carriers::PreferredOnly => Self::open_with::<false>(network, index),
            Carriers::Both => Self::open_with::<true>(network, index),
        }
    }

    fn open_with<const HAS_FALLBACK: bool>(network: &Arc<Network>, index: usize) -> (Self, Inbox) {
        let running_dials = Arc::default();
        let protocol = Scripted::<HAS_FALLBACK> {
            node: index,
            network: Arc::clone(network),
            running_dials: Arc::clone(&running_dials),
        };
        let mut config = ConnectionConfig::default();
        if network.defect != Some(Defect::IgnoresQueueLimit) {
            config.send_queue_bytes = QUEUE_BYTES;
        }
        let locals = Endpoint::all_of(index).map(Endpoint::addr).into();
        let (hub, inbox) =
            Hub::new(protocol, config, NODE_IDS[index].into(), locals, OpenSockets::default(), 64);

        let (listener, clients) = unbounded_channel();
        network.set_listener(index, Some(listener));
        hub.spawn(listen(Arc::clone(&hub), clients));

        let node = Self {
            index,
            sender: ConnectionSender::start(hub).unwrap(),
            running_dials,
            unanswered: Mutex::default(),
            false_refusal: Mutex::default(),
            network: Arc::clone(network),
        };
        (node, inbox)
    }

    pub(super) async fn gossip(self: Arc<Self>, mut inbox: Inbox, first_round: Instant) {
        let mut rounds = interval_at(first_round, ROUND);
        let mut round = 0;
        loop {
            tokio::select! {
                biased;
                _ = rounds.tick() => {
                    round += 1;
                    self.send_requests(round);
                }
                inbound = inbox.recv() => self.handle(inbound.unwrap()),
            }
        }
    }

    pub(super) fn send(&self, to: &Destination, message: impl Into<Bytes>) {
        if let Err(error) = self.sender.send(to, message.into()) {
            self.network.record(format!("n{}: cannot send, {error:?}", self.index));
        }
    }

    fn send_requests(&self, round: u32) {
        for peer in self.network.peers_of(self.index) {
            self.unanswered.lock().unwrap().insert((peer, round), Instant::now());
            self.send(&destination(&self.network, peer), format!("request {round}"));
        }
    }

    fn handle(&self, inbound: Inbound) {
        if let Inbound::Message(message) = &inbound {
            return self.handle_message(message);
        }

        self.network.record(format!("n{}: {inbound:?}", self.index));
        if let Inbound::Refused { addr, .. } = inbound
            && let Err(violation) = checks::refusal(&self.network, self.index, Endpoint::at(addr))
        {
            self.false_refusal.lock().unwrap().get_or_insert(violation);
        }
    }

    fn handle_message(&self, message: &InboundMessage) {
        let peer = Endpoint::at(message.from.remote()).node;
        let text = std::str::from_utf8(&message.bytes).unwrap();
        self.network.record(format!("n{}: receives {text:.12} from n{peer}", self.index));

        if let Some(round) = text.strip_prefix("request ") {
            self.send(
                &destination(&self.network, peer).with_reply(message.from),
                format!("reply {round}"),
            );
        } else if let Some(round) = text.strip_prefix("reply ") {
            self.unanswered.lock().unwrap().remove(&(peer, round.parse().unwrap()));
        }
    }
}
