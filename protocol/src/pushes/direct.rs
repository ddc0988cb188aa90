//! Decides whether a node serves its wide group itself, instead of through relays (rule N8).
//!
//! *Direct* pushes save a hop or two, but all copies leave through one uplink. They only pay off if
//! those copies can be sent immediately, on open connections.

use crate::members::Member;
use crate::pushes::Inputs;
use crate::pushes::outgoing::Recipient;
use crate::pushes::tree::Recipients;
use crate::tuning::{QUEUED_PEERS, push_window};

/// The approximate size of a push without its entries, in bytes.
const PUSH_OVERHEAD: usize = 256;

/// Returns whether a change of `len` bytes should go to these recipients, some of which are direct.
pub(super) fn is_suitable(
    recipients: &Recipients<Recipient<'_>>,
    len: usize,
    inputs: Inputs<'_>,
) -> bool {
    let now = inputs.now;
    let members = recipients.all().map(|(_, member)| member);

    // A relay may have a path that this node lacks.
    let is_ready = |(_, member): &Recipient<'_>| accepts_direct_push(member, inputs);
    let are_ready = !recipients.expects_gaps && recipients.direct.iter().all(is_ready);

    // One slow member is just as slow behind a relay, whereas several point to this node's uplink.
    let is_slow = |member: &&Member| member.contact.is_slow(now);
    let is_uplink_clear = members.clone().filter(is_slow).count() < QUEUED_PEERS;

    let bytes = len.saturating_add(PUSH_OVERHEAD).saturating_mul(recipients.count());
    are_ready && is_uplink_clear && bytes <= max_burst(members, inputs)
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

/// Returns how many bytes this node sends to these members without waiting for a confirmation.
///
/// The push window is what the link carries in one round trip. If the copies take longer than that,
/// relays are faster, because they send in parallel.
fn max_burst<'a>(members: impl Iterator<Item = &'a Member> + Clone, inputs: Inputs<'_>) -> usize {
    let is_multiplexed = members.clone().all(|member| member.contact.is_multiplexed);
    let farthest = members.filter_map(|member| member.contact.round_trip.distance()).max();

    let window =
        push_window(farthest.unwrap_or_default(), is_multiplexed, inputs.config.headroom());
    window.min(inputs.source.budget(is_multiplexed))
}
