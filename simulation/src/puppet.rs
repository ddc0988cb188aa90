//! A fake node that sends any message a test wants.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use chitchat_protocol::digest::{
    BUCKET, Cell, Digest, HEARTBEAT_WRAP, Heartbeat, Heartbeats, LogState, Scope, Versions,
    short_hash,
};
use chitchat_protocol::message::{Content, Gossip, Header, Message, SelfReport, SenderEntry};
use chitchat_protocol::wire::{VersionRange, cluster_id_hash};
use chitchat_protocol::{DeltaEntry, DeltaOp, Head, Incarnation, LogDelta, NodeId, Notary};

use crate::{Captured, HostId, Sim};

/// What a puppet claims to know of a node.
#[derive(Clone, Debug)]
pub struct Claim {
    /// The node.
    pub node_id: String,
    /// Its incarnation.
    pub incarnation: Incarnation,
    /// Its heartbeat.
    pub heartbeat: u64,
    /// The heartbeat's age.
    pub age: Option<Duration>,
    /// The version of its log.
    pub version: u64,
}

/// A fake node. All fields are sent unchecked.
#[derive(Clone, Debug)]
pub struct Puppet {
    /// Its address, which also receives replies.
    pub addr: SocketAddr,
    /// The claimed cluster.
    pub cluster_id: String,
    /// The claimed node id.
    pub node_id: String,
    /// The node id in its certificate, if it has one.
    pub verified: Option<NodeId>,
    /// Its signing key, if it has one.
    pub notary: Option<Arc<dyn Notary>>,
    /// The claimed incarnation.
    pub incarnation: Incarnation,
    /// The claimed heartbeat.
    pub heartbeat: u64,
    /// The claimed age of the heartbeat.
    pub age: Duration,
    /// The claimed length of the log.
    pub version: u64,
    /// The latest token that it has received, which proves its address.
    pub token: u64,
    /// What it claims to know of the receiver.
    pub about_you: Option<SelfReport<'static>>,
    /// The address at which it claims to see the receiver.
    pub your_addr: Option<SocketAddr>,
    /// Nonce of its next question.
    pub nonce: u64,
    /// Bytes of deltas that it asks for.
    pub wants: u64,
}

impl Puppet {
    /// Creates a puppet with this name and its own address.
    pub fn new(node_id: &str, number: u16) -> Puppet {
        let [high, low] = number.to_be_bytes();
        Puppet {
            addr: SocketAddr::from(([172, 16, high, low], 7280)),
            cluster_id: "sim".to_owned(),
            node_id: node_id.to_owned(),
            verified: None,
            notary: None,
            incarnation: Incarnation { generation_id: 1_800_000_000_000, boot: 77 },
            heartbeat: 1,
            age: Duration::ZERO,
            version: 3,
            token: 0,
            about_you: None,
            your_addr: None,
            nonce: 1_000,
            wants: 60_000,
        }
    }

    /// A puppet with a certificate of its own, which the first host takes for a live node with
    /// these keys.
    pub fn member(sim: &mut Sim, node_id: &str, keys: &[(&str, &str)]) -> Puppet {
        // The checker does not know puppets.
        sim.checker = None;
        let mut puppet = Puppet::new(node_id, 1);
        let is_verified = sim.verified || sim.ca.is_some();
        puppet.verified = is_verified.then(|| NodeId::from(node_id));
        puppet.notary = sim.ca.as_ref().map(|ca| ca.notary(node_id) as Arc<dyn Notary>);
        let addr = puppet.addr.to_string();
        let log: Vec<_> = [("\0addrs", &*addr)].into_iter().chain(keys.iter().copied()).collect();
        puppet.join(sim, 0, &log);
        assert!(sim.host(0).lists_live(node_id), "{}", sim.describe());
        puppet
    }

