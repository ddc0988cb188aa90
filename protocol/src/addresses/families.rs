//! Brings the second address family of a dual-stack host into use (rule P9).
//!
//! A node only advertises an address once a reply has shown that it works, but no reply arrives
//! over a family that nobody dials. Such a node therefore *offers* its host's address as a
//! *candidate*, and *tests* the family with a request to another member's address or candidate.
//!
//! A candidate gets no other traffic, so it causes no delays if it is unreachable. It stays on
//! offer, and tests become rare but never stop, so a family that is repaired later comes into use.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use rand::RngExt;
use rand::seq::IteratorRandom;
use serde::{Deserialize, Serialize};

use crate::addresses::network::{is_private, is_routable};
use crate::addresses::{AddressInputs, Addresses, Backoff, IpFamily};
use crate::liveness::Lag;
use crate::members::Members;
use crate::time::Timestamp;
use crate::tuning::Intervals;

/// The maximum backoff between tests while the node only advertises a loopback address.
const MAX_LOOPBACK_BACKOFF: Intervals = Intervals(32);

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

/// The results of using and testing one address family.
#[derive(Clone, Debug, Default)]
pub(super) struct FamilyState {
    /// The host's address in this family on the cluster's network.
    host: Option<IpAddr>,
    replied_at: Option<Timestamp>,
    /// Another host has replied over this family since `host` last changed.
    is_confirmed: bool,
    /// Testing has started, so `host` is a candidate until it is confirmed.
    is_offered: bool,
    backoff: Backoff,
}

impl FamilyState {
    pub(super) fn record_reply(&mut self, from: SocketAddr, now: Timestamp) {
        self.replied_at = Some(now);
        if !from.ip().is_loopback() {
            self.is_confirmed = true;
            self.backoff = Backoff::default();
        }
    }

    /// Sets the host's address. A new one has to be confirmed again.
    fn set_host(&mut self, host: Option<IpAddr>) {
        if self.host != host {
            *self = FamilyState { host, replied_at: self.replied_at, ..FamilyState::default() };
        }
    }

    /// Returns the address to offer now.
    fn candidate(&self) -> Option<IpAddr> {
        if self.is_offered && !self.is_confirmed { self.host } else { None }
    }

    /// Returns whether the family needs a test now.
    fn is_due(&self, max_backoff: Intervals, interval: Duration, now: Timestamp) -> bool {
        let is_fresh = self.replied_at.is_some_and(|at| now.since(at) < RETEST_AFTER.of(interval));
        let is_working = self.is_confirmed && is_fresh;
        !is_working && self.backoff.is_due(max_backoff, interval, now)
    }
}

impl Addresses {
    fn state(&self, family: IpFamily) -> &FamilyState {
        match family {
            IpFamily::V4 => &self.ipv4,
            IpFamily::V6 => &self.ipv6,
        }
    }

    pub(super) fn state_mut(&mut self, family: IpFamily) -> &mut FamilyState {
        match family {
            IpFamily::V4 => &mut self.ipv4,
            IpFamily::V6 => &mut self.ipv6,
        }
    }

    /// Returns the status of a family, or `None` if this node has no socket for it.
    pub(crate) fn family_status(
        &self,
        family: IpFamily,
        lag: &Lag,
        now: Timestamp,
    ) -> Option<FamilyStatus> {
        let state = self.state(family);
        let voted = self.votes.winner(family, &self.advertised);
        self.has_socket(family).then(|| FamilyStatus {
            host_ip: state.host,
            since_reply: state.replied_at.map(|at| lag.awake_since(at, now)),
            unanswered_tests: state.backoff.tests(),
            masqueraded_as: voted.filter(|addr| self.votes.is_masqueraded(*addr)),
        })
    }

    /// Returns the addresses that peers should test.
    pub(crate) fn candidates(&self) -> Vec<SocketAddr> {
        let candidate = |family| {
            let ip = self.state(family).candidate()?;
            Some(SocketAddr::new(ip, self.wildcard(family)?.port()))
        };
        let candidates = IpFamily::ALL.into_iter().filter_map(candidate);
        candidates.filter(|addr| !self.advertised.contains(addr)).collect()
    }

