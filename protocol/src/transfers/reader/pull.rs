//! Encodes the messages that a reader sends to the source of a transfer.
//!
//! There are three [steps](PullStep): a *pull* requests logs, a *credit* acknowledges parts of the
//! reply and allows more, and a *receipt* confirms the complete reply. Pulls and credits list the
//! wanted logs, with what the reader already has of each.

use crate::digest::{Digest, LogState};
use crate::id::NodeId;
use crate::members::{Member, Members};
use crate::message::{Content, Gossip, Header, Message, PullStep, Window};
use crate::path::ValidatedPeer;
use crate::transfers::Transfer;
use crate::transfers::reader::status::missing_bytes;
use crate::tuning::{CREDIT_ROUND_TRIPS, MAX_GOSSIPED_LEN};
use crate::wire::{Annex, EncodeOptions, Held, MAX_HELD, size};

/// A message to send to a source.
#[derive(Clone, Debug)]
pub(crate) struct Pull {
    pub(crate) peer: ValidatedPeer,
    /// Identifies the pull. Its credits and its receipt have the same nonce.
    pub(crate) nonce: u64,
    pub(super) step: PullStep,
    /// The number of bytes of deltas that the source may have in flight.
    pub(super) window: usize,
    /// The owners of the logs that are wanted from this peer.
    pub(super) owners: Vec<NodeId>,
}

impl Pull {
    /// Returns whether this message opens a pull.
    pub(crate) fn is_first(&self) -> bool {
        matches!(self.step, PullStep::Open { .. })
    }

    /// Encodes the message with as many logs as fit in `room` bytes. The first log is always
    /// included.
    pub(crate) fn encode(
        &self,
        header: Header<'_>,
        members: &Members,
        version: u8,
        room: usize,
    ) -> Vec<u8> {
        let Pull { nonce, mut step, window, .. } = *self;

        // The source sends the logs in this order, so small ones do not wait behind large ones.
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
        // List only enough logs to fill this window and the next credit. More would just enlarge
        // the message.
        let mut bytes_to_cover = window as u64 * u64::from(1 + CREDIT_ROUND_TRIPS);

        let mut hashes = Vec::new();
        let mut listed = Vec::new();
        let mut held = Vec::new();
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

/// Describes what this node has of a member's log.
///
/// Returns the digest entry at this `position`, and the further data that the source can skip.
fn state_of(member: &Member, position: u32) -> (LogState, Held) {
    let fetch = member.incoming.fetch();
    let transfer = member.incoming.transfer();

    let credentials = member.credentials.iter().map(|credential| credential.version);
    let held = Held {
        credential_version: credentials.max().unwrap_or_default(),
        early: fetch.iter().flat_map(|fetch| fetch.early_ranges()).take(MAX_HELD).collect(),
        pieces: transfer.map(|transfer| transfer.pieces.held()).unwrap_or_default(),
    };

    let progress = fetch.map(|fetch| Box::new(fetch.progress()));
    (LogState { position, version: member.version(), progress }, held)
}
