//! Brings the second address family of a host into use.
//!
//! Only a reply proves an address, and none comes over a family that nobody dials.
//! So a node without a reply over a family *offers* its host's address as a candidate, and *tests*
//! the family with a request to another member's address or candidate. The reply brings the vote.
//! A candidate gets no other traffic, so one that is behind NAT delays nothing. It stays on offer,
//! and tests become rare but never end, so a family that is repaired comes into use.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use rand::RngExt;
use rand::seq::IteratorRandom;
use serde::{Deserialize, Serialize};

use crate::addresses::network::{is_private, is_routable};
use crate::addresses::{AddressInputs, Addresses, Backoff};
use crate::liveness::Lag;
use crate::time::Timestamp;
use crate::tuning::Intervals;

/// The pause between tests doubles up to this while the node has no address for other hosts.
const LONGEST_LOOPBACK_PAUSE: Intervals = Intervals(32);
/// A family without traffic is tested this often. A test may cost a handshake.
const RETEST_AFTER: Intervals = Intervals(1_200);

/// The reachability of this node over one address family.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct FamilyStatus {
    /// The host's address in this family on the cluster's network, if it has one and it is known.
    pub host_ip: Option<IpAddr>,
    /// The time since a peer last replied over this family, or `None` if none ever has.
    ///
    /// This excludes pauses of this process. While the other family carries the traffic, this one
    /// is tested every 1,200 gossip intervals.
    pub since_reply: Option<Duration>,
    /// The number of unanswered tests since the last reply.
    pub unanswered_tests: u32,
    /// The advertised address, if peers on a private network observe one that is not the host's.
    ///
    /// Some overlay networks rewrite source addresses, and peers may be unable to dial the result.
    pub masqueraded_as: Option<SocketAddr>,
}

/// What this node knows about one family.
#[derive(Clone, Debug, Default)]
pub(super) struct Family {
    host: Option<IpAddr>,
    replied_at: Option<Timestamp>,
    /// Another host has replied since this one got its address.
    is_confirmed: bool,
    is_offered: bool,
    backoff: Backoff,
}

impl Family {
    pub(super) fn record_reply(&mut self, from: SocketAddr, now: Timestamp) {
        self.replied_at = Some(now);
        if !from.ip().is_loopback() {
            (self.is_confirmed, self.backoff) = (true, Backoff::default());
        }
    }

    /// Starts anew if the host's address has changed.
    fn set_host(&mut self, host: Option<IpAddr>) {
        if self.host != host {
            *self = Family { host, replied_at: self.replied_at, ..Family::default() };
        }
    }

    /// The address to offer now.
    fn candidate(&self) -> Option<IpAddr> {
        self.host.filter(|_| self.is_offered && !self.is_confirmed)
    }

    /// Whether a test is due, if the pause between tests is at most `longest`.
    fn is_due(&self, longest: Intervals, interval: Duration, now: Timestamp) -> bool {
        let is_fresh = self.replied_at.is_some_and(|at| now.since(at) < RETEST_AFTER.of(interval));
        !(self.is_confirmed && is_fresh) && self.backoff.is_due(longest, interval, now)
    }
}

impl Addresses {
    fn family(&self, ipv4: bool) -> &Family {
        if ipv4 { &self.ipv4 } else { &self.ipv6 }
    }

    pub(super) fn family_mut(&mut self, ipv4: bool) -> &mut Family {
        if ipv4 { &mut self.ipv4 } else { &mut self.ipv6 }
    }

    /// `None` without a socket of that family.
    pub(crate) fn family_status(
        &self,
        ipv4: bool,
        lag: &Lag,
        now: Timestamp,
    ) -> Option<FamilyStatus> {
        let family = self.family(ipv4);
        let voted = self.votes.winner(ipv4, &self.advertised);
        self.has_socket(ipv4).then(|| FamilyStatus {
            host_ip: family.host,
            since_reply: family.replied_at.map(|at| lag.awake_since(at, now)),
            unanswered_tests: family.backoff.tests(),
            masqueraded_as: voted.filter(|addr| self.votes.is_masqueraded(*addr)),
        })
    }