    /// Creates a message.
    pub fn message(&self, nonce: u64, echo: u64, content: Content<'static>) -> Message<'static> {
        Message {
            header: Header {
                cluster_id_hash: cluster_id_hash(&self.cluster_id),
                nonce,
                echo,
                versions: VersionRange::BUILD,
                gossip_interval: Duration::from_millis(500),
                sender: SenderEntry {
                    node_id: self.node_id.clone().into(),
                    incarnation: self.incarnation,
                    place: None,
                    heartbeat: self.heartbeat,
                    age: self.age,
                    version: self.version,
                },
                observer: false,
                your_addr: self.your_addr,
                about_you: self.about_you.clone(),
            },
            content,
        }
    }

    /// Creates a request that claims to know exactly these nodes.
    pub fn request(&mut self, mut claims: Vec<Claim>) -> Vec<u8> {
        self.nonce += 1;
        claims.sort_by(|a, b| a.node_id.cmp(&b.node_id));
        let cluster = cluster_id_hash(&self.cluster_id);
        let hash = |it: &Claim| short_hash(cluster, self.nonce, &it.node_id, &it.incarnation);
        let hashes = claims.iter().map(hash).collect();
        let state = |(position, it): (u32, &Claim)| LogState {
            position,
            version: it.version,
            progress: None,
        };
        let live = |it: &Claim| {
            let heartbeat = u8::try_from(it.heartbeat % u64::from(HEARTBEAT_WRAP)).unwrap();
            Cell::Live { heartbeat, age: 0 }
        };
        let have = Digest {
            scope: Scope::Range { start: "".into(), end: None, hashes },
            heartbeats: Heartbeats {
                cells: claims.iter().map(live).collect(),
                ..Heartbeats::default()
            },
            versions: Versions {
                hashes: vec![0; claims.len().div_ceil(BUCKET)],
                listed: (0..).zip(&claims).map(state).collect(),
            },
        };
        let gossip = Gossip { have: Some(have), wants: self.wants, ..Gossip::default() };
        self.message(self.nonce, self.token, Content::Gossip(gossip)).encode()
    }

    /// Creates a reply to the request with the nonce `echo`, or an unsolicited one.
    pub fn reply(&self, echo: u64, give: Vec<LogDelta<'static>>) -> Vec<u8> {
        let gossip = Gossip { is_reply: true, give, wants: 60_000, ..Gossip::default() };
        self.message(1, echo, Content::Gossip(gossip)).encode()
    }

    /// Creates a push.
    pub fn push(&self, give: Vec<LogDelta<'static>>) -> Vec<u8> {
        self.message(2, 0, Content::Gossip(Gossip { give, ..Gossip::default() })).encode()
    }

    /// Creates a push with heartbeats of others, and nothing else.
    pub fn push_heartbeats(&self, claims: &[Claim]) -> Vec<u8> {
        let cluster = cluster_id_hash(&self.cluster_id);
        let hash = |it: &Claim| short_hash(cluster, 4, &it.node_id, &it.incarnation);
        let hashes = claims.iter().map(hash).collect();
        let have = Digest {
            scope: Scope::Hashes { nonce: 4, hashes },
            heartbeats: Heartbeats { listed: heartbeats(claims), ..Heartbeats::default() },
            ..Digest::default()
        };
        let gossip = Gossip { have: Some(have), ..Gossip::default() };
        self.message(4, 0, Content::Gossip(gossip)).encode()
    }

    /// The end of an exchange, with the last token.
    pub fn follow_up(&self, give: Vec<LogDelta<'static>>) -> Vec<u8> {
        self.message(3, self.token, Content::Gossip(Gossip { give, ..Gossip::default() })).encode()
    }

    /// Creates a claim about a node.
    pub fn claim(node_id: &str, incarnation: Incarnation, heartbeat: u64, version: u64) -> Claim {
        let (node_id, age) = (node_id.to_owned(), Some(Duration::ZERO));
        Claim { node_id, incarnation, heartbeat, age, version }
    }

    /// Creates a delta that sets keys at consecutive versions above `from`. From 0, it is a full
    /// state.
    pub fn delta(
        node_id: &str,
        incarnation: Incarnation,
        heartbeat: u64,
        from: u64,
        keys: &[(&str, &str)],
    ) -> LogDelta<'static> {
        let to = from + keys.len() as u64;
        let mut entries: Vec<DeltaEntry<'static>> = Vec::new();
        for (version, (key, value)) in (from + 1..).zip(keys) {
            // Of a key that occurs several times, a state has only the last value.
            entries.retain(|earlier| earlier.key != *key);
            entries.push(DeltaEntry {
                key: (*key).to_owned().into(),
                version,
                op: DeltaOp::Set { value: (*value).to_owned().into(), lease: None },
            });
        }
        LogDelta {
            node_id: node_id.to_owned().into(),
            incarnation,
            heartbeat,
            age: Some(Duration::ZERO),
            credential: None,
            head: Head::of_state(to, &entries),
            from,
            to,
            kept: Vec::new(),
            entries,
        }
    }

