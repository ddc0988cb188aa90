//! Decides for how long a peer that is no member stays stored.
//!
//! A peer of the last run is *missing* until this node has rejoined and knows it as a member. One that
//! never appears has left, or belongs to another part of a cluster that restarts in parts. So the
//! oldest node of each part tries it for as long as a dead member, and the others soon drop it.
//!
//! A member that is no longer trusted stays as long as a dead one, because all may have got a new
//! secret at once.
//!
//! All times count from the node's start.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use chitchat::NodeId;

/// For this many gossip intervals after it has rejoined, every node still tries its missing peers.
/// Its seed may have restarted, and know none of them.
const SEARCH_INTERVALS: u32 = 20;

pub(super) type Peers = BTreeMap<NodeId, Vec<SocketAddr>>;

#[derive(Clone, Debug)]
pub(super) enum Event {
    /// The node has caught up with its peers.
    Rejoined,
    /// This peer is a member.
    Appeared(NodeId),
    /// A live member has started before this node.
    FoundOlderMember,
    /// This member was removed as untrusted.
    Untrusted(NodeId, Vec<SocketAddr>),
    /// An operator has removed the peer with this id or address.
    Forgotten(String),
    TimePassed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Joining,
    Searching {
        until: Duration,
    },
    /// The missing peers are left to the oldest node.
    Settled,
}

/// The settings of the node that decide how long its peers stay.
#[derive(Clone, Copy, Debug)]
pub(super) struct Timing {
    pub(super) gossip_interval: Duration,
    pub(super) grace_period: Duration,
}

#[derive(Debug)]
pub(super) struct Absent {
    timing: Timing,
    phase: Phase,
    missing: Peers,
    /// The node tries their addresses itself, so they are no seeds.
    untrusted: Peers,
    untrusted_until: Duration,
}

impl Absent {
    pub(super) fn new(missing: Peers, timing: Timing) -> Absent {
        let (untrusted, untrusted_until) = (Peers::new(), Duration::ZERO);
        Absent { timing, phase: Phase::Joining, missing, untrusted, untrusted_until }
    }

    pub(super) fn apply(&mut self, event: Event, now: Duration) {
        let Timing { gossip_interval, grace_period } = self.timing;

        match (event, self.phase) {
            (Event::Rejoined, Phase::Joining) => {
                let until = now.saturating_add(gossip_interval.saturating_mul(SEARCH_INTERVALS));
                self.phase = Phase::Searching { until };
            }
            (Event::Appeared(node_id), phase) => {
                self.untrusted.remove(&node_id);
                if phase != Phase::Joining {
                    self.missing.remove(&node_id);
                }
            }
            (Event::FoundOlderMember, Phase::Settled) => self.missing.clear(),
            (Event::Untrusted(node_id, addrs), _) => {
                self.untrusted.insert(node_id, addrs);
                self.untrusted_until = now.saturating_add(grace_period);
            }
            (Event::Forgotten(peer), _) => self.forget(&peer),
            (Event::TimePassed, _) => self.expire(now),
            (Event::Rejoined | Event::FoundOlderMember, _) => {}
        }
    }

    fn forget(&mut self, peer: &str) {
        let addr = peer.parse().ok();
        let is_other = |node_id: &NodeId, addrs: &mut Vec<SocketAddr>| {
            node_id.as_str() != peer && !addr.is_some_and(|addr| addrs.contains(&addr))
        };
        self.missing.retain(is_other);
        self.untrusted.retain(is_other);
    }

    fn expire(&mut self, now: Duration) {
        if matches!(self.phase, Phase::Searching { until } if until <= now) {
            self.phase = Phase::Settled;
        }
        if self.timing.grace_period <= now {
            self.missing.clear();
        }
        if self.untrusted_until <= now {
            self.untrusted.clear();
        }
    }

    /// When [`Event::TimePassed`] will next have an effect.
    pub(super) fn deadline(&self) -> Option<Duration> {
        let search = match self.phase {
            Phase::Searching { until } => Some(until),
            Phase::Joining | Phase::Settled => None,
        };
        let missing = (!self.missing.is_empty()).then_some(self.timing.grace_period);
        let untrusted = (!self.untrusted.is_empty()).then_some(self.untrusted_until);
        [search, missing, untrusted].into_iter().flatten().min()
    }

    pub(super) fn is_joining(&self) -> bool {
        self.phase == Phase::Joining
    }

    /// The peers of the last run that are still sought.
    pub(super) fn missing(&self) -> &Peers {
        &self.missing
    }

    pub(super) fn all(&self) -> impl Iterator<Item = (&NodeId, &Vec<SocketAddr>)> {
        self.missing.iter().chain(&self.untrusted)
    }
}

#[cfg(test)]
mod tests {
    use super::Event::{Appeared, Forgotten, FoundOlderMember, Rejoined, TimePassed, Untrusted};
    use super::*;

    fn addrs(host: u8) -> Vec<SocketAddr> {
        vec![([10, 0, 0, host], 7280).into()]
    }

    /// Starts with the missing peers `a` and `b`. Each step has a time and an event, and then the
    /// peers and the deadline that follow.
    #[track_caller]
    fn assert_steps(steps: &[(u64, Event, &str, Option<u64>)]) {
        let [gossip_interval, grace_period] = [1, 1_000].map(Duration::from_secs);
        let missing = [("a".into(), addrs(1)), ("b".into(), addrs(2))].into();
        let mut absent = Absent::new(missing, Timing { gossip_interval, grace_period });

        for (now, event, peers, deadline) in steps {
            absent.apply(event.clone(), Duration::from_secs(*now));
            let actual = String::from_iter(absent.all().map(|(node_id, _)| node_id.as_str()));
            let actual = (&*actual, absent.deadline().map(|deadline| deadline.as_secs()));
            assert_eq!(actual, (*peers, *deadline), "{event:?} at {now} s");
        }
    }

    #[test]
    fn members_remove_no_missing_peer_before_the_node_has_rejoined_and_searched() {
        assert_steps(&[
            (100, TimePassed, "ab", Some(1_000)),
            (100, Appeared("a".into()), "ab", Some(1_000)),
            (100, FoundOlderMember, "ab", Some(1_000)),
            (101, Rejoined, "ab", Some(121)),
            (101, Appeared("a".into()), "b", Some(121)),
            (120, TimePassed, "b", Some(121)),
            (120, FoundOlderMember, "b", Some(121)),
            (121, TimePassed, "b", Some(1_000)),
            (121, FoundOlderMember, "", None),
        ]);
    }

    #[test]
    fn missing_and_untrusted_peers_each_stay_for_the_grace_period() {
        assert_steps(&[
            (500, Untrusted("c".into(), addrs(3)), "abc", Some(1_000)),
            (999, TimePassed, "abc", Some(1_000)),
            (1_000, TimePassed, "c", Some(1_500)),
            (1_500, TimePassed, "", None),
        ]);
    }

    #[test]
    fn an_untrusted_peer_can_return_and_any_can_be_forgotten() {
        assert_steps(&[
            (1, Untrusted("c".into(), addrs(3)), "abc", Some(1_000)),
            (1, Untrusted("d".into(), addrs(4)), "abcd", Some(1_000)),
            (2, Appeared("c".into()), "abd", Some(1_000)),
            (3, Forgotten("a".into()), "bd", Some(1_000)),
            (3, Forgotten("10.0.0.4:7280".into()), "b", Some(1_000)),
        ]);
    }
}
