//! Describes a network path that drops large packets, for the log and the statistics.
//!
//! Transports detect such paths with probes. Each result is called a *finding*.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Mutex;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::sync::lock;

/// The minimum time before a finding is replaced and logged again.
///
/// Probes can find the same problem every few seconds, which would flood the log. This must be well
/// below `VALID_FOR`, or a persistent problem would expire between two findings.
const REPEAT_AFTER: Duration = Duration::from_mins(1);
/// A finding that is not repeated within this time counts as repaired. UDP pauses for up to a
/// minute between two examinations, so this spans several of them. Much longer, and the statistics
/// would keep blaming a path that works again.
const VALID_FOR: Duration = Duration::from_mins(5);

/// A network path that drops large packets but delivers small ones.
///
/// Its `Display` text names the remedy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SmallMtu {
    /// The other end of the path.
    pub addr: SocketAddr,
    /// Length of IP packets that are lost, in bytes.
    pub lost: usize,
    /// An MTU that is known to work, in bytes. `None` if the transport cannot use a smaller one.
    pub works: Option<usize>,
}

impl SmallMtu {
    /// Creates a finding from the sizes of UDP payloads, in bytes.
    #[must_use]
    pub fn of_datagrams(addr: SocketAddr, lost: usize, works: Option<usize>) -> Self {
        let packet = |len: usize| len.saturating_add(Self::headers(addr));
        Self { addr, lost: packet(lost), works: works.map(packet) }
    }

    /// Returns the size of the IP and UDP headers for this address, in bytes.
    #[must_use]
    pub fn headers(addr: SocketAddr) -> usize {
        if addr.is_ipv4() { 28 } else { 48 }
    }
}

impl fmt::Display for SmallMtu {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { addr, lost, works } = self;
        write!(
            f,
            "the MTU of the path to {addr} is too small: packets of {lost} bytes are lost; "
        )?;
        match works {
            Some(mtu) => write!(
                f,
                "set the MTU of the interface or route to {mtu} at both ends and let IP fragments \
                 pass, or use a TCP transport"
            ),
            None => write!(f, "raise the MTU to {lost}, or use a TCP transport"),
        }
    }
}

/// The latest finding of a transport.
#[derive(Debug, Default)]
pub(crate) struct LatestSmallMtu(Mutex<Option<(SmallMtu, Instant)>>);

impl LatestSmallMtu {
    /// Stores a finding unless the previous one is recent, and returns whether it did.
    pub(crate) fn record(&self, found: SmallMtu) -> bool {
        let mut latest = lock(&self.0);
        let is_due = latest.is_none_or(|(_, at)| at.elapsed() >= REPEAT_AFTER);
        if is_due {
            *latest = Some((found, Instant::now()));
        }
        is_due
    }

    /// Returns the latest finding, unless it has expired.
    pub(crate) fn get(&self) -> Option<SmallMtu> {
        let (found, at) = (*lock(&self.0))?;
        (at.elapsed() < VALID_FOR).then_some(found)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_finding_is_logged_once_and_expires_unless_it_is_repeated() {
        let found = SmallMtu::of_datagrams(([192, 0, 2, 1], 7).into(), 1_200, None);
        let latest = LatestSmallMtu::default();
        assert!(latest.record(found) && !latest.record(found));
        assert_eq!(latest.get().map(|found| found.lost), Some(1_228));
        tokio::time::sleep(VALID_FOR).await;
        assert_eq!(latest.get(), None);
        assert!(latest.record(found));
    }
}
