//! Tests of the timeouts and retries of requests.

use std::net::SocketAddr;

use super::*;
use crate::digest::{Layout, MemberHasher, MemberSet};
use crate::limits::LinkLimits;
use crate::message::{Token, Window};
use crate::path::{Path, Target};
use crate::tuning::INITIAL_WINDOW;
use crate::wire::{VersionRange, WIRE_VERSION_MAX};

const INTERVAL: Duration = Duration::from_secs(1);

fn at(millis: i64) -> Timestamp {
    Timestamp::from_millis(millis)
}

fn exchanges(link: LinkLimits) -> Exchanges {
    Exchanges::new(&Limits::default(), Settings::new(&Limits::default(), link, INTERVAL))
}

fn peer(name: &str) -> ValidatedPeer {
    let path = Path { remote: SocketAddr::from(([10, 0, 0, 1], 7_280)), handle: 0 };
    ValidatedPeer { node_id: name.into(), path, token: Token::NONE, versions: VersionRange::BUILD }
}

fn window(exchanges: &mut Exchanges, name: &str) -> usize {
    exchanges.train_window(&name.into(), Some(Duration::from_millis(1)), at(0))
}

fn request(exchanges: &mut Exchanges, nonce: u64, name: &str, purpose: Purpose) {
    let target = Target { node_id: Some(name.into()), ..Target::addr(peer(name).path.remote) };
    let window = window(exchanges, name);
    let options = RequestOptions {
        version: WIRE_VERSION_MAX,
        is_renegotiated: false,
        by_hashes: true,
        keeps_up: true,
        token: Token::NONE,
        window: Window::new(window),
    };

    let set = MemberSet::new(Vec::new(), &MemberHasher::new(1, u64::MAX));
    let layout = Layout::list(std::sync::Arc::new(set), Vec::new());
    exchanges
        .open(nonce, Pending::new(target, purpose, options, String::new(), None, layout, at(0)));
}

#[test]
fn an_urgent_request_is_repeated_later_each_time_and_a_late_reply_is_still_used() {
    for (attempt, wait, next) in [
        (0, 400, Next::Repeat),
        (1, 400, Next::Repeat),
        (2, 800, Next::Repeat),
        (3, 1_600, Next::Nothing),
    ] {
        let mut exchanges = exchanges(LinkLimits::default());
        request(&mut exchanges, 1, "peer", Purpose::Urgent { attempt });
        assert_eq!(exchanges.take_due(at(wait - 1)), []);
        assert_eq!(exchanges.take_due(at(wait)), [(1, next)]);

        assert!(exchanges.get(1).is_some());
        exchanges.forget_old(at(wait) + REQUEST_LIFETIME.of(INTERVAL));
        assert!(exchanges.get(1).is_none(), "not for ever");
    }
}

#[test]
fn a_transport_that_retransmits_gets_the_time_for_it() {
    let mut exchanges = exchanges(LinkLimits::new(64 << 10, 1 << 20));
    request(&mut exchanges, 1, "peer", Purpose::More { attempt: 0 });
    // A short last part has overtaken a long one.
    exchanges.record(1, peer("peer"), Part { index: 1, last: true, more: true }, true, at(1));
    assert_eq!(exchanges.take_due(at(1_000)), []);
    assert_eq!(exchanges.take_due(at(2_000)), [(1, Next::Continue)]);
    assert_eq!(window(&mut exchanges, "peer"), MIN_WINDOW);
}

#[test]
fn a_reply_without_end_is_ended_and_takes_nothing_from_other_peers() {
    let mut exchanges = exchanges(LinkLimits::default());
    request(&mut exchanges, 1, "endless", Purpose::More { attempt: 0 });
    assert!(!exchanges.admit_continuation(&"endless".into(), ""));
    assert!(exchanges.admit_continuation(&"other".into(), ""));

    let ended = (0..1_000).find(|&index| {
        let now = at(i64::from(index) * 15);
        exchanges.record(1, peer("endless"), Part { index, last: false, more: true }, true, now);
        !exchanges.take_due(now).is_empty()
    });
    assert!(ended.is_some_and(|index| index > 100), "{ended:?}");
    assert_eq!(window(&mut exchanges, "endless"), MIN_WINDOW);
    assert_eq!(window(&mut exchanges, "other"), INITIAL_WINDOW);
}
