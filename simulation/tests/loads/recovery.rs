//! Changes the conditions under a running load. The times in which latency and traffic must recover
//! are those that `benches/README.md` states.

use chitchat_simulation::{quick_or_full, usual_figure};

use crate::run::{SEEDS, measure};

const KEYS: &str = "conn nodes=10 rate=40";
const BATCHES: &str = "conn nodes=10 rate=40 keys=3";
const LARGE_VALUES: &str = "conn nodes=10 writers=2 rate=1 size=100000";
const DISTANT_LARGE_VALUES: &str = "conn quic nodes=10 writers=2 rate=1 size=100000 rtt=50";
const DATAGRAM_BATCHES: &str = "nodes=10 rate=40 keys=3";
const DATAGRAM_LARGE_VALUES: &str = "nodes=10 writers=2 rate=1 size=40000";

/// Single keys, batches and large values, over connections and over datagrams.
const LOADS: [&str; 6] =
    [KEYS, BATCHES, LARGE_VALUES, DISTANT_LARGE_VALUES, DATAGRAM_BATCHES, DATAGRAM_LARGE_VALUES];

/// Returns all loads in the full run, and only the given ones otherwise.
fn loads<'a>(quick: &'a [&'a str]) -> &'a [&'a str] {
    quick_or_full(quick, &LOADS)
}

/// All nodes write for one second.
const BURST: &str = "writers=0 rate=200 warm=0";

/// Compares each load, `seconds` after the end of a disturbance, with an undisturbed run. Unless it
/// says otherwise, the disturbance lasts for 8 s.
fn assert_recovery(loads: &[&str], disturbance: &str, seconds: u32) {
    for load in loads {
        // Concurrent large writes take longer if one writer happens to be the other's relay, and a
        // disturbance changes the relays. A single cluster would only measure that coincidence.
        let seeds = if *load == DISTANT_LARGE_VALUES { &SEEDS[..] } else { &SEEDS[..1] };
        let line = format!("{load} secs=0 > warm=7 {disturbance} > warm={seconds} secs=6");

        let complaint = || {
            let undisturbed = measure(&format!("{load} warm=6 secs=6"), seeds);
            let recovered = measure(&line, seeds);
            assert!(recovered.figure("false deaths") == 0.0, "{recovered}");

            let worse = recovered.worse_than(&undisturbed).join(", ");
            (!worse.is_empty()).then(|| format!("{recovered}, worse than {undisturbed}: {worse}"))
        };
        usual_figure(complaint, Option::is_none);
    }
}

#[test]
fn writes_recover_from_a_burst() {
    assert_recovery(loads(&[BATCHES]), BURST, 5);
}

#[test]
fn writes_near_the_limit_of_pushes_recover_from_a_burst() {
    let loads = ["conn nodes=10 rate=70", "conn nodes=10 writers=4 rate=100 keys=3"];
    assert_recovery(quick_or_full(&loads[..1], &loads), BURST, 25);
}

#[test]
fn writes_recover_from_a_slow_uplink() {
    assert_recovery(loads(&[BATCHES, DISTANT_LARGE_VALUES]), "writer_kbit=256", 70);
}

#[test]
fn writes_recover_from_a_slow_downlink() {
    assert_recovery(loads(&[DATAGRAM_LARGE_VALUES]), "reader_kbit=256", 70);
}

#[test]
fn writes_recover_from_packet_loss() {
    assert_recovery(loads(&[DATAGRAM_BATCHES]), "loss=20", 5);
}

#[test]
fn writes_recover_from_a_longer_round_trip() {
    assert_recovery(loads(&[DISTANT_LARGE_VALUES]), "rtt=300", 15);
}

#[test]
fn writes_recover_from_cpu_starvation() {
    assert_recovery(loads(&[KEYS]), "share=200", 90);
}

#[test]
fn writes_recover_from_a_partition() {
    assert_recovery(loads(&[DATAGRAM_LARGE_VALUES]), "cut_off=5 warm=15", 5);
}

#[test]
fn writes_recover_from_a_rolling_restart() {
    assert_recovery(loads(&[KEYS]), "writers=1 odd=9 restart=2000 warm=0 secs=17", 15);
}

/// After some writes on a fast network, the writer's or a reader's link drops to `kbit`. Each of the
/// next two writes must take at most the time of this many `copies`. Returns the false positives.
fn slow_down(network: &str, size: u32, kbit: u32, copies: u32) -> f64 {
    let fast = format!("{network} nodes=8 writers=1 rate=1 size={size} warm=0 secs=3");
    let seeds = quick_or_full(&SEEDS[..1], &SEEDS[..]);
    let mut false_positives = 0.0;
    for link in ["writer_kbit", "reader_kbit"] {
        let row = measure(&format!("{fast} > {link}={kbit} rate=0.025 secs=78"), seeds);
        // Of at most six writes, that is the slowest.
        assert!(row.figure("90th percentile") <= f64::from(copies * size * 8 / kbit), "{row}");
        false_positives += row.figure("false deaths");
    }
    false_positives
}

#[test]
fn a_link_that_slows_down_causes_no_collapse() {
    for case @ (network, size, kbit) in [
        ("conn quic", 100_000, 256),
        ("conn quic rtt=50", 200_000, 1_000),
        ("conn", 200_000, 1_000),
        ("conn", 1_000_000, 2_000),
        ("conn rtt=50", 200_000, 1_000),
        ("", 40_000, 400),
    ] {
        assert_eq!(slow_down(network, size, kbit, 8), 0.0, "{case:?}");
    }
}

/// The pushed windows are already queued when the writer detects the change.
#[test]
fn pushes_into_a_very_slow_link_cause_no_false_positive() {
    assert_eq!(slow_down("conn quic rtt=50", 100_000, 256, 10), 0.0);
}

/// Heartbeats wait behind the readers' first windows, so false positives are a documented limit here.
#[test]
fn writes_over_tcp_get_through_a_very_slow_link() {
    slow_down("conn", 100_000, 256, 8);
}

/// The queue holds 1,000 packets, as is usual for an interface. Heartbeats cannot overtake them.
#[test]
fn pushes_into_a_deep_queue_cause_no_false_positive() {
    for size in [30_000, 100_000, 200_000] {
        assert_eq!(slow_down("conn quic rtt=50 queue=12000", size, 1_000, 10), 0.0, "{size}");
    }
}

/// A writer's first windows are large while it writes often, and small again after a quiet minute.
#[test]
fn the_first_windows_fit_a_deep_queue_that_has_slowed_down() {
    let fast = "conn quic nodes=8 rtt=50 queue=12000 writers=1 rate=1 size=100000 warm=0 secs=3";
    for change in ["> writer_kbit=600", "> first secs=65 > writer_kbit=256"] {
        let row = measure(&format!("{fast} {change} first secs=12"), &SEEDS);
        assert_eq!(row.figure("false deaths"), 0.0, "{row}");
    }
}
