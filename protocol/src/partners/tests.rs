//! Tests of the choice of peers for rounds and pushes.

use rand::SeedableRng;
use rand::rngs::StdRng;

use super::round::Plan;
use super::*;
use crate::digest::MemberHasher;
use crate::id::Incarnation;
use crate::liveness::{Liveness, Mode};
use crate::salt::salted;

const NOW: Timestamp = Timestamp::ZERO;

/// The members whose `boot` is below the number have no usable address.
impl<'a> Network<'a> for (&'a Members, u64) {
    fn members(self) -> &'a Members {
        self.0
    }

    fn now(self) -> Timestamp {
        NOW
    }

    fn is_within_reach(self, member: &Member) -> bool {
        member.incarnation.boot >= self.1
    }
}

/// Returns forty live members, named by their `boot`. The even ones have answered.
fn cluster(max_peers: Option<usize>) -> (Partners, Members) {
    let config = Config::lan("cluster", "node");
    let liveness = Liveness::new(&config, NOW);
    let mut members = Members::new(MemberHasher::new(1, u64::MAX));
    for boot in 0..40 {
        let mut member =
            liveness.new_member(Incarnation { generation_id: 1, boot }, 1, Duration::ZERO, NOW);
        if boot % 2 == 0 {
            member.contact.reach.record_message(NOW);
        }
        members.insert(boot.to_string().into(), member);
    }
    (Partners::new(&config, LinkLimits::default().with_max_peers(max_peers)), members)
}

fn plan<'a>(
    partners: &mut Partners,
    network: impl Network<'a>,
    mode: Mode,
    catch_up_seed: Option<&'a NodeId>,
) -> Plan {
    let seeds = vec![SeedAddr { addr: ([192, 0, 2, 1], 7_280).into(), is_live: false }];
    partners.plan(
        network,
        RoundInputs { mode, catch_up_seed, seeds },
        &mut StdRng::seed_from_u64(salted(1)),
    )
}

#[test]
fn a_node_that_catches_up_asks_its_seed_first() {
    let (mut partners, members) = cluster(None);
    for seed in ["7", "23"].map(NodeId::from) {
        plan(&mut partners, (&members, 0), Mode::Normal, Some(&seed));
        assert_eq!(partners.next_in_turn(), Some(seed));
    }
}

#[test]
fn suspects_are_asked_themselves_unless_that_needs_a_new_connection() {
    let suspects = Vec::from(["2", "3"].map(NodeId::from));
    for (max_peers, asked) in [(None, 2), (Some(12), 1)] {
        let (mut partners, members) = cluster(max_peers);
        let plan = plan(&mut partners, (&members, 0), Mode::Searching(suspects.clone()), None);
        assert_eq!((&*plan.suspects, plan.urgent.len()), (&suspects[..asked], 2));
    }
}

#[test]
fn a_quarter_without_a_usable_address_restricts_the_network() {
    for (out_of_reach, is_restricted) in [(9, false), (10, true)] {
        let (mut partners, members) = cluster(None);
        plan(&mut partners, (&members, out_of_reach), Mode::Normal, None);
        assert_eq!(partners.is_restricted(), is_restricted);
    }
}

#[test]
fn a_peer_that_stalls_holds_up_a_round_for_three_usual_round_trips_at_most() {
    let (mut partners, members) = cluster(None);
    plan(&mut partners, (&members, 0), Mode::Normal, None);
    let [usual, stalling] = [100, 2_000].map(Duration::from_millis);
    assert_eq!(partners.turn_timeout(usual, usual), Some(usual * 3 / 2));
    assert_eq!(partners.turn_timeout(stalling, usual), Some(usual * 3));
}

#[test]
fn only_a_slow_seed_is_spared_the_pushes_of_starts_and_it_still_gets_writes() {
    let (mut partners, mut members) = cluster(Some(12));
    ["0", "2"].into_iter().for_each(|seed| partners.record_seed(seed));
    for slow in ["2", "4"] {
        let round_trip = &mut members.get_mut(slow).unwrap().contact.round_trip;
        round_trip.record_exchange(Duration::from_secs(1), None, true, NOW);
    }

    let get_push = |may_dial| {
        ["0", "2", "4"].map(|peer| {
            partners.rank_for_push((&members, 0), members.get(peer).unwrap(), may_dial).is_some()
        })
    };
    assert_eq!(get_push(false), [true, false, true]);
    assert_eq!(get_push(true), [true; 3]);
}

#[test]
fn a_late_reply_ranks_a_relay_behind_its_neighbours_but_ahead_of_distant_peers() {
    let (partners, mut members) = cluster(None);
    let ranks = [("0", [1, 1]), ("2", [1, 70]), ("4", [45, 45])].map(|(peer, samples)| {
        let round_trip = &mut members.get_mut(peer).unwrap().contact.round_trip;
        for millis in samples {
            round_trip.record_exchange(Duration::from_millis(millis), None, true, NOW);
        }
        partners.rank_for_push((&members, 0), members.get(peer).unwrap(), true).unwrap()
    });
    assert!(ranks[0] < ranks[1] && ranks[1] < ranks[2], "{ranks:?}");
}
