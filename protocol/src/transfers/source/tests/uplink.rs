//! What receipts, and their absence, allow a source to send (rules T5 and T8).

use super::*;
use crate::tuning::{INITIAL_WINDOW, MAX_PUSHED, PERMIT_LIFETIME};

const LEN: usize = 100_000;
const FAR: Duration = Duration::from_millis(50);

impl Fixture {
    /// A distant reader pulls the whole value, and confirms it after this `delay`.
    fn deliver(&mut self, reader: &str, delay: Duration, change: impl Fn(&mut Request)) {
        self.handle(Request { window: Window::new(2 * LEN), ..self.request(reader, PULL) });
        self.now = self.now + delay;
        let mut receipt = Request { round_trip: FAR, ..self.request(reader, receipt(3)) };
        change(&mut receipt);
        self.handle(receipt);
    }

    /// The bytes that a reader is sent without a pull.
    fn push(&mut self, reader: &str) -> usize {
        if !self.source.may_push(reader, None, LEN) {
            return 0;
        }
        let log = self.cursor_at(1).remove(0).log;
        let stream = PushedStream { reader: reader.into(), nonce: 2, log };
        assert!(self.source.push(&self.log, stream, self.now).is_none());
        let sent = std::iter::from_fn(|| self.source.poll(&self.log, self.now));
        sent.flat_map(|outgoing| outgoing.messages).map(|bytes| value_len(&bytes)).sum()
    }

    fn wait(&mut self, time: Duration) {
        self.now = self.now + time;
        self.source.expire(self.now);
    }
}

fn value_len(bytes: &[u8]) -> usize {
    let packet = Packet::decode(bytes, &DecodeLimits::default()).unwrap();
    let Content::Gossip(gossip) = &packet.message().unwrap().content else { panic!("no gossip") };
    gossip.give.iter().flat_map(|delta| &delta.entries).map(|entry| entry.op.payload_len()).sum()
}

fn pushed_after(delay: Duration, change: impl Fn(&mut Request)) -> usize {
    let mut fixture = Fixture::new("owner", LEN);
    fixture.deliver("other", FAR, |_| {});
    fixture.deliver("a", delay, change);
    fixture.push("a")
}

#[test]
fn a_push_needs_a_prompt_receipt_that_allows_it_on_the_same_path() {
    assert_eq!(pushed_after(FAR, |_| {}), LEN);
    assert_eq!(pushed_after(10 * FAR, |_| {}), 0);
    let of_older_node = PullStep::Receipt { parts: 3, allows_push: false };
    assert_eq!(pushed_after(FAR, |receipt| receipt.step = of_older_node), 0);
    let other_path = Path { remote: ([192, 0, 2, 1], 7_280).into(), handle: 1 };
    assert_eq!(pushed_after(FAR, |receipt| receipt.target.last_path = Some(other_path)), 0);
}

#[test]
fn over_tcp_or_a_short_path_a_push_sends_no_more_than_a_pull_would() {
    let over_tcp = pushed_after(FAR, |receipt| receipt.is_multiplexed = false);
    let nearby = pushed_after(Duration::ZERO, |receipt| receipt.round_trip = FAR / 50);
    for len in [over_tcp, nearby] {
        assert!((1..=MIN_CREDIT).contains(&len), "{len}");
    }
}

#[test]
fn a_permit_is_used_once_and_expires() {
    let mut fixture = Fixture::new("owner", LEN);
    fixture.deliver("a", FAR, |_| {});
    fixture.deliver("b", FAR, |_| {});
    assert_eq!([fixture.push("a"), fixture.push("a")], [LEN, 0]);
    fixture.wait(PERMIT_LIFETIME);
    assert_eq!(fixture.push("b"), 0);
}

#[test]
fn the_unconfirmed_bytes_of_all_pushes_are_bounded() {
    let mut fixture = Fixture::new("owner", LEN);
    let readers: Vec<String> = (0..20).map(|reader| reader.to_string()).collect();
    readers.iter().for_each(|reader| fixture.deliver(reader, FAR, |_| {}));
    let total: usize = readers.iter().map(|reader| fixture.push(reader)).sum();
    assert!((MAX_PUSHED..MAX_PUSHED + 20 * INITIAL_WINDOW).contains(&total), "{total}");
}

#[test]
fn two_overdue_readers_show_a_slow_uplink_unless_another_was_prompt() {
    let is_light_after = |silent: &[&str], prompt: &[&str]| {
        let mut fixture = Fixture::new("owner", LEN);
        fixture.deliver("a", FAR, |_| {});
        for reader in silent {
            fixture.send(reader, PULL);
        }
        prompt.iter().for_each(|reader| fixture.deliver(reader, FAR, |_| {}));
        fixture.wait(INTERVAL);
        fixture.source.light_len() >= LEN
    };
    assert!(is_light_after(&["a"], &[]));
    assert!(!is_light_after(&["a", "b"], &[]));
    assert!(is_light_after(&["a", "b"], &["c"]));
}