    /// Signs the delta if the puppet has a key.
    pub fn signed(&self, mut delta: LogDelta<'static>) -> LogDelta<'static> {
        if let Some(notary) = &self.notary {
            delta.sign(&self.cluster_id, &**notary).expect("it never fails");
        }
        delta
    }

    /// The puppet's own log with these keys.
    pub fn own_log(&mut self, keys: &[(&str, &str)]) -> LogDelta<'static> {
        // Every node has at least one entry of the protocol itself.
        let log: Vec<_> = [("\0wire", "2-2")].into_iter().chain(keys.iter().copied()).collect();
        self.version = log.len() as u64;
        self.signed(Puppet::delta(&self.node_id, self.incarnation, self.heartbeat, 0, &log))
    }

    /// Sends a host a request with the next heartbeat, and returns the immediate replies.
    pub fn beat(&mut self, sim: &mut Sim, to: HostId) -> Vec<Captured> {
        self.heartbeat += 1;
        let request = self.request(Vec::new());
        self.say(sim, to, &request)
    }

    /// Sends bytes to a host, and returns the immediate replies. Keeps the latest token.
    pub fn say(&mut self, sim: &mut Sim, to: HostId, bytes: &[u8]) -> Vec<Captured> {
        let before = sim.tap.take();
        sim.tap = Some(Vec::new());
        match &self.verified {
            Some(peer) => sim.inject_from(to, self.addr, peer.clone(), bytes),
            None => sim.inject(to, self.addr, bytes),
        }
        let heard = sim.tap.take().unwrap_or_default();
        sim.tap = before;
        let answers: Vec<Captured> =
            heard.into_iter().filter(|message| message.to == self.addr).collect();
        for answer in &answers {
            if let Ok(envelope) = chitchat_protocol::wire::Envelope::parse(&answer.bytes)
                && envelope.nonce != 0
            {
                self.token = envelope.nonce;
            }
        }
        answers
    }

    /// Makes a host accept the puppet as a live node with these keys, by replying to the host's
    /// requests once.
    pub fn join(&mut self, sim: &mut Sim, host: HostId, keys: &[(&str, &str)]) {
        // The first reply contains the token that proves the address in the second request.
        for _ in 0..2 {
            self.heartbeat += 1;
            let request = self.request(Vec::new());
            self.say(sim, host, &request);
            let log = self.own_log(keys);
            let follow_up = self.follow_up(vec![log]);
            self.say(sim, host, &follow_up);
        }
    }
}

fn heartbeats(claims: &[Claim]) -> Vec<Heartbeat> {
    let heartbeat = |(position, it): (u32, &Claim)| Heartbeat {
        position,
        heartbeat: it.heartbeat,
        age: it.age,
    };
    (0..).zip(claims).map(heartbeat).collect()
}
