//! The limits on what a source sends and retains, whatever its readers request.

use super::*;
use crate::log::Progress;

/// Returns the fixture's log for a reader whose copy has this version.
fn log_for(fixture: &Fixture, version: u64) -> LogToSend<'_> {
    Logs::still_to_send(&fixture.log, &fixture.cursor_at(version)[0].log).unwrap()
}

fn pinned(log: &LogToSend<'_>) -> Pins {
    let mut pins = Pins::default();
    pins.update([log.clone()].into_iter(), Timestamp::ZERO);
    assert!(pins.of(log).is_some());
    pins
}

/// The reader would treat the old state under the new incarnation as this node's forgery.
#[test]
fn a_pinned_state_is_not_sent_after_its_owner_has_restarted() {
    let fixture = Fixture::new("owner", 10);
    let log = log_for(&fixture, 1);
    let incarnation = Incarnation { generation_id: 2, ..INCARNATION };
    assert!(pinned(&log).of(&LogToSend { incarnation, ..log }).is_none());
}

#[test]
fn a_pinned_tail_is_not_sent_to_a_reader_that_it_cannot_complete() {
    let fixture = Fixture::new("owner", 10);
    let log = log_for(&fixture, 1);
    let pins = pinned(&log);

    let has_started_over = PeerView::at(0);
    assert!(pins.of(&LogToSend { peer: has_started_over, ..log.clone() }).is_none());

    let progress = Progress { to: 1, max_watermark: 1, head: 100, early: None };
    let has_newer_parts = PeerView { version: 0, progress: Some(progress) };
    assert!(pins.of(&LogToSend { peer: has_newer_parts, ..log }).is_none());
}

#[test]
fn the_pins_of_a_silent_reader_are_dropped() {
    let mut fixture = Fixture::new("owner", 100_000);
    fixture.send("a", PULL);
    fixture.send("a", credit(2));
    assert_eq!(fixture.source.pins.len(), 1);

    fixture.source.expire(fixture.now + STALL_TIMEOUT.of(INTERVAL));
    assert!(fixture.source.pins.is_empty());
}

#[test]
fn a_huge_window_gets_no_more_than_one_train() {
    let mut fixture = Fixture::new("owner", 100_000);
    fixture.source.settings.max_train = 10_000;

    let pull = PullStep::Open { offers_credit: false, asks_to_fetch: false };
    let request = Request { window: Window::new(1 << 30), ..fixture.request("a", pull) };
    fixture.source.handle(&fixture.log, request, fixture.now);
    assert_eq!(fixture.source.replies[0].window, 10_000);
}

#[test]
fn the_oldest_hand_outs_are_forgotten_and_refer_nobody() {
    let now = Timestamp::ZERO;
    let mut hand_outs = HandOuts::default();
    for version in 1..=1_000 {
        hand_outs.record(&"a".into(), OwnPart { version, is_complete: true }, INTERVAL, now);
    }

    assert_eq!(hand_outs.referral("b", 1, now), None);
    assert_eq!(hand_outs.referral("b", 999, now), Some(&"a".into()));
}
