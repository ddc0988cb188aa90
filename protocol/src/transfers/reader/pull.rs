//! The message from a reader to a source: a pull, a credit or a receipt.

use crate::digest::{Digest, LogState};
use crate::id::NodeId;
use crate::members::{Member, Members};
use crate::message::{Content, Gossip, Header, Message, PullStep, Window};
use crate::path::Peer;
use crate::transfers::Transfer;
use crate::transfers::reader::status::missing_bytes;
use crate::tuning::{CREDIT_ROUND_TRIPS, MAX_GOSSIPED_LEN};
use crate::wire::{Annex, EncodeOptions, Held, MAX_HELD, Version, size};

/// A message to send to a source.
#[derive(Clone, Debug)]
pub(crate) struct Pull {
    pub(crate) peer: Peer,
    pub(crate) nonce: u64,
    pub(super) step: PullStep,
    pub(super) window: usize,
    /// The logs that are wanted from this peer.
    pub(super) owners: Vec<NodeId>,
}

impl Pull {
    /// Whether this opens a pull, rather than renewing its credit.
    pub(crate) fn is_first(&self) -> bool {
        matches!(self.step, PullStep::Open { .. })
    }

    /// The message, of at most `room` bytes unless it names only one log. The source sends the logs
    /// in order, so the shortest is first.
    pub(crate) fn encode(
        &self,
        header: Header<'_>,
        members: &Members,
        version: Version,
        room: usize,
    ) -> Vec<u8> {
        let Pull { nonce, mut step, window, .. } = *self;
        let mut logs: Vec<&Member> =
            self.owners.iter().filter_map(|owner| members.get(owner)).collect();
        logs.sort_by_cached_key(|member| missing_bytes(member));
        if let PullStep::Open { asks_to_fetch, .. } = &mut step {
            let mut transfers = logs.iter().filter_map(|member| member.incoming.transfer());
            *asks_to_fetch = transfers.any(Transfer::is_from_fetcher);
        }
        let mut len = size::message_overhead(&header)
            + size::digest_base(&Digest::default())
            + size::MAX_VARINT;
        // Name enough logs to fill this window and the next credit. More would only lengthen the message.
        let mut bytes_to_cover = window as u64 * u64::from(1 + CREDIT_ROUND_TRIPS);
        let (mut hashes, mut listed, mut held) = (Vec::new(), Vec::new(), Vec::new());
        for (position, member) in (0..).zip(logs) {
            let (state, extra) = state_of(member, position);
            len += size::hashed_log_state(&state) + extra.wire_len();
            if position > 0 && (len > room || bytes_to_cover == 0) {
                break;
            }
            bytes_to_cover =
                bytes_to_cover.saturating_sub(missing_bytes(member).max(MAX_GOSSIPED_LEN as u64));
            hashes.push(members.hash().short(member.hash(), nonce));
            listed.push(state);
            held.push(extra);
        }
        let have = Digest::of_logs(nonce, hashes, listed);
        let gossip = Gossip::pull(step, have, Window::new(window));
        Message { header, content: Content::Gossip(gossip) }
            .encode_with_annex(Some(&Annex::Pull(held)), &EncodeOptions::in_version(version))
    }
}

/// What this node has of a member's log.
fn state_of(member: &Member, position: u32) -> (LogState, Held) {
    let (fetch, transfer) = (member.incoming.fetch(), member.incoming.transfer());
    let credentials = member.credentials.iter().map(|credential| credential.version);
    let held = Held {
        credential_version: credentials.max().unwrap_or_default(),
        early: fetch.iter().flat_map(|fetch| fetch.early_ranges()).take(MAX_HELD).collect(),
        pieces: transfer.map(|transfer| transfer.pieces.held()).unwrap_or_default(),
    };
    let progress = fetch.map(|fetch| Box::new(fetch.progress()));
    (LogState { position, version: member.version(), progress }, held)
}
