//! Hostile sources and readers of long logs: offers, pulls, pieces and busy replies.
//!
//! A piece counts only in reply to a pull, and a pull follows only an offer. So each step reads what
//! the node has sent, and is honest unless the input asks for a lie. Annexes are written here as
//! docs/internals/wire-format.md describes them.

use chitchat_protocol::digest::{Digest, LogState, Scope, Versions, short_hash};
use chitchat_protocol::fuzzing::plain_body_len;
use chitchat_protocol::message::{Content, Gossip, Part};
use chitchat_protocol::wire::{DecodeLimits, EncodeOptions, Frame, cluster_id_hash};
use chitchat_protocol::{DeltaOp, Incarnation, LogDelta, Progress};

use crate::hostile::{PEER, US};
use crate::input::Input;
use crate::sim::{Puppet, Sim};

/// The entries of every forged log, with the lengths of their values. The last is over the limit.
const ENTRIES: [(&str, usize); 7] =
    [("a", 300), ("b", 2_000), ("c", 10), ("a", 5_000), ("d", 0), ("b", 900), ("e", 7_000)];
const ENVELOPE_LEN: usize = 31;
const OWNERS: [&str; 2] = ["q", "r"];
const INCARNATION: Incarnation = Incarnation { generation_id: 1_800_000_000_000, boot: 77 };

/// The first byte of an annex.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum AnnexKind {
    /// A request for the next train of a log.
    Pull = 1,
    /// A reply with a piece of a value.
    Piece = 2,
    /// A reply of a source that serves others.
    Busy = 3,
}

impl AnnexKind {
    /// The annex of a message that a real node has sent. It shows in the bytes that decoding leaves out.
    pub fn of(bytes: &[u8]) -> Option<AnnexKind> {
        let frame = Frame::parse(bytes, &DecodeLimits::default()).ok()?;
        let message = frame.message().ok()?;
        let Content::Gossip(gossip) = &message.content else { return None };
        let bare_len = message.encode_with(&EncodeOptions::plain()).len() - ENVELOPE_LEN;
        match plain_body_len(&frame) - bare_len {
            0 => None,
            1 => Some(AnnexKind::Busy),
            _ if gossip.is_reply => Some(AnnexKind::Piece),
            _ => Some(AnnexKind::Pull),
        }
    }
}

/// Text with characters of all lengths, so that most offsets are within one.
pub(crate) fn long_value(len: usize) -> String {
    "aé€🔒".repeat(len / 10)
}

/// A fake member that takes part in transfers.
pub(crate) struct TransferPeer {
    puppet: Puppet,
    /// The whole state that it has offered last.
    offered: Option<LogDelta<'static>>,
}

impl TransferPeer {
    pub(crate) fn new(number: u16) -> TransferPeer {
        TransferPeer { puppet: Puppet::new(&format!("peer-{number}"), 100 + number), offered: None }
    }

    pub(crate) fn step(&mut self, sim: &mut Sim, input: &mut Input<'_>) {
        match input.below(8) {
            0 => self.offer(sim, input),
            1 | 2 => {
                self.offer(sim, input);
                self.reply(sim, input);
            }
            3 | 4 => self.reply(sim, input),
            _ => self.pull(sim, input),
        }
    }

    /// Every field of an annex is a varint.
    fn send(&mut self, sim: &mut Sim, echo: u64, gossip: Gossip<'static>, annex: &[u64]) {
        self.puppet.nonce += 1;
        let message = self.puppet.message(self.puppet.nonce, echo, Content::Gossip(gossip));
        let mut bytes = message.encode_with(&EncodeOptions::plain());
        for mut number in annex.iter().copied() {
            while number >= 0x80 {
                bytes.push(number as u8 | 0x80);
                number >>= 7;
            }
            bytes.push(number as u8);
        }
        sim.inject(US, self.puppet.addr, &bytes);
    }

    fn offer(&mut self, sim: &mut Sim, input: &mut Input<'_>) {
        self.puppet.beat(sim, US);
        let values = ENTRIES.map(|(key, len)| (key, long_value(len)));
        let keys = values.each_ref().map(|(key, value)| (*key, value.as_str()));
        let keys = &keys[..=input.below(keys.len())];
        let owner = OWNERS[input.below(OWNERS.len())];
        let mut state = Puppet::delta(owner, INCARNATION, self.puppet.heartbeat, 0, keys);
        match input.byte() {
            224..232 => state.head.version = input.number(),
            232..240 => state.head.watermark = input.number(),
            240..248 => state.head.bytes = input.number(),
            248.. => state.head.credential_version = input.number(),
            _ => {}
        }
        let give = vec![LogDelta { to: 0, entries: Vec::new(), ..state.clone() }];
        self.offered = Some(state);
        self.send(sim, self.puppet.token, Gossip { give, ..Gossip::default() }, &[]);
    }

