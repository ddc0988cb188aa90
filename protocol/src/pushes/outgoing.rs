//! Builds pushes and lists, and charges them to the budget (rules N1, N3 and N4).

use std::collections::BTreeMap;

use rand::RngExt;
use rand::seq::SliceRandom;

use crate::digest::{Digest, LogState, Scope, Versions};
use crate::limits::LinkLimits;
use crate::members::Member;
use crate::message::{Content, Gossip, Header, Message};
use crate::path::Target;
use crate::pushes::{Inputs, Pushes};
use crate::time::Timestamp;
use crate::transfers::{Logs, PendingLog, Train, TrainBudget};
use crate::tuning::DELAYS_BEFORE_LIST;
use crate::wire::{EncodeOptions, Version, size};

/// Looking up one member costs about as much as visiting this many in order.
const SEARCH_COST: usize = 8;

/// Bytes reserved for the fields of a list other than its entries.
const LIST_OVERHEAD: usize = 64;

impl Pushes {
    /// The push of these changes, with the list. `None` if none of them fits: then the list should
    /// go out at once. `rotation` chooses the log that is packed first.
    pub(crate) fn push<'a>(
        &mut self,
        changes: &[PendingLog],
        logs: impl Logs<'a>,
        rotation: usize,
        inputs: Inputs<'_>,
        rng: &mut impl RngExt,
    ) -> Option<Message<'a>> {
        let header = logs.header(rng.random(), 0);
        let link = datagram_limits(inputs.link);
        // The list may take at most half of the message.
        let list = self.list_digest(&header, link.preferred_message_len / 2, inputs, rng);
        let overhead = size::message_overhead(&header) + size::digest(&list);
        let mut budget = TrainBudget::new(link, 0, overhead, overhead);
        // One message; the list names the rest. A longer entry goes alone, if the budget allows it.
        budget.total = budget.first_room;
        budget.first_part = self.budget(inputs.now).saturating_sub(overhead);
        budget.offers = true;
        let unsent = changes.iter().filter_map(|log| logs.still_to_send(log));
        let short = unsent.filter(|log| !log.is_long()).collect();
        let train = Train::pack(short, budget, rotation, inputs.now);
        let mut give = train.messages.into_iter().next().unwrap_or_default();
        // The recipient drops a pushed delta that does not complete its copy (rule K3).
        give.retain(|delta| delta.is_last());
        if give.is_empty() {
            return None;
        }
        let gossip = Gossip::push(Some(list), give);
        Some(Message { header, content: Content::Gossip(gossip) })
    }

    /// When the list follows a push that is sent now. The changes have already waited one delay.
    pub(crate) fn list_after_push(inputs: Inputs<'_>) -> Timestamp {
        inputs.now + inputs.config.push_delay * (DELAYS_BEFORE_LIST - 1)
    }

    /// Rule N3: the versions of the logs that changed recently. `None` if there are none.
    pub(crate) fn list(
        &self,
        header: &Header<'_>,
        inputs: Inputs<'_>,
        rng: &mut impl RngExt,
    ) -> Option<Gossip<'static>> {
        let room = datagram_limits(inputs.link).preferred_message_len;
        let list = self.list_digest(header, room, inputs, rng);
        let has_changes = list.scope.count() > 0 || self.own_changed_at >= inputs.listed_since();
        (inputs.is_enabled() && has_changes).then(|| Gossip::push(Some(list), Vec::new()))
    }

    /// Encodes a message for as many of the targets as the budget allows, and charges it.
    pub(crate) fn encode_within_budget(
        &mut self,
        message: &Message<'_>,
        targets: Vec<(Target, Version)>,
        now: Timestamp,
    ) -> Vec<(Target, Vec<u8>)> {
        let mut by_version: BTreeMap<Version, Vec<u8>> = BTreeMap::new();
        let mut encoded = Vec::with_capacity(targets.len());
        for (target, version) in targets {
            let encode = || message.encode_with(&EncodeOptions::in_version(version));
            let bytes = by_version.entry(version).or_insert_with(encode);
            if self.budget(now) < bytes.len() {
                break;
            }
            self.budget.spend(bytes.len());
            encoded.push((target, bytes.clone()));
        }
        encoded
    }

    /// The versions of the logs that changed recently, or of a random subset that fits into `room`
    /// bytes with the header. This node's own version is in the header.
    fn list_digest(
        &self,
        header: &Header<'_>,
        room: usize,
        inputs: Inputs<'_>,
        rng: &mut impl RngExt,
    ) -> Digest<'static> {
        let (hash, nonce) = (inputs.members.hash(), header.nonce);
        let mut changed: Vec<(u32, u64)> = self
            .changed_members(inputs)
            .map(|member| (hash.short(member.hash(), nonce), member.copy.version()))
            .collect();
        let entry = |position: u32, version: u64| LogState { position, version, progress: None };
        let entry_len = |version: u64| size::hashed_log_state(&entry(0, version));
        let entries_len: usize = changed.iter().map(|(_, version)| entry_len(*version)).sum();
        let mut len = size::message_overhead(header) + LIST_OVERHEAD + entries_len;
        if len > room {
            changed.shuffle(rng);
        }
        while len > room {
            let Some((_, version)) = changed.pop() else { break };
            len -= entry_len(version);
        }
        let hashes = changed.iter().map(|(hash, _)| *hash).collect();
        let listed = (0..).zip(&changed).map(|(position, (_, version))| entry(position, *version));
        let versions = Versions { hashes: Vec::new(), listed: listed.collect() };
        Digest { scope: Scope::Hashes { nonce, hashes }, versions, ..Digest::default() }
    }

    /// The members whose copies have changed recently enough to be listed, sorted by id.
    fn changed_members<'a>(&'a self, inputs: Inputs<'a>) -> impl Iterator<Item = &'a Member> {
        let (members, since) = (inputs.members, inputs.listed_since());
        // If many have changed, visiting all is cheaper than looking up each.
        let visits_all = self.recent.len() > members.len() / SEARCH_COST;
        let visited = visits_all.then(|| members.gossiped()).into_iter().flatten();
        let looked_up = (!visits_all).then(|| self.recent.owners()).into_iter().flatten();
        visited
            .map(|(_, member)| member)
            .chain(looked_up.filter_map(move |owner| members.get(owner)))
            .filter(move |member| member.is_gossiped() && member.changed_at >= since)
    }
}

/// The link's limits, with messages no longer than a datagram. Otherwise a single push could use up
/// the budget.
fn datagram_limits(link: LinkLimits) -> LinkLimits {
    let datagram_len = LinkLimits::default().preferred_message_len;
    LinkLimits { preferred_message_len: link.preferred_message_len.min(datagram_len), ..link }
}
