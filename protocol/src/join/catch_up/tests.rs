use super::*;
use crate::config::Config;
use crate::digest::MemberHasher;
use crate::id::Incarnation;
use crate::liveness::Liveness;

const NOW: Timestamp = Timestamp::ZERO;
const SEEDS: [&str; 2] = ["first", "second"];

/// Returns a list in which both seeds are live, and have been running for a long time.
fn elders(config: &Config) -> Members {
    let liveness = Liveness::new(config, NOW);
    let incarnation = Incarnation { generation_id: 1, boot: 1 };

    let mut members = Members::new(MemberHasher::new(1, u64::MAX));
    for seed in SEEDS {
        members.insert(seed.into(), liveness.new_member(incarnation, 1_000, Duration::ZERO, NOW));
    }
    members
}

fn vouched_by(voucher: &str, reported_dead: &str) -> PassResult {
    PassResult {
        incomplete: Vec::new(),
        is_conclusive: true,
        is_provisional: false,
        voucher: Some(voucher.into()),
        dead: [reported_dead.into()].into(),
    }
}

/// An optional seed is like one whose time to reply has run out: only its reply keeps it awaited.
#[test]
fn a_live_seed_that_another_reports_as_dead_must_vouch_too() {
    let config = Config::lan("cluster", "new");
    let members = elders(&config);
    let seeds = [0, 1].map(|index: u8| Seed {
        addr: SocketAddr::from(([10, 0, 0, index], 7_280)),
        member: Some(SEEDS[usize::from(index)].into()),
        is_optional: true,
    });
    let mut catch_up = CatchUp::new(config.gossip_interval, NOW);

    catch_up.conclude(vouched_by("first", "second"), &seeds, &members, NOW);
    assert!(catch_up.has_joined());
    assert!(!catch_up.is_synced());
    assert_eq!(catch_up.seed(), Some(&"second".into()));

    catch_up.conclude(vouched_by("second", "first"), &seeds, &members, NOW);
    assert!(catch_up.is_synced());
}

#[test]
fn a_member_is_no_longer_awaited_as_an_elder_once_the_own_heartbeat_has_jumped_too() {
    let config = Config::lan("cluster", "new");
    let members = elders(&config);
    let mut catch_up = CatchUp::new(config.gossip_interval, NOW);

    catch_up.start_round(&members, SeedsFound::Other, false, 1, NOW);
    assert!(catch_up.awaits_elder());

    catch_up.start_round(&members, SeedsFound::Other, false, 998, NOW);
    assert!(!catch_up.awaits_elder());
}
