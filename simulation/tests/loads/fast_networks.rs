//! Frequent writes (rule N5), and nodes with far more than the default `push_bytes_per_second` (N7).

use chitchat_simulation::{quick_or_full, usual_figure, usually};

use crate::run::{SEEDS, measure};
use crate::table::Row;

const QUIC: &str = "conn quic";
const TCP: &str = "conn";
const UDP: &str = "";

fn row(line: &str) -> Row {
    measure(line, quick_or_full(&SEEDS[..1], &SEEDS[..]))
}

/// Asserts that the median latency is at most `factor` times that of the baseline, and that there
/// is no false positive.
fn assert_latency(measured: &Row, factor: f64, baseline: &Row) {
    let is_fast_enough = measured.figure("median") <= baseline.figure("median") * factor;
    assert!(is_fast_enough && measured.figure("false deaths") == 0.0, "\n{measured}\n{baseline}");
}

#[test]
fn frequent_writes_are_as_fast_as_rare_ones_on_every_transport() {
    for transport in [QUIC, TCP, UDP] {
        let at = |rate| row(&format!("{transport} nodes=10 fast=10 warm=2 secs=1 rate={rate}"));
        assert_latency(&at(quick_or_full(125, 400)), 1.5, &at(25));
    }
}

#[test]
fn nodes_with_the_default_are_not_slowed_down_by_the_others() {
    let loads = [
        "conn quic rate=400",
        "rate=400",
        "conn quic rate=400 rtt=50",
        // The nodes with the default run out of budget as relays.
        "conn rate=400 size=1000",
    ];

    for load in quick_or_full(&loads[..1], &loads) {
        for fast in quick_or_full(&[20][..], &[20, 23]) {
            // The measured writes are those of the nodes that batch them. Fewer writers would be
            // throttled instead.
            let line = format!("{load} nodes=24 writers={fast} rare=10 warm=2 secs=2");
            let slowdown = || {
                let [mixed, baseline] =
                    [&format!("{line} fast={fast}"), &line].map(|line| row(line));
                assert!(mixed.figure("false deaths") == 0.0, "{mixed}");
                mixed.figure("median") / baseline.figure("median")
            };
            usual_figure(slowdown, |slowdown| *slowdown <= 1.1);
        }
    }
}

#[test]
fn hosts_that_cannot_keep_up_batch_as_they_would_with_the_default() {
    let line = format!("conn nodes=8 rate=320 share=50 warm=6 secs={}", quick_or_full(3, 60));
    assert_latency(&row(&format!("{line} fast=8")), 1.25, &row(&line));
}

#[test]
fn frequent_writes_recover_from_cpu_starvation() {
    let load = "conn nodes=5 fast=5 rate=200";
    let starved = format!("{load} secs=0 > warm=7 share=60");

    let undisturbed = row(&format!("{load} secs=1"));
    assert!(row(&format!("{starved} secs=1")).figure("median") > 50.0, "the hosts keep up");
    assert_latency(&row(&format!("{starved} > warm=60 secs=1")), 1.5, &undisturbed);
}

#[test]
fn members_that_cannot_keep_up_are_not_marked_dead_and_delay_no_other() {
    let troubles = [
        "conn nodes=10 odd=1 odd_share=200",
        "conn nodes=10 odd=1 odd_in_kbit=128",
        "nodes=10 odd=1 odd_in_kbit=128",
        // The late replies of two members must not make the others batch.
        "conn nodes=8 odd=2 odd_share=200",
        // A second of pushes keeps these members busy for six, so that replies to their probes
        // expire in their inboxes (rule D12).
        "conn nodes=8 odd=2 odd_share=300",
    ];
    let undisturbed = row("conn nodes=10 rate=200 warm=2 secs=1");

    for trouble in troubles {
        for fast in quick_or_full(&[0][..], &[0, 10]) {
            let line =
                format!("{trouble} fast={fast} rate=200 warm=2 secs={}", quick_or_full(15, 30));
            assert_latency(&row(&line), 2.0, &undisturbed);
        }
    }
}

#[test]
fn behind_a_full_link_between_sites_all_nodes_batch() {
    let measured = row("conn nodes=12 rate=200 distinct regions=2 trunk=1000 queue=1000 warm=15");
    let is_batching = measured.figure("messages") < 65.0;
    assert!(is_batching && measured.figure("median") < 600.0, "{measured}");
}

#[test]
fn a_reader_behind_a_slow_link_with_a_deep_queue_keeps_up_with_batches() {
    let line = "conn nodes=10 rate=200 reader_kbit=128 queue=3000 secs=20";
    // With about one seed of six, writes take as long as the full queue.
    usual_figure(|| measure(line, &SEEDS).figure("median"), |median| *median < 1_500.0);
}

#[test]
fn frequent_writes_are_fast_before_all_members_have_exchanged_requests() {
    let at = |rate| row(&format!("nodes=40 warm=2 secs=1 rate={rate}"));
    assert_latency(&at(125), 1.5, &at(25));
}

#[test]
fn far_above_the_limit_all_nodes_keep_batching() {
    let measured = row("conn quic rate=400 distinct warm=2 secs=3");
    assert!(measured.figure("messages") < 40.0, "{measured}");
}

#[test]
fn a_burst_of_single_keys_does_not_leave_batches_of_keys_to_the_exchanges() {
    let load = "conn nodes=20 rate=125 keys=5 distinct";
    let after_burst =
        row(&format!("{load} secs=0 > keys=1 rate=600 warm=0 secs=1 > warm=5 secs=1"));
    assert_latency(&after_burst, 2.0, &row(&format!("{load} warm=1 secs=1")));
}

const LARGE_WRITES: &str = "nodes=8 writers=1 rate=1 rtt=50 size=60000";

#[test]
fn a_warm_large_write_needs_no_confirmation_over_quic() {
    let measured = row(&format!("{QUIC} {LARGE_WRITES} fast=8"));
    assert!(measured.figure("median") < 50.0, "{measured}");
}

#[test]
fn a_first_large_write_starts_as_slowly_as_with_the_default() {
    let line = format!("{QUIC} {LARGE_WRITES} first writer_kbit=256 queue=12000");
    let fast = || row(&format!("{line} fast=8"));

    let slowdown = || fast().figure("median") / row(&line).figure("median");
    usual_figure(slowdown, |slowdown| *slowdown <= 1.1);

    // The queue is longer than the timeout, so it causes a false positive in rare cases.
    usually(|| fast().figure("false deaths"), |deaths| *deaths == 0.0);
}

/// Over TCP, heartbeats would wait behind larger windows, and UDP has no congestion control.
#[test]
fn large_writes_over_tcp_and_udp_keep_their_limits() {
    for transport in [TCP, UDP] {
        for phase in ["", "> writer_kbit=1000 queue=2000 warm=0 rate=0.1 secs=8"] {
            let with = |fast| row(&format!("{transport} {LARGE_WRITES} fast={fast} {phase}"));
            let raised = with(8);
            let default = with(0);
            assert_eq!(raised.figures, default.figures, "\n{raised}\n{default}");
        }
    }
}