    /// Updates each family's host address, after the interfaces or their addresses have changed.
    pub(super) fn update_host_addrs(&mut self) {
        for family in IpFamily::ALL {
            let sockets =
                || self.bound.iter().map(SocketAddr::ip).filter(|ip| family.includes(*ip));
            let host = if self.bound.is_empty() || sockets().any(|ip| ip.is_unspecified()) {
                self.network.host_addr(family)
            } else {
                sockets().find(|ip| is_routable(*ip) && self.network.host_has(*ip))
            };
            self.state_mut(family).set_host(host);
        }
    }

    /// Returns a remote member's address to test, for a node that only has replies over loopback.
    ///
    /// The reply yields an address that other hosts can use. A cluster that runs entirely on
    /// loopback has no such member, and stays there.
    pub(super) fn test_beyond_loopback(
        &mut self,
        family: IpFamily,
        AddressInputs { members, now, .. }: AddressInputs<'_>,
        rng: &mut impl RngExt,
    ) -> Option<SocketAddr> {
        let needs_address = self.wildcard(family).is_some()
            && self.advertised.iter().any(|addr| addr.ip().is_loopback());
        let is_due = self.state(family).is_due(MAX_LOOPBACK_BACKOFF, self.interval, now);
        if !needs_address || !is_due {
            return None;
        }

        let addr = members
            .iter()
            .filter(|(_, member)| member.is_live())
            .flat_map(|(_, member)| self.usable(member.contact.addrs()).to_vec())
            .filter(|addr| family.includes(addr.ip()) && !addr.ip().is_loopback())
            .choose(rng)?;

        self.state_mut(family).backoff.record_test(now);
        Some(addr)
    }

    /// Offers the candidate of a family, and returns the address to test, if a test is due.
    pub(super) fn test_family(
        &mut self,
        family: IpFamily,
        AddressInputs { members, now, .. }: AddressInputs<'_>,
        rng: &mut impl RngExt,
    ) -> Option<SocketAddr> {
        self.state_mut(family).is_offered = true;
        if !self.state(family).is_due(RETEST_AFTER, self.interval, now) {
            return None;
        }

        let addr = self.choose_test_addr(family, members, rng, now)?;
        self.state_mut(family).backoff.record_test(now);
        Some(addr)
    }

    /// Chooses the address or candidate of a live member with which to test a family.
    ///
    /// It prefers responsive members, and then advertised addresses. Every second test is entirely
    /// random instead, because the preferred address may be the broken one.
    fn choose_test_addr(
        &self,
        family: IpFamily,
        members: &Members,
        rng: &mut impl RngExt,
        now: Timestamp,
    ) -> Option<SocketAddr> {
        let state = self.state(family);
        let host = state.host?;
        let has_preference = state.backoff.tests().is_multiple_of(2);
        // Seen from a public address, a private one probably belongs to an unrelated host.
        let is_plausible = |addr: &&SocketAddr| is_private(host) || !is_private(addr.ip());

        let mut best = None;
        for (_, member) in members.iter().filter(|(_, member)| member.is_live()) {
            let contact = &member.contact;
            let advertised = contact.addrs().iter().map(|addr| (addr, true));
            let candidates =
                contact.candidates.iter().filter(is_plausible).map(|addr| (addr, false));

            for (addr, is_advertised) in advertised.chain(candidates) {
                let is_remote = addr.ip() != host && !addr.ip().is_loopback();
                if !family.includes(addr.ip()) || !is_remote || !self.can_use(addr) {
                    continue;
                }

                let preference =
                    has_preference.then(|| (contact.reach.answers(now), is_advertised));
                let tie_breaker: u32 = rng.random();
                let choice = Some((preference, tie_breaker, *addr));
                // Check the route last, because that may take system calls.
                if choice > best && self.network.leads_to(*addr) != Some(false) {
                    best = choice;
                }
            }
        }
        best.map(|(.., addr)| addr)
    }
}
