//! The suite must detect broken transports. Each one here has one fault, which the corresponding
//! check must find and explain.

use std::assert_matches;
use std::sync::Arc;
use std::time::Duration;

use chitchat_transport::__internal::checks::{self, ConformanceFailure, Outcome};
use chitchat_transport::conformance::ConformanceFactory;
use chitchat_transport::memory::{MemoryNetwork, MemoryTransport};

use crate::broken::{Factory, Fault};

type Verdict = Result<Outcome, ConformanceFailure>;

/// Many faults only show when the check times out, so a short timeout saves time.
const SHORT_TIMEOUT: Duration = Duration::from_secs(1);
/// No working step takes this long, even on a busy machine.
const LONG_TIMEOUT: Duration = Duration::from_mins(1);

fn run<C: AsyncFnOnce(&Factory) -> Verdict>(fault: Fault, timeout: Duration, check: C) -> Verdict {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let factory = Factory { network: MemoryNetwork::new(1), fault, timeout };
    runtime.block_on(check(&factory))
}

/// Defines one test per fault. The check must pass without the fault, and fail with it, with an
/// explanation and a remedy.
macro_rules! caught {
    ($($test:ident: $fault:ident by $check:ident saying $words:literal and $advice:literal;)+) => {
        $(
            #[test]
            fn $test() {
                let check = async |factory: &Factory| checks::$check(factory).await;
                assert_eq!(run(Fault::None, LONG_TIMEOUT, check), Ok(Outcome::Passed));

                let fail = |timeout| {
                    run(Fault::$fault, timeout, check).expect_err("the fault was not noticed")
                };
                let mut failure = fail(SHORT_TIMEOUT);
                // A stalled thread can make the check time out before it has reached the fault.
                let is_expected = failure.what.contains($words) && failure.what.contains($advice);
                if !is_expected {
                    failure = fail(LONG_TIMEOUT);
                }

                assert!(failure.what.contains($words), "another failure: {failure}");
                assert!(failure.what.contains($advice), "no advice: {failure}");
            }
        )+
    };
}

