//! A node among peers that send any message the input describes.

use std::collections::BTreeMap;
use std::time::Duration;

use chitchat_protocol::__internal::Inspector;
use chitchat_protocol::wire::Envelope;
use chitchat_protocol::{Event, Incarnation, Limits, LinkLimits};

use crate::forge::{self, Facts};
use crate::input::Input;
use crate::sim::{HostId, Puppet, Replayed, Sim};
use crate::transfers::{TransferPeer, long_value};

/// The tested node, and its honest peer.
pub(crate) const US: HostId = 0;
pub(crate) const PEER: HostId = 1;
const KEYS: [&str; 3] = ["a", "b", "c"];
const MAX_STEPS: usize = 128;
const MAX_TIME: Duration = Duration::from_secs(400);

/// If an input starts with this byte or a higher one, values are long, and most messages belong
/// to transfers.
pub const WITH_TRANSFERS: u8 = 224;

/// Sends forged, damaged and repeated messages of all kinds, including replies to the node's
/// requests. Meanwhile, the node writes, pauses, restarts, leaves, and its clock jumps.
///
/// The node must not panic or exceed its limits. Peers must not change its own keys, copies must
/// not go back, and events must match the changes.
pub fn node_hostile(data: &[u8]) {
    node_hostile_with(data, |_| {});
}

/// Like [`node_hostile`], with a change to the cluster at the end.
pub fn node_hostile_with(data: &[u8], sabotage: impl FnOnce(&mut Sim)) {
    let mut play = Play::new(Input::new(data));
    let begin = play.sim.now();
    for _ in 0..MAX_STEPS {
        let Some(kind) = play.input.next() else { break };
        if play.sim.now().since(begin) > MAX_TIME {
            break;
        }
        play.step(kind);
        play.check();
    }
    sabotage(&mut play.sim);
    play.sim.run_rounds(1);
    play.check();
    play.check_events();
}

/// So small that an input can reach them.
fn small_limits(limits: &mut Limits) {
    limits.max_nodes = 6;
    limits.max_key_len = 64;
    limits.max_value_len = 512;
    limits.max_keys_per_node = 16;
    limits.max_bytes_per_node = 4_096;
    limits.max_pending_exchanges = 8;
    limits.max_early_bytes = 4_096;
    limits.max_train_bytes = 16_384;
    limits.max_decompressed_len = 65_536;
    limits.max_removed_nodes = 2;
}

struct Play<'a> {
    sim: Sim,
    input: Input<'a>,
    puppets: [Puppet; 4],
    /// `None` below [`WITH_TRANSFERS`].
    transfer_peers: Option<[TransferPeer; 3]>,
    /// The node's own keys, without a time to live.
    own: BTreeMap<String, String>,
    /// The latest published incarnation and version of each member.
    shown: BTreeMap<String, (Incarnation, u64)>,
    /// Number of checked events.
    seen_events: usize,
    writes: u64,
}

