//! Limits how often peers are reported to the node.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Mutex;
use std::time::Duration;

use tokio::time::Instant;

use crate::counters::TransportCounters;
use crate::inbound::{Inbound, Report, UnreachableReason};
use crate::inbox::InboxSender;
use crate::sync::lock;

/// Minimum time between two reports of one kind about one address. A failed address is dialled
/// again within seconds, so a much shorter interval would report every dial. A much longer one
/// would hide whether the problem persists.
const INTERVAL: Duration = Duration::from_secs(10);
/// Maximum number of remembered addresses for each kind, and so of its reports per interval. Peers
/// may invent any number of addresses, so the table needs a bound. With a much smaller one, an
/// outage of many peers would be reported for only a few of them.
const REMEMBERED: usize = 1_024;

/// The kinds of reports. Each has its own rate limit.
#[derive(Clone, Copy)]
enum Kind {
    Unreachable,
    RejectedByPeer,
    /// This node rejected the identity of a member, or of a peer that it dialled.
    RejectedPeer,
    /// This node rejected the identity of a client.
    RejectedClient,
    RejectedByClient,
    /// Separate from `Unreachable`, because a seed that has just started is often busy, and was
    /// unreachable a moment ago.
    Busy,
}

/// The number of variants of [`Kind`].
const KINDS: usize = 6;

/// Delivers reports to the node, with a rate limit for each kind.
///
/// The limit is one report per address, and 1,024 in total, every ten seconds. The kinds are
/// limited separately, so clients, who may have any number of addresses, cannot suppress reports
/// about the peers that this node dials.
#[derive(Debug, Default)]
pub(crate) struct Reports {
    /// For each kind, when an address was last reported.
    told: Mutex<[HashMap<SocketAddr, Instant>; KINDS]>,
}

/// Returns a report's kind and the address that it is about, or `None` if it has no rate limit.
fn subject(report: &Report) -> Option<(Kind, SocketAddr)> {
    // Ignore the port of a client, because it changes with each connection.
    let client = |addr: &SocketAddr| SocketAddr::new(addr.ip(), 0);

    match report {
        Report::Unreachable { addr, reason: UnreachableReason::Busy, .. } => {
            Some((Kind::Busy, *addr))
        }
        Report::Unreachable { addr, .. } => Some((Kind::Unreachable, *addr)),
        Report::RejectedByPeer { addr, .. } => Some((Kind::RejectedByPeer, *addr)),
        Report::IdentityRejected { addr, expected: Some(_), .. }
        | Report::AnotherNode { addr, .. } => Some((Kind::RejectedPeer, *addr)),
        Report::IdentityRejected { addr, expected: None, .. } => {
            Some((Kind::RejectedClient, client(addr)))
        }
        Report::RejectedByUnauthenticatedClient { addr, .. } => {
            Some((Kind::RejectedByClient, client(addr)))
        }
        // Rare, because files seldom change.
        Report::Credentials(_) => None,
    }
}

impl Reports {
    /// Delivers a report, and returns whether it was queued.
    ///
    /// It is suppressed and counted if it repeats a recent one, or if the queue is full.
    pub(crate) fn tell(
        &self,
        report: Report,
        inbox: &InboxSender,
        counters: &TransportCounters,
    ) -> bool {
        self.tell_about(subject(&report), report, inbox, counters)
    }

    /// Like [`tell`](Self::tell), for the rejected identity of a peer that was dialled at `addr`. A
    /// report about a seed names no node, and would otherwise share the limit of clients.
    #[cfg(feature = "tls")]
    pub(crate) fn tell_of_dial(
        &self,
        addr: SocketAddr,
        report: Report,
        inbox: &InboxSender,
        counters: &TransportCounters,
    ) -> bool {
        self.tell_about(Some((Kind::RejectedPeer, addr)), report, inbox, counters)
    }

    fn tell_about(
        &self,
        subject: Option<(Kind, SocketAddr)>,
        report: Report,
        inbox: &InboxSender,
        counters: &TransportCounters,
    ) -> bool {
        let now = Instant::now();
        let mut told = lock(&self.told);

        if let Some((kind, addr)) = subject {
            let recent = &mut told[kind as usize];
            prune(recent, now);
            if !may_report(recent, addr, now) {
                counters.reports_suppressed.add(1);
                return false;
            }
        }

        if inbox.push(Inbound::Report(report)).is_err() {
            counters.reports_suppressed.add(1);
            return false;
        }

        if let Some((kind, addr)) = subject {
            told[kind as usize].insert(addr, now);
        }
        true
    }
}

/// Removes expired entries before the table would grow, so that it only ever holds one interval's
/// addresses.
fn prune(recent: &mut HashMap<SocketAddr, Instant>, now: Instant) {
    if recent.len() >= REMEMBERED.min(recent.capacity()) {
        recent.retain(|_, at| now.saturating_duration_since(*at) < INTERVAL);
    }
}

