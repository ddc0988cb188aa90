//! Decides whether a node serves its wide group itself, instead of through relays (rule N8).
//!
//! *Direct* pushes save a hop or two, but all copies leave through one uplink. They only pay off if
//! those copies can be sent immediately, on open connections. Beyond the fast group, nothing is
//! known about the uplink, so they must also be small and rare.

use std::time::Duration;

use crate::members::Member;
use crate::pushes::outgoing::Recipient;
use crate::pushes::tree::Recipients;
use crate::pushes::{Duty, Inputs};
use crate::time::Timestamp;
use crate::tuning::{
    DIRECT_BUDGET_SHARE, GROUP_SIZE, QUEUED_PEERS, fast_group_size, push_window, small_burst,
};

/// The approximate size of a push without its entries, in bytes.
const PUSH_OVERHEAD: usize = 256;

/// When this node last pushed a change as its origin, and as a relay.
///
/// They are kept apart, so that a busy neighbour does not slow down this node's rare writes.
#[derive(Clone, Copy, Debug)]
pub(super) struct LastPushes {
    as_origin: Timestamp,
    as_relay: Timestamp,
}

impl LastPushes {
    pub(super) fn new(now: Timestamp) -> LastPushes {
        LastPushes { as_origin: now, as_relay: now }
    }

    pub(super) fn record(&mut self, duty: Duty, now: Timestamp) {
        if duty == Duty::Origin { self.as_origin = now } else { self.as_relay = now }
    }

    /// Returns the bytes that direct pushes have earned since the last push of the same kind.
    pub(super) fn earned(self, duty: Duty, inputs: Inputs<'_>) -> u64 {
        let last = if duty == Duty::Origin { self.as_origin } else { self.as_relay };
        let rate = inputs.config.push_bytes_per_second as f64 * DIRECT_BUDGET_SHARE;
        (rate * inputs.now.since(last).as_secs_f64()) as u64
    }
}

/// Returns the recipients for the widest group that suits a change of `len` bytes.
///
/// `allowance` is the number of bytes that this node can afford to send beyond its fast group, and
/// `with_width` chooses the recipients for a group of up to that many nodes.
pub(super) fn widest<'a>(
    len: usize,
    allowance: u64,
    inputs: Inputs<'_>,
    with_width: impl Fn(usize) -> Recipients<Recipient<'a>>,
) -> Recipients<Recipient<'a>> {
    let headroom = inputs.config.headroom();
    let fast_width = fast_group_size(headroom);
    let width = inputs.partners.wide_group_size(inputs.members);

    if width > fast_width {
        let wide = with_width(width);
        let bytes = len_of_copies(&wide, len);
        let is_small = bytes <= small_burst(farthest(&wide), headroom);
        let is_rare = bytes as u64 <= allowance;
        if is_small && is_rare && is_suitable(&wide, len, inputs) {
            return wide;
        }
    }

    if fast_width > GROUP_SIZE {
        let fast = with_width(fast_width);
        if is_suitable(&fast, len, inputs) {
            return fast;
        }
    }

    with_width(GROUP_SIZE)
}

/// Returns whether a change of `len` bytes should go to these recipients, some of which are direct.
fn is_suitable(recipients: &Recipients<Recipient<'_>>, len: usize, inputs: Inputs<'_>) -> bool {
    let now = inputs.now;

    // A relay may have a path that this node lacks.
    let is_ready = |(_, member): &Recipient<'_>| accepts_direct_push(member, inputs);
    let are_ready = !recipients.expects_gaps && recipients.direct.iter().all(is_ready);

    // One slow member is just as slow behind a relay, whereas several point to this node's uplink.
    let is_slow = |(_, member): &Recipient<'_>| member.contact.is_slow(now);
    let is_uplink_clear = recipients.all().filter(is_slow).count() < QUEUED_PEERS;

    are_ready && is_uplink_clear && len_of_copies(recipients, len) <= max_burst(recipients, inputs)
}

/// Returns whether a member has an open path that suits direct pushes.
///
/// A byte stream does not, because it never drops a small push. If the member cannot keep up, every
/// writer's connection to it would have a backlog, and none could carry its heartbeats in time.
fn accepts_direct_push(member: &Member, inputs: Inputs<'_>) -> bool {
    let contact = &member.contact;
    let is_byte_stream = inputs.link.has_congestion_control() && !contact.is_multiplexed;

    contact.reach.is_connected(inputs.now) && !is_byte_stream
}

/// Returns how many bytes this node sends to these recipients without waiting for a confirmation.
///
/// The push window is what the link carries in one round trip. If the copies take longer than that,
/// relays are faster, because they send in parallel.
fn max_burst(recipients: &Recipients<Recipient<'_>>, inputs: Inputs<'_>) -> usize {
    let is_multiplexed = recipients.all().all(|(_, member)| member.contact.is_multiplexed);

    let window = push_window(farthest(recipients), is_multiplexed, inputs.config.headroom());
    window.min(inputs.source.budget(is_multiplexed))
}

fn len_of_copies(recipients: &Recipients<Recipient<'_>>, len: usize) -> usize {
    len.saturating_add(PUSH_OVERHEAD).saturating_mul(recipients.count())
}

/// Returns the round-trip time to the most distant recipient.
fn farthest(recipients: &Recipients<Recipient<'_>>) -> Duration {
    let distances = recipients.all().filter_map(|(_, member)| member.contact.round_trip.distance());
    distances.max().unwrap_or_default()
}
