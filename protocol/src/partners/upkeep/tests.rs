//! One node that contacts its members for nothing but the tree.

use super::*;
use crate::digest::MemberHasher;
use crate::id::Incarnation;
use crate::limits::LinkLimits;
use crate::liveness::Liveness;

impl<'a> Network<'a> for (&'a Members, Timestamp) {
    fn members(self) -> &'a Members {
        self.0
    }

    fn now(self) -> Timestamp {
        self.1
    }

    fn is_within_reach(self, _: &Member) -> bool {
        true
    }
}

fn cluster(config: &Config) -> (Partners, Members) {
    let now = Timestamp::ZERO;
    let liveness = Liveness::new(config, now);
    let partners = Partners::new(config, LinkLimits::default().with_max_peers(Some(12)));
    let mut members = Members::new(MemberHasher::new(1, u64::MAX));
    for index in 0..20 {
        let member = liveness.new_member(Incarnation::default(), 1, Duration::ZERO, now);
        members.insert(index.to_string().into(), member);
    }
    (partners, members)
}

/// Returns the number of handshakes within ten minutes. `prepare` runs before each round.
///
/// `idle_timeout` is in seconds. Without one, the members are unreachable.
fn handshakes(idle_timeout: Option<u64>, prepare: impl Fn(&mut Partners, Timestamp)) -> usize {
    let config = Config::lan("cluster", "node");
    let mut now = Timestamp::ZERO;
    let (mut partners, mut members) = cluster(&config);

    let mut handshakes = 0;
    for round in 0..1_200 {
        now = now + config.gossip_interval;
        prepare(&mut partners, now);
        let dialled = partners.maintain_tree((&members, now), round);

        for peer in dialled.into_iter().chain(partners.next_in_turn()) {
            let reach = &mut members.get_mut(&peer).unwrap().contact.reach;
            let is_open = Some(now.since(reach.heard_at()).as_secs()) < idle_timeout;
            handshakes += usize::from(!is_open);

            reach.record_request(config.gossip_interval, now);
            if idle_timeout.is_some() {
                reach.record_connection(is_open, now);
                reach.record_message(now);
            }
        }
    }
    handshakes
}

#[test]
fn a_node_gives_up_on_members_that_are_unreachable_or_lose_their_connections() {
    let subtrees = handshakes(Some(u64::from(u32::MAX)), |_, _| {});
    assert!(subtrees > 1);

    assert_eq!(handshakes(Some(30), |_, _| {}), subtrees);
    assert_eq!(handshakes(Some(10), |_, _| {}), subtrees * 3);
    assert_eq!(handshakes(None, |_, _| {}), subtrees * 2);
}

#[test]
fn nothing_is_dialled_in_overload_in_a_restricted_network_or_during_joins() {
    assert_eq!(handshakes(Some(60), |partners, _| partners.is_overloaded = true), 0);
    assert_eq!(handshakes(Some(60), |partners, _| partners.census.is_restricted = true), 0);
    assert_eq!(handshakes(Some(60), Partners::record_newcomer), 0);
}

#[test]
fn only_a_fast_network_refreshes_a_connection_with_an_extra_exchange_before_it_is_overdue() {
    let refreshes_after = |push_bytes_per_second, quiet_for| {
        let config = Config { push_bytes_per_second, ..Config::lan("cluster", "node") };
        let (mut partners, mut members) = cluster(&config);
        for (_, member) in members.iter_mut() {
            member.contact.is_multiplexed = true;
            member.contact.reach.record_message(Timestamp::ZERO);
        }
        partners.record_distance(DISTANT, Timestamp::ZERO);
        partners.maintain_tree((&members, Timestamp::ZERO + quiet_for), 1).is_some()
    };

    assert!(refreshes_after(4 << 20, REFRESH_WINDOW.start));
    assert!(!refreshes_after(64 << 10, REFRESH_WINDOW.start));
    assert!(refreshes_after(64 << 10, OVERDUE));
}

#[test]
fn there_is_no_upkeep_without_pushes_or_with_rare_rounds() {
    let config = || Config::lan("cluster", "node");
    assert!(Upkeep::new(&Config { push_fanout: 0, ..config() }).is_none());
    assert!(Upkeep::new(&Config { gossip_interval: Duration::from_secs(5), ..config() }).is_none());
}
