//! Logs the clients that an application's server rejects.
//!
//! HTTP libraries drop a failed handshake silently, and the client only receives a TLS alert.

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

use crate::verify::identity::IdentityError;

/// The minimum time between two warnings of one kind, since any client can cause them.
const INTERVAL: Duration = Duration::from_mins(1);

/// Rate-limits each kind of error separately, so that a flood of unknown clients cannot hide a
/// revoked member.
#[derive(Default)]
pub(crate) struct RejectionLog(Mutex<HashMap<&'static str, Throttle>>);

struct Throttle {
    next_warning: Instant,
    suppressed: u64,
}

impl RejectionLog {
    pub(crate) fn record(&self, error: &IdentityError) {
        let reason = error.kind();
        if let Some(suppressed) = self.due(reason) {
            tracing::warn!(reason, suppressed, "client of the application rejected: {error}");
        }
    }

    /// If a warning is due, returns how many were suppressed since the last one.
    fn due(&self, kind: &'static str) -> Option<u64> {
        let now = Instant::now();
        let mut kinds = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let throttle = kinds.entry(kind).or_insert(Throttle { next_warning: now, suppressed: 0 });

        if now < throttle.next_warning {
            throttle.suppressed += 1;
            return None;
        }

        throttle.next_warning = now + INTERVAL;
        Some(std::mem::take(&mut throttle.suppressed))
    }
}
