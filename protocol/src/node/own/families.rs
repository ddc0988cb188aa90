//! Brings the second address family of a host into use (rule P15).
//!
//! Peers vote only on the address that they see, and they see none in a family that nobody dials.
//! So a node without a reply over a family *offers* its host's address as a candidate, and *tests*
//! the family with a request to another member's address or candidate. The reply brings the vote.
//! A candidate gets no other traffic, so one that is behind NAT delays nothing.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use rand::RngExt;
use serde::{Deserialize, Serialize};

use crate::node::exchange::Purpose;
use crate::node::own::network::is_private;
use crate::node::{Node, Target};
use crate::time::Timestamp;
use crate::tuning::Intervals;

/// Rounds between two checks of the families. A check looks up routes, which rarely change, so it
/// would be wasted in every round.
const CHECK_EVERY: u64 = 4;
/// After this time without a reply, a candidate is withdrawn. It is longer than a peer's longest
/// pause between two tests of candidates.
const OFFER_LIFETIME: Intervals = Intervals(60);
/// The pause between tests doubles up to this for candidates, so that none is missed.
const LONGEST_CANDIDATE_PAUSE: Intervals = Intervals(32);
/// A family without traffic is tested this often. A test may cost a handshake.
const RETEST_AFTER: Intervals = Intervals(1_200);

/// Whether peers reach this node over an address family for which it has a socket.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct FamilyStatus {
    /// The host's address in this family on the cluster's network; `None` if it has none there, or if
    /// that is unknown.
    pub host_ip: Option<IpAddr>,
    /// The time since a peer last replied over this family; `None` if none ever has. While the
    /// other family carries the traffic, this one is tested every 1,200 gossip intervals.
    pub since_reply: Option<Duration>,
    /// Tests since then that have no reply.
    pub unanswered_tests: u32,
}

/// What this node knows about one family.
#[derive(Clone, Debug, Default)]
pub(super) struct Family {
    host: Option<IpAddr>,
    replied_at: Option<Timestamp>,
    /// Another host has replied since this one got its address.
    is_confirmed: bool,
    offered_at: Option<Timestamp>,
    tests: u32,
    tested_at: Option<Timestamp>,
}

impl Family {
    pub(super) fn record_reply(&mut self, from: SocketAddr, now: Timestamp) {
        self.replied_at = Some(now);
        if !from.ip().is_loopback() {
            (self.is_confirmed, self.tests, self.tested_at) = (true, 0, None);
        }
    }

    /// Starts anew if the host's address has changed, and then returns the former one.
    pub(super) fn set_host(&mut self, host: Option<IpAddr>) -> Option<IpAddr> {
        let former = self.host;
        if former == host {
            return None;
        }
        *self = Family { host, replied_at: self.replied_at, ..Family::default() };
        former
    }

    /// The address to offer now.
    pub(super) fn candidate(&self, interval: Duration, now: Timestamp) -> Option<IpAddr> {
        let is_young = now.since(self.offered_at?) < OFFER_LIFETIME.of(interval);
        self.host.filter(|_| is_young && !self.is_confirmed)
    }

    /// Whether a test is due, if the pause between tests is at most `longest`.
    fn is_due(&self, longest: Intervals, interval: Duration, now: Timestamp) -> bool {
        let is_fresh = self.replied_at.is_some_and(|at| now.since(at) < RETEST_AFTER.of(interval));
        let pause = Intervals(2_u32.saturating_pow(self.tests).min(longest.0)).of(interval);
        !(self.is_confirmed && is_fresh) && self.tested_at.is_none_or(|at| now.since(at) >= pause)
    }
}

impl Node {
    /// The status of IPv4 and of IPv6; `None` without a socket of that family.
    pub fn families(&self, now: Timestamp) -> [Option<FamilyStatus>; 2] {
        [true, false].map(|ipv4| {
            let family = self.own.addresses.family(ipv4);
            self.own.addresses.has_socket(ipv4).then(|| FamilyStatus {
                host_ip: family.host,
                since_reply: family.replied_at.map(|at| now.since(at)),
                unanswered_tests: family.tests,
            })
        })
    }

    /// Offers, withdraws and tests. Called in each round.
    pub(in crate::node) fn check_families(&mut self) {
        if !self.out.counters.rounds.is_multiple_of(CHECK_EVERY) {
            return;
        }
        self.forget_routes();
        if self.own.addresses.update() {
            self.report_addrs("the interfaces that reach the cluster have changed".to_owned());
        }
        // A cluster on loopback stays there, and a join is not disturbed by new connections.
        if self.own.addresses.has_remote_peers && self.has_caught_up() && self.leaving.is_none() {
            for ipv4 in [true, false] {
                self.own.addresses.family_mut(ipv4).offered_at.get_or_insert(self.now);
                self.test_family(ipv4);
            }
            self.announce_addrs();
        }
    }

    fn test_family(&mut self, ipv4: bool) {
        let (interval, now, own) = (self.config.gossip_interval, self.now, &self.own.addresses);
        let family = own.family(ipv4);
        let is_due = |longest| family.is_due(longest, interval, now);
        let Some(host) = family.host.filter(|_| is_due(LONGEST_CANDIDATE_PAUSE)) else { return };
        // Every other test is left to chance, because the best choice may be the broken one.
        let (takes_advertised, takes_best) = (is_due(RETEST_AFTER), family.tests.is_multiple_of(2));
        let mut chosen = None;
        for (_, member) in self.members.iter().filter(|(_, member)| member.is_live()) {
            let contact = &member.contact;
            let advertised = contact.addrs().iter().filter(|_| takes_advertised);
            // Seen from a public address, a private one is probably a stranger's.
            let is_plausible = |addr: &&SocketAddr| is_private(host) || !is_private(addr.ip());
            let candidates = contact.candidates.iter().filter(is_plausible);
            let all =
                advertised.map(|addr| (addr, true)).chain(candidates.map(|addr| (addr, false)));
            for (addr, is_advertised) in all.filter(|(addr, _)| addr.is_ipv4() == ipv4) {
                if addr.ip() != host && !addr.ip().is_loopback() && own.can_use(addr) {
                    let merit = takes_best.then(|| (contact.reach.answers(now), is_advertised));
                    let choice = Some((merit, self.rng.random::<u32>(), *addr));
                    // The route comes last, because it may cost system calls.
                    if choice > chosen && own.network.leads_to(*addr) != Some(false) {
                        chosen = choice;
                    }
                }
            }
        }
        let Some((.., addr)) = chosen else { return };
        let family = self.own.addresses.family_mut(ipv4);
        (family.tests, family.tested_at) = (family.tests.saturating_add(1), Some(now));
        self.gossip_with(Target::addr(addr), Purpose::Round);
    }
}
