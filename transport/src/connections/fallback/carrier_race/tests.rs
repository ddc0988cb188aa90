//! Particular orders of events. The tests of `fallback` cover the race together with its task.

use std::assert_matches;

use super::*;

use Carrier::{Fallback, Preferred};
use ConnectError::{Gone, Unreachable};
use Event::{Failed, PreferredRefused, RefusalTimeout, StageTimeout};

impl CarrierRace {
    fn ordinary() -> Self {
        Self::new(Purpose::Connect { head_start: Duration::from_millis(250) }, Instant::now())
    }

    /// Returns a race in which the fallback has been dialled after 260 ms.
    fn with_both_dialling() -> Self {
        let mut race = Self::ordinary();
        assert!(race.at(250, StageTimeout).is_empty());
        assert_matches!(race.at(260, StageTimeout)[..], [Action::DialFallback]);
        race
    }

    fn at(&mut self, millis: u64, event: Event) -> Vec<Action> {
        let now = self.begun + Duration::from_millis(millis);
        match event {
            StageTimeout => assert_eq!(self.stage_deadline(), Some(now)),
            RefusalTimeout => assert_eq!(self.refusal_deadline(), Some(now)),
            _ => {}
        }
        self.handle(event, BusyHistory::default(), now)
    }
}

#[test]
fn a_failure_of_the_preferred_carrier_ends_the_head_start() {
    let actions = CarrierRace::ordinary().at(10, Failed(Preferred, Gone));
    assert_matches!(actions[..], [Action::DialFallback]);
}

#[test]
fn a_stalled_handshake_delays_the_fallback_by_two_seconds() {
    let mut race = CarrierRace::ordinary();
    race.note_response(Preferred);
    race.at(250, StageTimeout);
    assert!(race.at(260, StageTimeout).is_empty());
    assert_matches!(race.at(2_000, StageTimeout)[..], [Action::DialFallback]);
}

#[test]
fn a_busy_peer_cancels_the_fallback_unless_its_handshake_is_running() {
    let busy = || Failed(Preferred, Unreachable(Busy));
    let actions = CarrierRace::with_both_dialling().at(300, busy());
    assert_matches!(actions[..], [Action::Fail(Unreachable(Busy))]);

    let mut race = CarrierRace::with_both_dialling();
    race.note_response(Fallback);
    assert!(race.at(300, busy()).is_empty());
}

#[test]
fn refusals_of_both_carriers_are_reported_immediately_in_either_order() {
    let fallback_refused = || Failed(Fallback, Unreachable(PortClosed));
    for [first, second] in
        [[PreferredRefused, fallback_refused()], [fallback_refused(), PreferredRefused]]
    {
        let mut race = CarrierRace::with_both_dialling();
        assert!(race.at(300, first).is_empty());
        assert_matches!(race.at(310, second)[..], [Action::Report(Refusal::Both)]);
    }
}

#[test]
fn the_last_pause_lets_a_held_refusal_be_reported() {
    let mut race = CarrierRace::with_both_dialling();
    race.at(300, Failed(Fallback, Unreachable(PortClosed)));
    assert!(race.at(310, Failed(Preferred, Unreachable(TimedOut))).is_empty());
    assert_matches!(race.at(550, RefusalTimeout)[..], [Action::Report(Refusal::Only(Fallback))]);
    assert_matches!(race.at(600, StageTimeout)[..], [Action::Fail(Unreachable(TimedOut))]);
}
