use super::*;
use crate::config::Config;
use crate::digest::MemberHasher;
use crate::liveness::Liveness;
use crate::transfers::Incoming;

const OWNER: &str = "owner";
const FIRST_RUN: Incarnation = Incarnation { generation_id: 1, boot: 1 };
const STALL_TIMEOUT: Duration = Duration::from_secs(5);

fn at(seconds: u64) -> Timestamp {
    Timestamp::ZERO + Duration::from_secs(seconds)
}

/// Returns a reply for all node ids.
fn reply(asked_at: Timestamp) -> RangeReply<'static> {
    RangeReply { start: "", end: None, asked_at, has_more: false, is_provisional: false }
}

fn truncated_reply(asked_at: Timestamp) -> RangeReply<'static> {
    RangeReply { has_more: true, ..reply(asked_at) }
}

fn no_members() -> Members {
    Members::new(MemberHasher::new(1, u64::MAX))
}

/// Returns a list with one live member, whose copy is empty.
fn one_member(incarnation: Incarnation, incoming: Incoming) -> Members {
    let liveness = Liveness::new(&Config::lan("cluster", "reader"), at(0));
    let mut member = liveness.new_member(incarnation, 1, Duration::ZERO, at(0));
    member.incoming = incoming;

    let mut members = no_members();
    members.insert(OWNER.into(), member);
    members
}

fn report(pass: &mut Pass, version: u64, members: &Members) {
    pass.record_state(
        StateAtPeer { owner: OWNER, incarnation: FIRST_RUN, version },
        members,
        at(0),
    );
}

/// Returns a pass in which a peer has reported these versions, and then vouched.
fn vouched_pass(versions: &[u64], members: &Members) -> Pass {
    let mut pass = Pass::new(STALL_TIMEOUT, at(0));
    for version in versions {
        report(&mut pass, *version, members);
    }
    pass.record_range("peer", reply(at(0)), false, members, at(0));
    pass
}

fn required_version(pass: &Pass, members: &Members) -> Option<u64> {
    Some(pass.awaited.get(OWNER)?.required_version(members.get(OWNER)?))
}

#[test]
fn a_node_has_caught_up_only_when_the_ranges_leave_no_gap() {
    let mut pass = Pass::new(Duration::from_secs(5), Timestamp::ZERO);
    let mut covers_all = |start: &str, end: Option<&str>| {
        pass.ranges.insert(start.to_owned(), end.map(str::to_owned));
        pass.covers_all()
    };
    assert!(!covers_all("m", None), "nothing is known of a to m");
    assert!(!covers_all("", Some("f")));
    assert!(!covers_all("g", Some("n")), "f is missing");
    assert!(covers_all("c", Some("g")));
}

#[test]
fn a_postponed_log_keeps_the_range_open_until_a_later_request() {
    let mut pass = Pass::new(STALL_TIMEOUT, at(0));
    pass.record_postponement(at(1));

    assert_eq!(pass.status_of(reply(at(1)), at(3)), RangeStatus::Open);
    assert_eq!(pass.status_of(reply(at(2)), at(3)), RangeStatus::Vouched);
}

#[test]
fn a_truncated_reply_vouches_only_if_the_pass_is_stuck_and_rejects_its_logs() {
    let mut pass = Pass::new(STALL_TIMEOUT, at(0));
    pass.record_rejection(at(4));

    assert_eq!(pass.status_of(truncated_reply(at(4)), at(5)), RangeStatus::Open);
    assert_eq!(pass.status_of(truncated_reply(at(4)), at(6)), RangeStatus::Vouched);
    assert_eq!(pass.status_of(truncated_reply(at(5)), at(6)), RangeStatus::Stuck);
}

#[test]
fn giving_up_on_a_range_makes_the_pass_inconclusive() {
    let members = no_members();
    let is_conclusive = |reply, may_give_up| {
        let mut pass = Pass::new(STALL_TIMEOUT, at(0));
        pass.record_range("peer", reply, may_give_up, &members, at(6));
        pass.end(&members, |_| false, at(6)).map(|result| result.is_conclusive)
    };

    assert_eq!(is_conclusive(reply(at(6)), true), Some(true));
    assert_eq!(is_conclusive(truncated_reply(at(6)), true), Some(false));
    assert_eq!(is_conclusive(truncated_reply(at(6)), false), None);
}

#[test]
fn the_last_range_fixes_the_required_version() {
    let members = one_member(FIRST_RUN, Incoming::default());
    let mut pass = vouched_pass(&[3, 7, 5], &members);
    report(&mut pass, 9, &members);

    assert_eq!(required_version(&pass, &members), Some(7));
}

#[test]
fn any_state_of_a_restarted_member_is_enough() {
    let pass = vouched_pass(&[7], &one_member(FIRST_RUN, Incoming::default()));
    let restarted = one_member(Incarnation { generation_id: 2, boot: 2 }, Incoming::default());

    assert_eq!(required_version(&pass, &restarted), Some(1));
}

#[test]
fn an_unreported_member_without_a_state_is_awaited_until_the_timeout() {
    let members = one_member(FIRST_RUN, Incoming::default());
    let pass = vouched_pass(&[], &members);
    let incomplete = |now| pass.end(&members, |_| false, now).map(|result| result.incomplete);

    assert_eq!(incomplete(at(4)), None);
    assert_eq!(incomplete(at(5)), Some(vec![NodeId::from(OWNER)]));
}

#[test]
fn a_running_transfer_extends_the_wait_only_for_a_reported_log() {
    let members = one_member(FIRST_RUN, Incoming::offered(7));
    let mut pass = vouched_pass(&[], &members);
    assert_eq!(required_version(&pass, &members), Some(7));
    assert!(pass.end(&members, |_| false, at(60)).is_some());

    report(&mut pass, 7, &members);
    assert!(pass.end(&members, |_| false, at(60)).is_none());
    assert!(pass.end(&members, |_| true, at(60)).is_some(), "the transfer has stalled");
}
