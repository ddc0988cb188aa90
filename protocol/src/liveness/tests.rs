//! Tests of the failure detector and of self-monitoring.

use std::time::Duration;

use rand::SeedableRng;
use rand::rngs::StdRng;

use super::Reporter::Unproven;
use super::connectivity::Connectivity;
use super::lag::Lag;
use super::refusals::Hint;
use super::vitals::{Detector, SilenceLevel, Vitals, steady_timeout};
use super::{Liveness, Reachability};
use crate::config::Config;
use crate::digest::MemberHasher;
use crate::id::Incarnation;
use crate::members::Members;
use crate::salt::salted;
use crate::time::Timestamp;

const INTERVAL: Duration = Duration::from_millis(500);

fn detector() -> Detector {
    settled(8.0)
}

/// Returns a detector that has seen a calm network for a minute.
fn settled(phi_threshold: f64) -> Detector {
    let mut detector = Detector::new(INTERVAL, phi_threshold, Duration::from_secs(10));
    let lag = Lag::new(INTERVAL, at(0));
    let mut vitals = Vitals::new(1, at(0), &detector);
    for beat in 1..=120 {
        vitals.record(beat + 1, millis(0), Unproven, at(500 * beat as i64), &lag, &mut detector);
        detector.update();
    }
    detector
}

fn at(millis: i64) -> Timestamp {
    Timestamp::from_millis(millis)
}