/// Returns whether the rate limits allow a report about `addr`.
fn may_report(recent: &HashMap<SocketAddr, Instant>, addr: SocketAddr, now: Instant) -> bool {
    match recent.get(&addr) {
        Some(at) => now.saturating_duration_since(*at) >= INTERVAL,
        None => recent.len() < REMEMBERED,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::contract::TransportReceiver;
    use crate::inbox::{InboxLimits, inbox};

    fn unreachable(port: u16) -> Report {
        let addr = SocketAddr::from(([127, 0, 0, 1], port));
        Report::Unreachable { node_id: None, addr, reason: UnreachableReason::PortClosed }
    }

    #[tokio::test(start_paused = true)]
    async fn an_address_is_reported_once_in_ten_seconds_and_by_kind() {
        let (sender, mut inbox) = inbox(InboxLimits::default());
        let (reports, counters) = (Reports::default(), TransportCounters::default());
        let addr = SocketAddr::from(([127, 0, 0, 1], 1));
        for _ in 0..3 {
            reports.tell(unreachable(1), &sender, &counters);
            let reason = "busy".into();
            let rejected = Report::RejectedByPeer { node_id: None, addr, reason };
            reports.tell(rejected, &sender, &counters);
            tokio::time::advance(Duration::from_secs(4)).await;
        }
        reports.tell(unreachable(1), &sender, &counters);
        let mut told = 0;
        while inbox.try_recv().is_some() {
            told += 1;
        }
        assert_eq!((told, counters.reports_suppressed.get()), (3, 4));
    }

    #[tokio::test(start_paused = true)]
    async fn addresses_without_number_take_bounded_memory_and_are_forgotten() {
        let (sender, mut inbox) = inbox(InboxLimits::default());
        let (reports, counters) = (Reports::default(), TransportCounters::default());
        for port in 1..=2_000 {
            reports.tell(unreachable(port), &sender, &counters);
        }
        assert_eq!(counters.reports_suppressed.get(), 2_000 - REMEMBERED as u64);
        assert_eq!(reports.told.lock().unwrap()[0].len(), REMEMBERED);
        while inbox.try_recv().is_some() {}
        tokio::time::advance(INTERVAL).await;
        reports.tell(unreachable(2_000), &sender, &counters);
        assert!(inbox.try_recv().is_some(), "there is room again");
    }

    #[tokio::test(start_paused = true)]
    async fn addresses_that_come_and_go_do_not_pile_up() {
        let (sender, mut inbox) = inbox(InboxLimits::default());
        let (reports, counters) = (Reports::default(), TransportCounters::default());
        for port in 1..=500 {
            assert!(reports.tell(unreachable(port), &sender, &counters));
            inbox.try_recv().unwrap();
            tokio::time::advance(INTERVAL / 4).await;
        }
        assert!(reports.told.lock().unwrap()[0].capacity() < 32);
    }

    #[tokio::test(start_paused = true)]
    async fn clients_cannot_suppress_reports_about_others() {
        let (sender, mut inbox) = inbox(InboxLimits::default());
        let (reports, counters) = (Reports::default(), TransportCounters::default());
        let rejected = |host: u16, port| {
            let addr = SocketAddr::from((std::net::Ipv4Addr::from(u32::from(host)), port));
            Report::RejectedByUnauthenticatedClient { addr, reason: "no".into() }
        };
        for port in 1..=2_000 {
            reports.tell(rejected(1, port), &sender, &counters);
        }
        assert_eq!(counters.reports_suppressed.get(), 1_999, "one client is reported once");
        // With forged addresses.
        for host in 2..=2_000 {
            reports.tell(rejected(host, 1), &sender, &counters);
        }
        while inbox.try_recv().is_some() {}
        reports.tell(unreachable(1), &sender, &counters);
        assert!(inbox.try_recv().is_some());
    }

    #[cfg(feature = "tls")]
    #[tokio::test(start_paused = true)]
    async fn a_client_on_the_host_of_a_seed_does_not_suppress_the_report_about_the_seed() {
        let (sender, _inbox) = inbox(InboxLimits::default());
        let reports = Reports::default();
        let counters = TransportCounters::default();
        let rejected = |addr| Report::IdentityRejected {
            addr,
            expected: None,
            presented: None,
            reason: "no".into(),
        };
        let client = SocketAddr::from(([127, 0, 0, 1], 50_000));
        let seed = SocketAddr::from(([127, 0, 0, 1], 7280));
        assert!(reports.tell(rejected(client), &sender, &counters));
        assert!(reports.tell_of_dial(seed, rejected(seed), &sender, &counters));
        assert!(!reports.tell_of_dial(seed, rejected(seed), &sender, &counters));
    }

    #[tokio::test]
    async fn a_report_that_finds_no_room_is_counted_and_told_later() {
        let (sender, mut inbox) = inbox(InboxLimits { entries: 1, bytes: 1_000 });
        let (reports, counters) = (Reports::default(), TransportCounters::default());
        reports.tell(unreachable(1), &sender, &counters);
        reports.tell(unreachable(2), &sender, &counters);
        assert_eq!(counters.reports_suppressed.get(), 1);
        assert!(inbox.try_recv().is_some());
        reports.tell(unreachable(2), &sender, &counters);
        assert!(inbox.try_recv().is_some(), "it was not told yet");
    }
}