    /// Replies to the node's latest pull, however old that is.
    fn reply(&mut self, sim: &mut Sim, input: &mut Input<'_>) {
        let pull = sim.tap.iter().flatten().rfind(|message| {
            message.to == self.puppet.addr && AnnexKind::of(&message.bytes) == Some(AnnexKind::Pull)
        });
        let (Some(pull), Some(state)) = (pull, &self.offered) else { return };
        let echo = pull.message().header.nonce;
        let mut train = match input.below(8) {
            0 => vec![(None, vec![AnnexKind::Busy as u64])],
            1 => vec![(None, Vec::new())],
            _ => cut(state, 100 * (1 + input.below(30))),
        };
        for _ in 0..input.below(4) {
            damage(&mut train, input);
        }
        let (count, more) = (train.len(), input.byte() & 1 == 0);
        for (index, (delta, annex)) in train.into_iter().enumerate() {
            let part = Part { index: index as u32, last: index + 1 == count, more };
            let give = delta.into_iter().collect();
            self.send(
                sim,
                echo,
                Gossip { is_reply: true, part, give, ..Gossip::default() },
                &annex,
            );
        }
    }

    /// Pulls logs of the real nodes, and claims to hold arbitrary parts of them.
    fn pull(&mut self, sim: &mut Sim, input: &mut Input<'_>) {
        self.puppet.beat(sim, US);
        let (nonce, count) = (self.puppet.nonce, 1 + input.below(2) as u32);
        let (mut hashes, mut listed) = (Vec::new(), Vec::new());
        let mut annex = vec![AnnexKind::Pull as u64, u64::from(count)];
        for position in 0..count {
            let owner = sim.host([US, PEER][input.below(2)]);
            let incarnation = owner.running().incarnation();
            hashes.push(short_hash(cluster_id_hash("sim"), nonce, owner.node_id(), &incarnation));
            let progress = (input.below(3) == 0).then(|| {
                let [to, max_watermark, head] = [(); 3].map(|()| version(input));
                Box::new(Progress { to, max_watermark, head, early: None })
            });
            listed.push(LogState { position, version: version(input) / 2, progress });
            let (early, pieces) = (input.below(3) as u64, input.below(4) as u64);
            annex.extend([version(input), early]);
            for _ in 0..early {
                annex.extend([version(input), 1 + version(input) / 2]);
            }
            annex.push(pieces);
            for _ in 0..pieces {
                let start = u64::from(input.byte()).pow(2) % 6_000;
                annex.extend([
                    version(input),
                    start,
                    start + (u64::from(input.byte()) * 25).max(1),
                ]);
            }
        }
        let versions = Versions { hashes: Vec::new(), listed };
        let have = Digest { scope: Scope::Hashes { nonce, hashes }, versions, ..Digest::default() };
        let wants = input.number().saturating_mul(64).max(1);
        let gossip = Gossip { have: Some(have), wants, ..Gossip::default() };
        self.send(sim, self.puppet.token, gossip, &annex);
    }
}

/// Usually a version that the real logs reach.
fn version(input: &mut Input<'_>) -> u64 {
    let number = input.number();
    if number < 256 { number % 10 } else { number.min(1 << 62) }
}

/// The messages of a reply: the delta and the annex of each.
type Train = Vec<(Option<LogDelta<'static>>, Vec<u64>)>;

/// An honest train. `piece_len` must be a multiple of 10, to end between characters.
fn cut(state: &LogDelta<'static>, piece_len: usize) -> Train {
    let (mut train, mut from) = (Train::new(), 0);
    for entry in &state.entries {
        let DeltaOp::Set { value, .. } = &entry.op else { continue };
        let whole =
            LogDelta { from, to: entry.version, entries: vec![entry.clone()], ..state.clone() };
        from = entry.version;
        if value.len() <= 10 {
            train.push((Some(whole), Vec::new()));
            continue;
        }
        for offset in (0..value.len()).step_by(piece_len) {
            let text = value[offset..value.len().min(offset + piece_len)].to_owned();
            let mut piece = whole.clone();
            piece.entries[0].op = DeltaOp::Set { value: text.into(), lease: None };
            train.push((
                Some(piece),
                vec![AnnexKind::Piece as u64, offset as u64, value.len() as u64],
            ));
        }
    }
    train
}

/// Loses, repeats, reorders or falsifies messages of a train.
fn damage(train: &mut Train, input: &mut Input<'_>) {
    let index = input.below(train.len());
    let Some((delta, annex)) = train.get_mut(index) else { return };
    match (input.below(12), delta, &mut annex[..]) {
        (0, _, [_, offset, _]) => *offset ^= input.number(),
        (1, _, [_, _, total]) => *total ^= input.number(),
        (2, Some(delta), _) => delta.from = version(input).min(delta.to),
        (3, Some(delta), _) => delta.to = delta.head.version.max(delta.to),
        (4, Some(delta), _) => delta.kept = vec![delta.from.saturating_add(1)],
        (5, Some(delta), _) => (delta.from, delta.to, delta.entries) = (0, 0, Vec::new()),
        (6, Some(delta), _) => {
            for entry in &mut delta.entries {
                entry.op = match input.below(64) {
                    1 => DeltaOp::Delete,
                    len => DeltaOp::Set { value: "€".repeat(len * 9).into(), lease: None },
                };
            }
        }
        (7, ..) => train.push(train[index].clone()),
        (8, ..) => train[index..].reverse(),
        (9, ..) => train.truncate(index + 1),
        _ => drop(train.remove(index)),
    }
}