fn millis(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// Returns a peer that sent a heartbeat every interval for a minute, and the time of the last one.
fn calm_peer(lag: &Lag) -> (Vitals, Timestamp) {
    let mut vitals = Vitals::new(1, at(0), &detector());
    for beat in 1..=120 {
        assert!(vitals.record(
            beat + 1,
            millis(0),
            Unproven,
            at(500 * beat as i64),
            lag,
            &mut detector()
        ));
    }
    (vitals, at(60_000))
}

/// Returns whether the peer is still live.
fn is_live(vitals: &Vitals, now: Timestamp, lag: &Lag) -> bool {
    vitals.silence(now, lag) <= vitals.tolerated(&detector())
}

#[test]
fn a_steady_peer_times_out_after_about_five_intervals() {
    let lag = Lag::new(INTERVAL, at(0));
    let (vitals, last) = calm_peer(&lag);
    let timeout = vitals.timeout(&detector());
    assert!((INTERVAL * 4..INTERVAL * 6).contains(&timeout), "{timeout:?}");
    assert!(is_live(&vitals, last + timeout - millis(1), &lag));
    assert!(!is_live(&vitals, last + timeout + millis(1), &lag));
    let expected = steady_timeout(INTERVAL, 8.0);
    assert!(expected >= timeout && expected < timeout * 2, "{expected:?}");
}

#[test]
fn a_peer_is_a_suspect_before_it_is_dead_but_not_while_its_silence_is_usual() {
    let lag = Lag::new(INTERVAL, at(0));
    let (vitals, last) = calm_peer(&lag);
    let is_suspect = |silence| {
        vitals.silence_level(last + silence, &lag, &detector()).0 == SilenceLevel::Suspect
    };
    let timeout = vitals.timeout(&detector());
    assert!(!is_suspect(INTERVAL * 2));
    assert!(!is_suspect(timeout - INTERVAL * 2));
    assert!(is_suspect(timeout - INTERVAL));
}

#[test]
fn one_outage_barely_extends_the_timeout() {
    let lag = Lag::new(INTERVAL, at(0));
    for outage in [5_000, 12_000, 60_000] {
        let (mut vitals, _) = calm_peer(&lag);
        let before = vitals.timeout(&detector());
        for beat in 0..5 {
            let now = at(60_000 + outage + 500 * beat);
            vitals.record(200 + beat as u64, millis(0), Unproven, now, &lag, &mut detector());
            let after = vitals.timeout(&detector());
            assert!(after.as_secs_f64() <= 1.3 * before.as_secs_f64(), "{before:?}, {after:?}");
        }
    }
}

/// Otherwise it would not count as missing in the next outage.
#[test]
fn a_shared_silence_is_capped_even_for_a_new_member() {
    let lag = Lag::new(INTERVAL, at(0));
    let mut vitals = Vitals::new(1, at(0), &detector());
    vitals.record(2, millis(0), Unproven, at(500), &lag, &mut detector());
    vitals.extend(millis(7_000), at(2_500), &lag, &detector());
    assert!(vitals.record(20, millis(0), Unproven, at(9_500), &lag, &mut detector()));
    assert_eq!(vitals.extra(), Duration::ZERO);
    assert!(vitals.silence_level(at(12_500), &lag, &detector()).0 >= SilenceLevel::Missing);
}

#[test]
fn the_wait_is_proportional_to_the_threshold() {
    let lag = Lag::new(INTERVAL, at(0));
    let (vitals, _) = calm_peer(&lag);
    let single = vitals.timeout(&detector());
    let double = vitals.timeout(&settled(16.0));
    assert!((double.as_secs_f64() / single.as_secs_f64() - 2.0).abs() < 1e-6);
}

#[test]
fn a_peer_heard_irregularly_is_given_more_time() {
    let lag = Lag::new(INTERVAL, at(0));
    let (calm, _) = calm_peer(&lag);
    let mut irregular = Vitals::new(1, at(0), &detector());
    let mut now = 0;
    for beat in 1..=120 {
        now += if beat % 3 == 0 { 2_000 } else { 400 };
        irregular.record(beat + 1, millis(0), Unproven, at(now), &lag, &mut detector());
    }
    assert!(irregular.timeout(&detector()) > calm.timeout(&detector()) * 5 / 4);
}

#[test]
fn the_age_of_a_known_heartbeat_is_ignored() {
    let lag = Lag::new(INTERVAL, at(0));
    let (mut vitals, last) = calm_peer(&lag);
    let heartbeat = vitals.heartbeat();
    assert!(!vitals.record(heartbeat, millis(0), Unproven, at(63_000), &lag, &mut detector()));
    assert!(!vitals.record(heartbeat, Duration::MAX, Unproven, at(63_000), &lag, &mut detector()));
    assert_eq!(vitals.last_heartbeat_at(), last);
}

#[test]
fn a_number_that_was_read_too_low_is_corrected_and_revives_nobody() {
    let lag = Lag::new(INTERVAL, at(0));
    let (mut vitals, last) = calm_peer(&lag);
    let heartbeat = vitals.heartbeat();
    let now = at(60_000 + 10_000);
    // In cells, multiples of eight look the same. Peers disagree slightly on the age.
    for ahead in [8, 104] {
        let corrected = heartbeat + ahead;
        assert!(!vitals.record(corrected, millis(9_000), Unproven, now, &lag, &mut detector()));
        assert_eq!((vitals.heartbeat(), vitals.last_heartbeat_at()), (corrected, last));
    }
    // This one is later.
    assert!(vitals.record(heartbeat + 112, millis(1_000), Unproven, now, &lag, &mut detector()));
    assert_eq!(vitals.last_heartbeat_at(), at(69_000));
}

#[test]
fn a_stale_increment_of_a_dead_node_is_no_sign_of_life() {
    let lag = Lag::new(INTERVAL, at(0));
    let (mut vitals, last) = calm_peer(&lag);
    let now = at(60_000 + 1_800_000);
    // The peer sent one more heartbeat half an hour ago.
    let heartbeat = vitals.heartbeat() + 1;
    assert!(vitals.record(heartbeat, millis(1_799_500), Unproven, now, &lag, &mut detector()));
    assert!(!is_live(&vitals, now, &lag));
    assert_eq!(vitals.last_heartbeat_at(), last + millis(500));
}

#[test]
fn a_local_pause_does_not_revive_dead_members() {
    let mut lag = Lag::new(INTERVAL, at(0));
    let (mut vitals, last) = calm_peer(&lag);
    lag.tick(Timestamp::MAX, last);
    let now = last + millis(1_800_000);
    lag.tick(Timestamp::MAX, now);
    // The rest of the cluster was awake, and reports that this heartbeat is old.
    vitals.record(vitals.heartbeat() + 1, millis(1_799_500), Unproven, now, &lag, &mut detector());
    assert!(is_live(&vitals, now, &lag), "who was live is given the time");
    assert!(!vitals.is_recent(now, &detector()), "who was dead stays dead");
    vitals.record(vitals.heartbeat() + 1, millis(500), Unproven, now, &lag, &mut detector());
    assert!(vitals.is_recent(now, &detector()));
}

#[test]
fn no_message_makes_a_live_node_older() {
    let lag = Lag::new(INTERVAL, at(0));
    let (mut vitals, last) = calm_peer(&lag);
    // A peer falsely claims that the next heartbeat is old. That must not hide the real one.
    let now = at(61_000);
    let hour = millis(3_600_000);
    let next = vitals.heartbeat() + 1;
    assert!(!vitals.record(next, hour, Unproven, now, &lag, &mut detector()));
    assert_eq!(vitals.last_heartbeat_at(), last);
    assert!(vitals.record(next, millis(100), Unproven, now, &lag, &mut detector()));
}

#[test]
fn a_forged_heartbeat_at_the_end_of_the_range_is_rejected() {
    let lag = Lag::new(INTERVAL, at(0));
    let (mut vitals, _) = calm_peer(&lag);
    assert!(!vitals.record(u64::MAX, millis(0), Unproven, at(60_100), &lag, &mut detector()));
}

#[test]
fn a_local_pause_is_counted_once() {
    let mut lag = Lag::new(INTERVAL, at(0));
    assert_eq!(lag.tick(Timestamp::MAX, at(50)), None);
    assert_eq!(lag.tick(Timestamp::MAX, at(5_050)), Some(millis(5_000)));
    assert_eq!(lag.tick(Timestamp::MAX, at(5_100)), None);
    assert_eq!(lag.paused_between(at(0), at(6_000)), millis(5_000));
    assert_eq!(lag.paused_between(at(3_050), at(4_050)), millis(1_000));
    assert_eq!(lag.paused_between(at(5_050), at(6_000)), Duration::ZERO);
}

#[test]
fn a_pause_of_the_whole_process_kills_nobody() {
    let mut lag = Lag::new(INTERVAL, at(0));
    let (vitals, last) = calm_peer(&lag);
    lag.tick(Timestamp::MAX, last);
    lag.tick(Timestamp::MAX, last + millis(30_000));
    assert!(is_live(&vitals, last + millis(31_000), &lag));
    assert!(!is_live(&vitals, last + millis(30_000) + INTERVAL * 9, &lag));
}

#[test]
fn only_the_last_pauses_are_remembered() {
    let mut lag = Lag::new(INTERVAL, at(0));
    let mut now = 0;
    for _ in 0..100 {
        now += 1_000;
        lag.tick(Timestamp::MAX, at(now));
        for _ in 0..10 {
            now += 50;
            lag.tick(Timestamp::MAX, at(now));
        }
    }
    assert_eq!(lag.paused_between(at(0), at(now)), millis(8_000));
}

#[test]
fn deafness_is_reported_once_and_so_is_its_end() {
    let lag = Lag::new(INTERVAL, at(0));
    let mut connectivity = Connectivity::new(INTERVAL, at(0));
    assert_eq!(connectivity.record_message(at(1_000)), None);
    assert!(!connectivity.detect_deafness(at(2_400), 5, &lag));
    assert!(!connectivity.detect_deafness(at(2_600), 1, &lag), "one silent peer is no deafness");
    assert!(connectivity.detect_deafness(at(2_600), 2, &lag));
    assert!(!connectivity.detect_deafness(at(2_700), 2, &lag));
    assert_eq!(connectivity.record_message(at(7_600)), Some(millis(6_600)));
    assert_eq!(connectivity.record_message(at(7_700)), None);
}

#[test]
fn extra_time_shrinks_to_twice_the_overdue_time() {
    let lag = Lag::new(INTERVAL, at(0));
    for (overdue, kept) in [(0, 0), (250, 500), (2_000, 4_000), (5_000, 7_000)] {
        let (mut vitals, last) = calm_peer(&lag);
        let due = last + vitals.timeout(&detector());
        vitals.extend(millis(7_000), due, &lag, &detector());
        let now = due + millis(overdue);
        for later in [0, 100] {
            vitals.extend(Duration::ZERO, now + millis(later), &lag, &detector());
            assert!(vitals.extra().abs_diff(millis(kept)) < millis(1), "{vitals:?}");
        }
    }
}

#[test]
fn a_mass_failure_is_reported_once() {
    let mut connectivity = Connectivity::new(INTERVAL, at(0));
    assert_eq!(connectivity.record_deaths(2, 8, at(1_000)), None);
    assert_eq!(connectivity.record_deaths(2, 6, at(1_400)), None);
    assert_eq!(connectivity.record_deaths(1, 5, at(1_600)), Some(5));
    assert_eq!(connectivity.record_deaths(1, 4, at(1_700)), None);
    assert_eq!(connectivity.record_deaths(2, 2, at(5_000)), None, "two are no mass");
}

#[test]
fn sleep_is_no_pause_but_a_late_round_is() {
    let mut lag = Lag::new(INTERVAL, at(0));
    assert_eq!(lag.tick(at(500), at(375)), None);
    assert_eq!(lag.tick(at(500), at(630)), Some(millis(255)));
    assert_eq!(lag.tick(at(1_130), at(1_131)), Some(millis(501)), "longer than an interval");
}

#[test]
fn a_member_that_keeps_stalling_gains_time_only_for_itself() {
    let mut detector = detector();
    let lag = Lag::new(INTERVAL, at(0));
    let mut stalling = Vitals::new(1, at(0), &detector);
    let other = Vitals::new(1, at(0), &detector);
    let usual = other.timeout(&detector);
    // After long silences, it stays just below the timeout of the others, again and again.
    let silences = [9_000; 5].into_iter().chain([2_400; 10]);
    silences.zip(2..).fold(0, |last, (silence, heartbeat)| {
        stalling.record(heartbeat, millis(0), Unproven, at(last + silence), &lag, &mut detector);
        detector.update();
        last + silence
    });
    assert!(stalling.timeout(&detector) > usual * 2);
    assert_eq!(other.timeout(&detector), usual);
}

#[test]
fn about_128_of_a_thousand_nodes_probe_a_suspect() {
    let config = Config::lan("cluster", "node");
    let mut liveness = Liveness::new(&config, at(0));
    let mut members = Members::new(MemberHasher::new(1, u64::MAX));
    let timeout = steady_timeout(INTERVAL, config.phi_threshold);
    let now = at(0) + timeout;
    for boot in 0..1_000 {
        let heard_at = if boot == 0 { at(0) } else { now };
        let member =
            liveness.new_member(Incarnation { generation_id: 1, boot }, 1, millis(0), heard_at);
        members.insert(format!("{boot:03}").into(), member);
    }

    liveness.find_suspects(&mut members, now);
    let probes = |salt| {
        let network = Reachability {
            is_within_reach: &|_| true,
            is_restricted: false,
            has_connections: false,
            round_trip: millis(1),
            salt,
        };
        liveness
            .clone()
            .judge(&members, &network, &mut StdRng::seed_from_u64(salted(salt)), now)
            .probes
            .len()
    };
    let count: usize = (0..1_000).map(probes).sum();
    assert!((100..160).contains(&count), "{count}");
}

const OPEN_NETWORK: Reachability<'static> = Reachability {
    is_within_reach: &|_| true,
    is_restricted: false,
    has_connections: false,
    round_trip: Duration::from_millis(200),
    salt: 0,
};