impl<'a> Play<'a> {
    fn new(mut input: Input<'a>) -> Play<'a> {
        let setting = input.byte();
        let has_transfers = setting >= WITH_TRANSFERS;
        let link = LinkLimits::new(1_400, if has_transfers { 65_507 } else { 9_000 });
        let mut sim = Sim::cluster_with(u64::from(setting), 2, link, |config| {
            config.marked_for_deletion_grace_period = Duration::from_secs(2);
            config.dead_node_grace_period = Some(Duration::from_mins(1));
            config.reject_future_generations = setting & 1 == 0;
            small_limits(&mut config.limits);
            if has_transfers {
                config.limits.max_value_len = 6_000;
                config.limits.max_bytes_per_node = 20_000;
            }
        });
        // The checker does not know the content of forged messages.
        sim.checker = None;
        sim.tap = Some(Vec::new());
        // One with the honest peer's id, one with ours, and two with their own.
        let names = ["node-1", "node-0", "other", "p"];
        let puppets: [Puppet; 4] = std::array::from_fn(|index| {
            let number = u16::try_from(index).unwrap_or_default();
            Puppet::new(names[index], number)
        });
        let mut seeds = vec![Sim::addr_of(PEER)];
        seeds.extend(puppets.iter().map(|puppet| puppet.addr));
        sim.set_seeds(US, seeds);
        if has_transfers {
            sim.set(PEER, "long", &long_value(6_000));
        }
        sim.run_rounds(3);
        Play {
            sim,
            input,
            puppets,
            transfer_peers: has_transfers.then(|| [0, 1, 2].map(TransferPeer::new)),
            own: BTreeMap::new(),
            shown: BTreeMap::new(),
            seen_events: 0,
            writes: 0,
        }
    }

    fn step(&mut self, kind: u8) {
        if let Some(peers) = &mut self.transfer_peers
            && kind % 16 < 7
            && kind < 192
        {
            return peers[self.input.below(peers.len())].step(&mut self.sim, &mut self.input);
        }
        match kind % 16 {
            0..7 => self.say(),
            7 => self.damaged(),
            8 => {
                let from = self.puppets[self.input.below(4)].addr;
                let len = self.input.below(96);
                let body = self.input.take(len);
                let bytes = forge::envelope(&mut self.input, body);
                self.sim.inject(US, from, &bytes);
            }
            9..11 => {
                let time = Duration::from_millis(u64::from(self.input.byte()) * 4);
                self.sim.run_for(time);
            }
            11 => {
                let time = Duration::from_millis(u64::from(self.input.byte()) * 200);
                self.sim.run_for(time);
            }
            12 => {
                let pause = Duration::from_millis(u64::from(self.input.byte()) * 100);
                self.sim.stop_for(US, pause);
                self.sim.run_for(pause);
            }
            13 | 14 => self.write(),
            _ => self.end(),
        }
    }

    /// What puppets may know of the node: enough to be accepted.
    fn facts(&self, puppet: &Puppet) -> Facts {
        let own = self.sim.host(US).running();
        let tap = self.sim.tap.as_deref().unwrap_or_default();
        let nonces = tap.iter().rev().filter(|message| message.to == puppet.addr);
        let nonces = nonces.filter_map(|message| Envelope::parse(&message.bytes).ok());
        Facts {
            own: own.incarnation(),
            peer: self.sim.host(PEER).running().incarnation(),
            nonces: nonces.map(|envelope| envelope.nonce).take(4).collect(),
        }
    }

    fn say(&mut self) {
        let index = self.input.below(4);
        let mut puppet = self.puppets[index].clone();
        let facts = self.facts(&puppet);
        let message = forge::message(&mut self.input, &mut puppet, &facts);
        let bytes = message.encode();
        let verified = self.input.byte() < 24;
        puppet.verified = verified.then(|| puppet.node_id.as_str().into());
        // Immediate replies are recorded, and used by the next message.
        match &puppet.verified {
            Some(peer) => self.sim.inject_from(US, puppet.addr, peer.clone(), &bytes),
            None => self.sim.inject(US, puppet.addr, &bytes),
        }
        puppet.verified = None;
        self.puppets[index] = puppet;
    }

    /// Sends a real message with one changed byte, or truncated.
    fn damaged(&mut self) {
        let (index, at) = (usize::from(self.input.short()), usize::from(self.input.short()));
        let (value, from) = (self.input.byte(), self.puppets[self.input.below(4)].addr);
        let tap = self.sim.tap.as_deref().unwrap_or_default();
        let Some(message) = tap.get(index % tap.len().max(1)) else { return };
        let mut bytes = message.bytes.clone();
        let at = at % bytes.len().max(1);
        match value {
            0 => bytes.truncate(at),
            value => bytes[at] ^= value,
        }
        self.sim.inject(US, from, &bytes);
    }

    fn write(&mut self) {
        let (kind, key) = (self.input.byte(), KEYS[self.input.below(KEYS.len())]);
        self.writes += 1;
        let mut value = self.writes.to_string();
        if self.transfer_peers.is_some() {
            value += &long_value(self.input.below(24) * 250);
        }
        let ttl = Duration::from_millis(1 + u64::from(self.input.byte()) * 16);
        let own = &mut self.own;
        self.sim.with(US, |node, now| match kind % 8 {
            0..4 => {
                if node.set(key, &value, now).is_ok() {
                    own.insert(key.to_owned(), value);
                }
            }
            4..6 => {
                if node.delete(key, now).is_ok() {
                    own.remove(key);
                }
            }
            // A separate key, because the time of its expiry is unknown here.
            _ => drop(node.set_with_ttl("leased", &value, ttl, now)),
        });
    }

    /// Stops and restarts the node or its peer.
    fn end(&mut self) {
        match self.input.byte() {
            0..64 => self.sim.with(US, |node, now| node.leave(now)),
            64..128 => {
                self.sim.kill(PEER);
                self.sim.start(PEER);
            }
            _ => {
                self.check_events();
                self.sim.kill(US);
                self.sim.start(US);
                self.own.clear();
                self.shown.clear();
                self.seen_events = 0;
            }
        }
    }

    fn check(&mut self) {
        let host = self.sim.host(US);
        Inspector::new(host.running()).check_copies().expect("a copy that matches its head");
        let snapshot = host.snapshot();
        let own = snapshot.self_state().expect("the own state");
        for (key, value) in &self.own {
            assert_eq!(own.get(key), Some(&**value), "own {key} was changed by others");
        }
        let foreign: Vec<&str> = own
            .iter_prefix("")
            .map(|(key, _)| key)
            .filter(|key| *key != "leased" && !self.own.contains_key(*key))
            .collect();
        assert!(foreign.is_empty(), "others wrote {foreign:?}");
        let limits = &host.running().config().limits;
        assert!(snapshot.nodes().count() <= limits.max_nodes, "too many nodes");
        for transfer in host.running().transfers(self.sim.now()) {
            // Entries and pieces may each hold two states, and the last message comes on top.
            let most = 5 * limits.max_bytes_per_node + limits.max_early_bytes;
            assert!(transfer.received_bytes <= most as u64, "too many bytes: {transfer:?}");
        }
        let new = host.events.get(self.seen_events..).unwrap_or_default();
        for (_, event) in new {
            if let Event::Removed { id, .. } = event {
                self.shown.remove(&*id.node_id);
            }
        }
        self.seen_events = host.events.len();
        for node in snapshot.nodes() {
            assert!(node.num_key_values() <= 2 * limits.max_keys_per_node, "too many keys");
            let now = (node.incarnation(), node.max_version());
            let former = self.shown.insert(node.id().node_id.to_string(), now);
            assert!(former.is_none_or(|former| former <= now), "{former:?} became {now:?}");
        }
    }

    fn check_events(&self) {
        let host = self.sim.host(US);
        let mut replayed = Replayed::of(host.first_snapshot());
        for (_, event) in &host.events {
            replayed.apply(event).unwrap_or_else(|error| panic!("{error}"));
        }
        assert_eq!(replayed, Replayed::of(host.snapshot()), "events are not what changed");
    }
}