caught! {
    merged_messages_are_caught:
        MergesMessages by keeps_message_boundaries
        saying "matches none that was sent" and "preserve message boundaries";
    split_messages_are_caught:
        SplitsMessages by keeps_message_boundaries
        saying "matches none that was sent" and "preserve message boundaries";
    a_lost_empty_message_is_caught:
        LosesEmptyMessages by keeps_message_boundaries
        saying "of 0 bytes" and "every length from 0";
    garbled_bytes_are_caught:
        DeliversGarbledBytes by delivers_both_ways saying "contents" and "one identical message";
    messages_that_are_not_counted_are_caught:
        CountsNothing by delivers_both_ways saying "not counted" and "add to messages_sent";
    a_hidden_port_is_caught:
        HidesItsPort by answers_by_the_reply_path
        saying "local_addrs() returned" and "after binding it";
    an_unproved_peer_name_is_caught:
        NamesTheWrongPeer by delivers_both_ways
        saying "verified peer somebody" and "expected node-1 or None";
    a_notary_without_authenticated_peers_is_caught:
        SignsWithoutNamingPeers by delivers_both_ways saying "has a notary" and "with_peer";
    an_ignored_limit_is_caught:
        IgnoresItsLimit by rejects_a_message_that_is_too_large
        saying "returned Ok" and "compare with max_message_len()";
    a_rejection_without_the_limit_is_caught:
        HidesItsLimit by rejects_a_message_that_is_too_large
        saying "limit of 0 bytes" and "expected TooLarge with len";
    a_rejection_that_is_not_counted_is_caught:
        RejectsWithoutCounting by rejects_a_message_that_is_too_large
        saying "rejected_too_large is 0" and "TransportCounters::rejected";
    a_preference_above_the_maximum_is_caught:
        PrefersMoreThanItsMaximum by keeps_message_boundaries
        saying "preferred_message_len() is 60001" and "expected 1 to the max_message_len()";
    a_maximum_that_does_not_arrive_is_caught:
        CannotCarryItsMaximum by delivers_a_message_of_maximum_length
        saying "did not arrive" and "of 60000 bytes";
    blocking_on_a_dead_peer_is_caught:
        BlocksOnADeadPeer by is_not_blocked_by_a_dead_peer
        saying "send blocked" and "it must only enqueue";
    a_panic_about_a_dead_peer_is_caught:
        PanicsOnADeadPeer by is_not_blocked_by_a_dead_peer
        saying "send panicked" and "from any thread";
    dying_with_a_dead_peer_is_caught:
        DiesWithADeadPeer by is_not_blocked_by_a_dead_peer
        saying "did not arrive" and "even after garbage or a dead peer";
    a_recv_that_is_not_cancel_safe_is_caught:
        LosesMessagesWhenRecvIsCancelled by loses_nothing_when_recv_is_cancelled
        saying "never arrived" and "do not await between";
    a_try_recv_that_sees_nothing_is_caught:
        TryRecvReturnsNothing by hands_out_what_is_ready_without_waiting
        saying "returned no message" and "the same queue as recv";
    an_answer_that_goes_astray_is_caught:
        RepliesToTheWrongAddress by answers_by_the_reply_path
        saying "did not arrive" and "from node-2 to node-1";
    a_family_that_does_not_work_is_caught:
        FailsOnIpv6 by works_on_ipv4_and_ipv6 saying "did not arrive" and "from node-1 to node-2";
    an_unbounded_queue_is_caught:
        QueuesWithoutBound by bounds_its_queues
        saying "expected at most" and "limit the queues in bytes";
    drops_that_are_not_counted_are_caught:
        DropsWithoutCounting by bounds_its_queues
        saying "no message lost to a full queue" and "dropped_receive_queue_full";
    an_address_that_is_left_out_is_caught:
        OpensTakenAddresses by opens_all_addresses_or_none
        saying "open succeeded" and "expected OpenError::Bind";
    an_opening_that_fails_by_half_is_caught:
        LeavesHalfOpen by opens_all_addresses_or_none
        saying "still in use" and "release the addresses already bound";
    a_port_that_is_kept_is_caught:
        KeepsItsPort by releases_its_port_when_closed saying "cannot open" and "releases the port";
    a_port_that_is_kept_after_dropping_is_caught:
        KeepsItsPortWhenDropped by releases_its_port_when_dropped
        saying "cannot open" and "releases the port";
    a_transport_that_outlives_its_sender_is_caught:
        OutlivesItsSender by ends_when_the_sender_is_dropped
        saying "recv did not return None" and "after the sender was dropped";
    a_close_that_does_not_close_is_caught:
        CloseDoesNothing by ends_when_closed
        saying "expected Closed" and "once close has returned";
    a_close_that_hangs_is_caught:
        HangsInClose by ends_when_closed
        saying "close did not return" and "limit the time";
    a_recv_that_goes_on_after_close_is_caught:
        RecvHangsAfterClose by ends_when_closed
        saying "recv did not return None" and "drop every writer of the receive queue";
    silence_about_an_unreachable_peer_is_caught:
        NeverReports by reports_an_unreachable_peer
        saying "no report" and "expected Report::Unreachable";
    a_report_about_somebody_else_is_caught:
        BlamesTheWrongAddress by reports_an_unreachable_peer
        saying "Report::Unreachable names" and "report the address that failed";
    a_limit_on_refusals_is_caught:
        LimitsRefusals by reports_every_refusal saying "1 of 3" and "for every refusal";
    a_refusal_of_somebody_else_is_caught:
        TakesALivePeerForRefused by reports_every_refusal
        saying "Inbound::Refused names" and "the node id of the destination";
    dying_of_garbage_is_caught:
        ReceivesNothingAfterGarbage by survives_garbage
        saying "did not arrive" and "even after garbage";
    ending_after_garbage_is_caught:
        EndsAfterGarbage by survives_garbage
        saying "while the transport was open" and "never because of an error or a peer";
}

#[test]
fn counters_may_lag_behind_the_messages() {
    let verdicts = [
        run(Fault::CountsLate, LONG_TIMEOUT, checks::delivers_both_ways),
        run(Fault::CountsLate, LONG_TIMEOUT, checks::rejects_a_message_that_is_too_large),
        run(Fault::CountsLate, LONG_TIMEOUT, checks::bounds_its_queues),
    ];
    assert_eq!(verdicts, [const { Ok(Outcome::Passed) }; 3]);
}

#[test]
fn a_check_that_does_not_apply_is_skipped_with_a_reason() {
    struct Plain(Arc<MemoryNetwork>);

    impl ConformanceFactory for Plain {
        type Transport = MemoryTransport;

        fn transport(&self, _node_id: &str) -> MemoryTransport {
            self.0.transport()
        }
    }

    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let plain = Plain(Arc::new(MemoryNetwork::new(1)));
    let outcome = runtime.block_on(checks::survives_garbage(&plain)).unwrap();
    assert_matches!(outcome, Outcome::Skipped(reason) if reason.contains("no way to inject"));
    let outcome = runtime.block_on(checks::reports_an_unreachable_peer(&plain)).unwrap();
    assert_matches!(outcome, Outcome::Skipped(_));
}