/// Returns when a silent member that has never sent a direct message is marked dead.
fn time_until_dead(network: &Reachability<'_>) -> Duration {
    time_until_dead_after(&[], network)
}

/// The same after some exchanges, each with the time of its request and its queueing delay.
fn time_until_dead_after(exchanges: &[(i64, u64)], network: &Reachability<'_>) -> Duration {
    let mut liveness = Liveness::new(&Config::lan("cluster", "node"), at(0));
    for &(requested, queued) in exchanges {
        liveness.connectivity.record_reply(at(requested), millis(queued));
    }

    let mut members = Members::new(MemberHasher::new(1, u64::MAX));
    members.insert("peer".into(), liveness.new_member(Incarnation::default(), 1, millis(0), at(0)));
    let mut rng = StdRng::seed_from_u64(salted(0));

    for silence in (0..60_000).step_by(10).map(millis) {
        liveness.find_suspects(&mut members, at(0) + silence);
        let verdict = liveness.judge(&members, network, &mut rng, at(0) + silence);
        if !verdict.dead.is_empty() {
            return silence;
        }
    }
    panic!("it is never marked dead");
}

#[test]
fn a_probe_that_needs_a_handshake_gets_more_time() {
    let connecting = Reachability { has_connections: true, ..OPEN_NETWORK };
    assert!(time_until_dead(&connecting) > time_until_dead(&OPEN_NETWORK));
}

