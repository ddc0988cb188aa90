//! Detects address families that do not work on this host.
//!
//! A family is *blocked* if the operating system has no routes for it, and *silent* if it accepts
//! datagrams, but nothing comes back.

use std::net::SocketAddr;

use chitchat_transport::AddressFamily;
use tokio::time::Instant;

use super::RETRY_UNROUTABLE_AFTER;

/// A family counts as unroutable when this many different addresses in a row have no route. With
/// fewer, one or two peers on an unreachable network would block the family for all. With many
/// more, a small cluster would never reach the number.
const UNROUTABLE_ADDRS_TO_BLOCK: usize = 3;

#[derive(Debug, Default)]
struct Family {
    /// The distinct addresses that had no route since the family last worked.
    unroutable: Vec<SocketAddr>,
    /// The family does not work. One datagram may be tried after this time.
    blocked_until: Option<Instant>,
    /// When a datagram last arrived over this family.
    heard: Option<Instant>,
    /// A message had to be resent to another address, and nothing has arrived over this family
    /// since it was first sent.
    is_silent: bool,
}

/// What this host has learned about IPv4 and IPv6. Loopback is never blocked, because it works
/// without a network.
#[derive(Debug, Default)]
pub(super) struct Families {
    v4: Family,
    v6: Family,
}

impl Families {
    fn of(&mut self, addr: SocketAddr) -> &mut Family {
        match AddressFamily::of(addr) {
            AddressFamily::V4 => &mut self.v4,
            AddressFamily::V6 => &mut self.v6,
        }
    }

    fn get(&self, addr: SocketAddr) -> &Family {
        if addr.is_ipv4() { &self.v4 } else { &self.v6 }
    }

    /// Returns whether the family of `addr` is not blocked, or is due for a retry.
    pub(super) fn may_try(&self, addr: SocketAddr, now: Instant) -> bool {
        addr.ip().is_loopback() || self.get(addr).blocked_until.is_none_or(|until| now >= until)
    }

    /// Records that a datagram has arrived from `addr`.
    pub(super) fn heard(&mut self, addr: SocketAddr, now: Instant) {
        self.works(addr);
        let family = self.of(addr);
        family.heard = Some(now);
        family.is_silent = false;
    }

    /// Returns when something last arrived over the family of `addr`.
    pub(super) fn heard_at(&self, addr: SocketAddr) -> Option<Instant> {
        self.get(addr).heard
    }

    /// Records that `addr` has not answered since `since`, although another address of its node
    /// has.
    pub(super) fn fell_silent(&mut self, addr: SocketAddr, since: Instant) {
        let family = self.of(addr);
        family.is_silent = family.heard < Some(since);
    }

    pub(super) fn is_silent(&self, addr: SocketAddr) -> bool {
        self.get(addr).is_silent
    }

    /// Call this before sending to `addr`. If the family is blocked, this datagram is its one
    /// retry, and the block is renewed.
    pub(super) fn tried(&mut self, addr: SocketAddr, now: Instant) {
        let family = self.of(addr);
        if !addr.ip().is_loopback() && family.blocked_until.is_some() {
            family.blocked_until = Some(now + RETRY_UNROUTABLE_AFTER);
        }
    }

    /// Unblocks the family of `addr`, after a datagram was sent or received over it.
    pub(super) fn works(&mut self, addr: SocketAddr) {
        if addr.ip().is_loopback() {
            return;
        }

        let family = self.of(addr);
        family.unroutable.clear();
        let was_blocked = family.blocked_until.take().is_some();
        if was_blocked {
            tracing::info!(family = %AddressFamily::of(addr), "udp: address family works again");
        }
    }

    /// Records that the operating system has no route to `addr`, or none for its `whole_family`.
    pub(super) fn rejected(&mut self, addr: SocketAddr, whole_family: bool, now: Instant) {
        if addr.ip().is_loopback() {
            return;
        }

        let family = self.of(addr);
        if family.unroutable.len() < UNROUTABLE_ADDRS_TO_BLOCK && !family.unroutable.contains(&addr)
        {
            family.unroutable.push(addr);
        }

        if whole_family || family.unroutable.len() >= UNROUTABLE_ADDRS_TO_BLOCK {
            let was_blocked = family.blocked_until.replace(now + RETRY_UNROUTABLE_AFTER).is_some();
            if !was_blocked {
                tracing::info!(
                    family = %AddressFamily::of(addr),
                    "udp: this host cannot reach addresses of this family: trying again twice a \
                     minute"
                );
            }
        }
    }
}
