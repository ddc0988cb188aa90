//! The monitor's decisions, without a connection or a runtime.

use std::net::{IpAddr, Ipv4Addr};

use super::Action::{CancelDial, Dial, Probe, Stop, Switch, SwitchBack, Wait};
use super::*;

const OTHER_ADDR: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1)), 7280);

struct Connection {
    monitor: Monitor,
    link: LinkStatus,
    now: Instant,
}

impl Connection {
    /// A connection with one unanswered request.
    fn silent() -> Self {
        let link = LinkStatus { silent_since: None, is_open: true, is_replaced: false };
        let mut connection = Self { monitor: Monitor::default(), link, now: Instant::now() };
        assert!(connection.request("first"));
        connection
    }

    fn dialling() -> Self {
        let mut connection = Self::silent();
        connection.run_until_dial();
        connection
    }

    fn switched() -> Self {
        let mut connection = Self::dialling();
        connection.monitor.note_dial_ended();
        connection.expect([Probe, Switch]);
        connection
    }

    fn request(&mut self, message: &'static str) -> bool {
        self.link.silent_since.get_or_insert(self.now);
        self.monitor.note_request(message.into(), vec![OTHER_ADDR], self.now)
    }

    fn answer(&mut self) {
        self.link.silent_since = None;
        self.monitor.note_answered(self.now);
    }

    #[track_caller]
    fn expect<const N: usize>(&mut self, actions: [Action; N]) {
        assert_eq!([(); N].map(|()| self.monitor.next_action(self.link, self.now)), actions);
    }

    /// Waits for as long as the monitor asks, and returns that time.
    #[track_caller]
    fn wait(&mut self) -> Duration {
        let action = self.monitor.next_action(self.link, self.now);
        let Wait(until) = action else { panic!("{action:?} instead of a wait") };
        until - std::mem::replace(&mut self.now, until)
    }

    /// Runs both steps with their probes, and returns the length of one.
    fn run_steps(&mut self) -> Duration {
        let step = self.wait();
        self.expect([Probe]);
        assert_eq!(self.wait(), step);
        self.expect([Probe]);
        step
    }

    fn run_until_dial(&mut self) -> Duration {
        let step = self.run_steps();
        self.expect([Dial(vec![OTHER_ADDR])]);
        step
    }
}

#[test]
fn an_answer_stops_the_task_without_waiting_for_the_step() {
    let mut connection = Connection::silent();
    connection.expect([Wait(connection.now + MIN_STEP)]);
    assert!(!connection.request("shares the task"));

    connection.answer();
    connection.expect([Stop]);
    assert!(connection.request("needs a new task"));
}

#[test]
fn a_refusal_skips_the_steps() {
    let mut connection = Connection::silent();
    connection.monitor.note_refused(connection.now);
    connection.expect([Probe, Dial(vec![OTHER_ADDR])]);
}

#[test]
fn an_earlier_refusal_does_not_affect_the_next_request() {
    let mut connection = Connection::silent();
    connection.monitor.note_refused(connection.now);
    connection.answer();
    connection.expect([Stop]);
    connection.monitor.note_refused(connection.now);

    connection.request("next");
    assert_eq!(connection.wait(), MIN_STEP);
}

#[test]
fn an_existing_replacement_skips_the_dial() {
    let mut connection = Connection::silent();
    connection.link.is_replaced = true;
    connection.run_steps();
    connection.expect([Switch]);
}

#[test]
fn a_new_silence_gets_both_steps_again() {
    let mut connection = Connection::silent();
    connection.run_steps();
    connection.link.silent_since = Some(connection.now);
    assert_eq!(connection.run_until_dial(), MIN_STEP);
}

#[test]
fn a_closed_connection_starts_no_dial_but_finishes_one() {
    let mut connection = Connection::silent();
    connection.run_steps();
    connection.link.is_open = false;
    connection.expect([Stop]);

    let mut connection = Connection::dialling();
    connection.link.is_open = false;
    assert_eq!(connection.wait(), POLL_INTERVAL);
    connection.monitor.note_dial_ended();
    connection.expect([Probe, Switch, Stop]);
}

#[test]
fn an_answer_during_the_last_probe_discards_the_new_connection() {
    let mut connection = Connection::dialling();
    connection.monitor.note_dial_ended();
    connection.expect([Probe]);
    connection.answer();
    connection.expect([CancelDial, Stop]);
}

#[test]
fn an_answer_after_the_switch_restores_the_old_connection() {
    let mut connection = Connection::switched();
    assert_eq!(connection.wait(), POLL_INTERVAL);
    connection.answer();
    connection.expect([SwitchBack, Stop]);
}

#[test]
fn needless_dials_double_the_step_for_a_while() {
    let mut connection = Connection::silent();
    for step in [MIN_STEP, MIN_STEP * 2, MIN_STEP * 4, MIN_STEP * 8, MAX_STEP, MAX_STEP] {
        assert_eq!(connection.run_until_dial(), step);
        connection.link.silent_since = None;
        connection.expect([CancelDial, Stop]);
        connection.request("next");
    }

    connection.now += FORGET_DIALS_AFTER;
    assert_eq!(connection.wait(), MIN_STEP);
}

#[test]
fn the_step_falls_quickly_and_rises_slowly_with_the_response_time() {
    let ms = Duration::from_millis;
    for (response_time, usual_wait) in [(10, 50), (170, 100), (60_000, 138)] {
        let mut connection = Connection::silent();
        connection.monitor.note_handshake(ms(90));
        connection.now += ms(response_time);
        connection.answer();

        connection.request("next");
        assert_eq!((connection.wait() - MIN_STEP).as_millis(), usual_wait);
    }
}

#[test]
fn only_the_latest_messages_are_resent() {
    let mut connection = Connection::silent();
    for message in ["a", "b", "c", "d"] {
        connection.request(message);
    }
    assert_eq!(connection.monitor.take_unanswered(), ["a", "b", "c", "d"]);
}