#[test]
fn a_probe_gets_the_time_to_pass_a_queue_on_the_own_link() {
    let usual = time_until_dead(&OPEN_NETWORK);
    let after = |exchanges| time_until_dead_after(exchanges, &OPEN_NETWORK);

    assert_eq!(after(&[(-1_500, 1_500)]), usual + millis(1_000));
    assert!(after(&[(-30_000, 30_000)]) < usual.mul_f32(1.6));
    assert_eq!(after(&[(-3_000, 2_500), (-200, 0)]), usual, "the queue has drained");
    assert_eq!(after(&[(-500, 0), (-3_000, 3_000)]), usual, "only one peer is slow");
}

/// Returns when a node marks a silent member dead, if its timers fire `lag` ms late. Until
/// `busy_until`, it keeps receiving messages, and replies that took `reply_time` ms.
fn time_until_dead_with_inbox(lag: i64, busy_until: i64, reply_time: i64, distance: u64) -> i64 {
    let mut liveness = Liveness::new(&Config::lan("cluster", "node"), at(0));
    for due in (1..=8).map(|round| round * 500) {
        liveness.lag.record_timer(at(due), at(due + lag));
    }

    let mut member = liveness.new_member(Incarnation::default(), 1, millis(0), at(0));
    member.contact.round_trip.record_bound(millis(distance));
    let mut members = Members::new(MemberHasher::new(1, u64::MAX));
    members.insert("peer".into(), member);
    let mut rng = StdRng::seed_from_u64(salted(0));

    let is_dead = |&now: &i64| {
        if now < busy_until {
            liveness.connectivity.record_message(at(now));
            liveness.connectivity.record_reply(at(now - reply_time), Duration::ZERO);
        }
        liveness.find_suspects(&mut members, at(now));
        !liveness.judge(&members, &OPEN_NETWORK, &mut rng, at(now)).dead.is_empty()
    };
    (0..60_000).step_by(10).find(is_dead).expect("it is marked dead")
}

