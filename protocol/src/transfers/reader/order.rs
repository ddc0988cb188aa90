//! A pull or a credit that is to be sent, and its message.

use crate::digest::{Digest, LogState, Scope, Versions};
use crate::id::NodeId;
use crate::members::{Member, Members};
use crate::message::{Content, Gossip, Header, Message};
use crate::path::Peer;
use crate::transfers::reader::pulls::Terms;
use crate::transfers::reader::status::missing_bytes;
use crate::tuning::{CREDIT_ROUND_TRIPS, SHORT_LOG};
use crate::wire::{Annex, EncodeOptions, Held, MAX_HELD, Version, size};

/// A pull, or a credit for one.
#[derive(Clone, Debug)]
pub(crate) struct Order {
    pub(crate) peer: Peer,
    pub(crate) terms: Terms,
    /// The logs that are wanted from this peer.
    pub(super) owners: Vec<NodeId>,
}

impl Order {
    /// Whether this opens a pull.
    pub(crate) fn is_pull(&self) -> bool {
        self.terms.part.index == 0
    }

    /// The message, of at most `room` bytes unless it names only one log. The source sends the logs
    /// in order, so the shortest is first.
    pub(crate) fn encode(
        &self,
        header: Header<'_>,
        members: &Members,
        (version, room): (Version, usize),
    ) -> Vec<u8> {
        let Terms { nonce, part, window } = self.terms;
        let mut logs: Vec<&Member> = self.owners.iter().filter_map(|it| members.get(it)).collect();
        logs.sort_by_cached_key(|member| missing_bytes(member));
        let mut len = size::message_overhead(&header)
            + size::digest_base(&Digest::default())
            + size::MAX_VARINT;
        // What is on its way, and what the next credit may allow.
        let mut to_name = window as u64 * u64::from(1 + CREDIT_ROUND_TRIPS);
        let (mut hashes, mut listed, mut held) = (Vec::new(), Vec::new(), Vec::new());
        for (position, member) in (0..).zip(logs) {
            let (state, more) = state_of(member, position);
            len += size::hashed_log_state(&state) + more.wire_len();
            if position > 0 && (len > room || to_name == 0) {
                break;
            }
            to_name = to_name.saturating_sub(missing_bytes(member).max(SHORT_LOG as u64));
            hashes.push(members.hash().short(member.hash(), nonce));
            listed.push(state);
            held.push(more);
        }
        let versions = Versions { hashes: Vec::new(), listed };
        let have = Digest { scope: Scope::Hashes { nonce, hashes }, versions, ..Digest::default() };
        let gossip = Gossip { part, have: Some(have), wants: window as u64, ..Gossip::default() };
        Message { header, content: Content::Gossip(gossip) }
            .encode_annexed(Some(&Annex::Pull(held)), &EncodeOptions::in_version(version))
    }
}

/// What this node has of a member's log.
fn state_of(member: &Member, position: u32) -> (LogState, Held) {
    let (fetch, transfer) = (member.fetch.as_ref(), member.transfer.as_ref());
    let credentials = member.credentials.iter().map(|credential| credential.version);
    let held = Held {
        credential_version: credentials.max().unwrap_or_default(),
        early: fetch.iter().flat_map(|fetch| fetch.early_ranges()).take(MAX_HELD).collect(),
        pieces: transfer.map(|transfer| transfer.pieces.held()).unwrap_or_default(),
    };
    let progress = fetch.map(|fetch| Box::new(fetch.progress()));
    (LogState { position, version: member.version(), progress }, held)
}
