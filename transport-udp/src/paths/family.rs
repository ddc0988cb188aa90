//! Detects address families that do not work on this host.

use std::net::SocketAddr;

use chitchat_transport::AddressFamily;
use tokio::time::Instant;

use super::RETRY_REJECTED_AFTER;

/// If this many different addresses in a row are unreachable and none works, the family has no
/// route.
const PROVEN_BY: usize = 3;

#[derive(Debug, Default)]
struct Family {
    /// Different addresses that were rejected since the family last worked.
    rejected: Vec<SocketAddr>,
    /// The family does not work. One datagram may be tried after this time.
    blocked_until: Option<Instant>,
    heard: Option<Instant>,
    /// Nothing has arrived since a message that had to be repeated at another address.
    is_silent: bool,
}

/// Loopback is never blocked, because it works without a network.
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

    pub(super) fn may_try(&self, addr: SocketAddr, now: Instant) -> bool {
        addr.ip().is_loopback() || self.get(addr).blocked_until.is_none_or(|until| now >= until)
    }

    /// Something has arrived from `addr`.
    pub(super) fn heard(&mut self, addr: SocketAddr, now: Instant) {
        self.works(addr);
        let family = self.of(addr);
        (family.heard, family.is_silent) = (Some(now), false);
    }

    /// When something last arrived over the family of `addr`.
    pub(super) fn heard_at(&self, addr: SocketAddr) -> Option<Instant> {
        self.get(addr).heard
    }

    /// `addr` has not answered `since` then, although another address of its node has.
    pub(super) fn fell_silent(&mut self, addr: SocketAddr, since: Instant) {
        let family = self.of(addr);
        family.is_silent = family.heard < Some(since);
    }

    pub(super) fn is_silent(&self, addr: SocketAddr) -> bool {
        self.get(addr).is_silent
    }

    /// Call this before sending to `addr`. If the family is suspended, this is the datagram that
    /// tries it.
    pub(super) fn tried(&mut self, addr: SocketAddr, now: Instant) {
        let family = self.of(addr);
        if !addr.ip().is_loopback() && family.blocked_until.is_some() {
            family.blocked_until = Some(now + RETRY_REJECTED_AFTER);
        }
    }

    pub(super) fn works(&mut self, addr: SocketAddr) {
        if addr.ip().is_loopback() {
            return;
        }
        let family = self.of(addr);
        family.rejected.clear();
        if family.blocked_until.take().is_some() {
            tracing::info!(family = %AddressFamily::of(addr), "udp: address family works again");
        }
    }

    pub(super) fn rejected(&mut self, addr: SocketAddr, whole_family: bool, now: Instant) {
        if addr.ip().is_loopback() {
            return;
        }
        let family = self.of(addr);
        if family.rejected.len() < PROVEN_BY && !family.rejected.contains(&addr) {
            family.rejected.push(addr);
        }
        if whole_family || family.rejected.len() >= PROVEN_BY {
            let known = family.blocked_until.replace(now + RETRY_REJECTED_AFTER).is_some();
            if !known {
                tracing::info!(
                    family = %AddressFamily::of(addr),
                    "udp: this host cannot reach addresses of this family: trying again twice a \
                     minute"
                );
            }
        }
    }
}