#[test]
fn only_a_starved_node_waits_for_its_inbox_and_not_forever() {
    let starved = time_until_dead_with_inbox(20, i64::MAX, 5_000, 1);
    assert!((24_000..30_000).contains(&starved), "{starved}");

    for (case, lag, busy_until, reply_time, distance) in [
        ("it has enough CPU time", 0, i64::MAX, 5_000, 1),
        ("no messages arrive", 20, 0, 5_000, 1),
        ("its backlog ends before the timeout", 20, 2_500, 5_000, 1),
        ("replies are prompt", 20, i64::MAX, 100, 1),
        ("the distance explains late replies", 20, i64::MAX, 1_500, 1_400),
    ] {
        let time = time_until_dead_with_inbox(lag, busy_until, reply_time, distance);
        assert!(time < 6_000, "{case}: {time}");
    }
}

#[test]
fn a_member_that_may_be_behind_a_nat_gets_more_time_than_its_probe() {
    let restricted = Reachability { is_restricted: true, ..OPEN_NETWORK };
    assert!(time_until_dead(&restricted) > time_until_dead(&OPEN_NETWORK));
}

#[test]
fn if_many_members_are_unreachable_only_those_that_have_sent_a_message_are_checked() {
    let mut liveness = Liveness::new(&Config::lan("cluster", "node"), at(0));
    let mut member = liveness.new_member(Incarnation::default(), 1, millis(0), at(0));
    let node_id = "peer".into();

    liveness.record_hint(&node_id, &mut member, Hint::Accusation, true, at(0));
    assert!(member.check.is_none());

    member.contact.reach.record_message(at(0));
    liveness.record_hint(&node_id, &mut member, Hint::Accusation, true, at(0));
    assert!(member.check.is_some());
}

#[test]
fn messages_count_as_older_after_a_pause_until_a_new_request_has_its_reply() {
    let mut lag = Lag::new(INTERVAL, at(0));
    assert_eq!(lag.tick(at(500), at(9_000)), Some(millis(9_000)));
    lag.record_reply(at(0));
    assert_eq!(lag.add_queue_time(millis(10), at(9_001)), millis(9_010));
    lag.record_reply(at(9_000));
    assert_eq!(lag.add_queue_time(millis(10), at(9_002)), millis(10));
}

#[test]
fn short_pauses_do_not_prolong_the_effect_of_a_long_one() {
    let mut lag = Lag::new(INTERVAL, at(0));
    let queue_times = [9_000, 9_600, 10_200, 10_800, 11_400].map(|now| {
        lag.tick(at(0), at(now));
        lag.add_queue_time(millis(0), at(now))
    });
    assert_eq!(queue_times, [9_000, 9_000, 9_000, 9_000, 600].map(millis));
}

#[test]
fn one_pause_is_no_lag_however_many_timers_it_delays() {
    let mut lag = Lag::new(INTERVAL, at(0));
    lag.record_timer(at(500), at(9_000));
    lag.record_timer(at(20), at(9_001));
    assert_eq!(lag.mean_overrun(), Duration::ZERO);
}

#[test]
fn overload_lasts_as_long_as_timers_overrun() {
    let mut lag = Lag::new(INTERVAL, at(0));
    for round in 1..=8 {
        lag.record_timer(at(round * 500), at(round * 500 + 102));
    }
    assert_eq!(lag.mean_overrun(), millis(100));
    assert!(lag.is_overloaded());
    for round in 9..=16 {
        lag.record_timer(at(round * 500), at(round * 500 + 1));
    }
    assert_eq!(lag.mean_overrun(), Duration::ZERO);
}