    /// The addresses that peers should test.
    pub(crate) fn candidates(&self) -> Vec<SocketAddr> {
        let candidate = |ipv4| {
            let ip = self.family(ipv4).candidate()?;
            Some(SocketAddr::new(ip, self.wildcard(ipv4)?.port()))
        };
        let candidates = [true, false].into_iter().filter_map(candidate);
        candidates.filter(|addr| !self.advertised.contains(addr)).collect()
    }

    /// Gives each family the host's address on the cluster's network, or that of its socket.
    pub(super) fn follow_host(&mut self) {
        for ipv4 in [true, false] {
            let sockets =
                || self.bound.iter().map(SocketAddr::ip).filter(|ip| ip.is_ipv4() == ipv4);
            let host = if self.bound.is_empty() || sockets().any(|ip| ip.is_unspecified()) {
                self.network.host_addr(ipv4)
            } else {
                sockets().find(|ip| is_routable(*ip) && self.network.host_has(*ip))
            };
            self.family_mut(ipv4).set_host(host);
        }
    }

    /// The address to test while only loopback has replied: that of a member elsewhere, whose reply
    /// brings a better vote. A cluster on loopback has none, and stays there.
    pub(super) fn test_beyond_loopback(
        &mut self,
        ipv4: bool,
        AddressInputs { members, now, .. }: AddressInputs<'_>,
        rng: &mut impl RngExt,
    ) -> Option<SocketAddr> {
        let needs_address = self.wildcard(ipv4).is_some()
            && self.advertised.iter().any(|addr| addr.ip().is_loopback());
        if !needs_address || !self.family(ipv4).is_due(LONGEST_LOOPBACK_PAUSE, self.interval, now) {
            return None;
        }
        let addr = members
            .iter()
            .filter(|(_, member)| member.is_live())
            .flat_map(|(_, member)| self.usable(member.contact.addrs()).to_vec())
            .filter(|addr| addr.is_ipv4() == ipv4 && !addr.ip().is_loopback())
            .choose(rng)?;
        self.family_mut(ipv4).backoff.record_test(now);
        Some(addr)
    }

    /// Offers the candidate of a family, and returns the address to test, if a test is due.
    pub(super) fn test_family(
        &mut self,
        ipv4: bool,
        AddressInputs { members, now, .. }: AddressInputs<'_>,
        rng: &mut impl RngExt,
    ) -> Option<SocketAddr> {
        self.family_mut(ipv4).is_offered = true;
        let family = self.family(ipv4);
        let host = family.host.filter(|_| family.is_due(RETEST_AFTER, self.interval, now))?;
        // Every other test is left to chance, because the best choice may be the broken one.
        let takes_best = family.backoff.tests().is_multiple_of(2);
        let mut chosen = None;
        for (_, member) in members.iter().filter(|(_, member)| member.is_live()) {
            let contact = &member.contact;
            let advertised = contact.addrs().iter();
            // Seen from a public address, a private one is probably a stranger's.
            let is_plausible = |addr: &&SocketAddr| is_private(host) || !is_private(addr.ip());
            let candidates = contact.candidates.iter().filter(is_plausible);
            let all =
                advertised.map(|addr| (addr, true)).chain(candidates.map(|addr| (addr, false)));
            for (addr, is_advertised) in all.filter(|(addr, _)| addr.is_ipv4() == ipv4) {
                if addr.ip() != host && !addr.ip().is_loopback() && self.can_use(addr) {
                    let merit = takes_best.then(|| (contact.reach.answers(now), is_advertised));
                    let choice = Some((merit, rng.random::<u32>(), *addr));
                    // The route comes last, because it may cost system calls.
                    if choice > chosen && self.network.leads_to(*addr) != Some(false) {
                        chosen = choice;
                    }
                }
            }
        }
        let (.., addr) = chosen?;
        self.family_mut(ipv4).backoff.record_test(now);
        Some(addr)
    }
}
