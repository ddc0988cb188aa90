//! Decides when to warn about an expiring certificate or an outdated revocation list.
//!
//! The current time is a parameter, so that this can be tested.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use crate::credentials::Credentials;
use crate::node::CredentialsEvent;
use crate::reload::loaded::OwnCertificate;
use crate::verify::x509::Validity;

const DAY: Duration = Duration::from_hours(24);
const WEEK: Duration = DAY.saturating_mul(7);

/// Returns how long before its expiry a certificate with this lifetime should have been renewed.
///
/// This matches the alert `ChitchatCertificateNotRenewed`, whose rule explains the numbers.
#[must_use]
pub fn renewal_margin(lifetime: Duration) -> Duration {
    (lifetime / 100 * 8).clamp(WEEK, WEEK * 4).min(lifetime / 4)
}

/// Returns how long before expiry warnings start. `setting` overrides the default.
fn warn_before(validity: Validity, setting: Option<Duration>) -> Duration {
    let lifetime = validity.not_after.duration_since(validity.not_before).unwrap_or_default();
    setting.unwrap_or_else(|| renewal_margin(lifetime))
}

/// Returns a warning if this node's CA expires before its certificate, and should have been renewed.
pub(crate) fn own_ca_warning(
    own: &OwnCertificate,
    setting: Option<Duration>,
    now: SystemTime,
) -> Option<String> {
    let ca = own.limiting_ca()?;
    (now >= ExpiryWatch::new(ca.validity, setting).warn_from).then(|| ca.renewal_warning(now))
}

/// Returns whether [`Credentials::not_after`] is the expiry of the CA, rather than of the chain.
#[must_use]
pub fn is_limited_by_ca(credentials: &Credentials) -> bool {
    credentials.generation.own.limiting_ca().is_some()
}

/// Returns whether this node's CA has expired, while the rest of its chain is still valid.
#[must_use]
pub fn has_only_ca_expired(credentials: &Credentials) -> bool {
    let now = SystemTime::now();
    credentials.not_after() < now && now <= credentials.generation.own.validity.not_after
}

/// Warns before a certificate expires, then daily, and once more when it has expired.
#[derive(Debug)]
pub(crate) struct ExpiryWatch {
    validity: Validity,
    warn_from: SystemTime,
    /// When the last warning was given.
    last: Option<SystemTime>,
}

impl ExpiryWatch {
    pub(crate) fn new(validity: Validity, setting: Option<Duration>) -> ExpiryWatch {
        let warn_from = validity
            .not_after
            .checked_sub(warn_before(validity, setting))
            .unwrap_or(SystemTime::UNIX_EPOCH);
        ExpiryWatch { validity, warn_from, last: None }
    }

    /// Returns whether a warning is due, and if so, records it as given.
    pub(crate) fn due(&mut self, now: SystemTime) -> bool {
        let not_after = self.validity.not_after;
        let due = match self.last {
            None => now >= self.warn_from,
            Some(last) => {
                let has_just_expired = last < not_after && now >= not_after;
                is_day_later(last, now) || has_just_expired
            }
        };

        if due {
            self.last = Some(now);
        }
        due
    }
}

fn is_day_later(last: SystemTime, now: SystemTime) -> bool {
    now.duration_since(last).is_ok_and(|passed| passed >= DAY)
}

/// Tracks all recurring warnings of one node.
#[derive(Debug)]
pub(crate) struct Reminders {
    /// The configured `warn_before_expiry`.
    setting: Option<Duration>,
    expiry: ExpiryWatch,
    /// When there was last a warning about each issuer's outdated list.
    stale: HashMap<Arc<str>, SystemTime>,
}

impl Reminders {
    pub(crate) fn new(credentials: &Credentials, setting: Option<Duration>) -> Reminders {
        let expiry = ExpiryWatch::new(credentials.generation.own.first_to_expire(), setting);
        Reminders { setting, expiry, stale: HashMap::new() }
    }

    /// Returns the warnings that are due, and records them as given.
    pub(crate) fn due(
        &mut self,
        credentials: &Credentials,
        now: SystemTime,
    ) -> Vec<CredentialsEvent> {
        let validity = credentials.generation.own.first_to_expire();
        if self.expiry.validity != validity {
            self.expiry = ExpiryWatch::new(validity, self.setting);
        }

        let mut events = Vec::new();
        if self.expiry.due(now) {
            events.push(CredentialsEvent::Expiring { not_after: validity.not_after });

            // The event suggests a new certificate, which would not help.
            if let Some(ca) = credentials.generation.own.limiting_ca() {
                tracing::warn!("{}", ca.renewal_warning(now));
            }
        }

        let mut stale = HashMap::new();
        for list in credentials.revocation_lists().filter(|list| list.is_outdated(now)) {
            let last = self.stale.get(&list.issuer).copied();
            let recent_warning = last.filter(|last| !is_day_later(*last, now));
            if recent_warning.is_none() {
                events.push(CredentialsEvent::StaleRevocationList {
                    issuer: list.issuer.clone(),
                    next_update: list.next_update,
                });
            }
            stale.insert(list.issuer.clone(), recent_warning.unwrap_or(now));
        }

        // Issuers with an up-to-date list are forgotten.
        self.stale = stale;
        events
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(days: u32) -> SystemTime {
        SystemTime::UNIX_EPOCH + DAY * days
    }

    fn validity(from: u32, to: u32) -> Validity {
        Validity { not_before: at(from), not_after: at(to) }
    }

    #[test]
    fn expiry_is_warned_of_in_time_then_daily_and_when_it_is_there() {
        let mut watch = ExpiryWatch::new(validity(0, 365), None);
        let second = Duration::from_secs(1);
        assert!(!watch.due(at(0)));
        assert!(!watch.due(at(337) - second));
        assert!(watch.due(at(337)), "28 days before");
        assert!(!watch.due(at(337) + second));
        assert!(!watch.due(at(338) - second));
        assert!(watch.due(at(338)));
        assert!(watch.due(at(364) + DAY / 2), "whenever the next look is");
        assert!(!watch.due(at(365) - second));
        assert!(watch.due(at(365)), "expired");
        assert!(!watch.due(at(365) + second));
        assert!(watch.due(at(366)));
    }

    #[test]
    fn short_lived_certificates_are_warned_of_after_three_quarters() {
        let mut watch = ExpiryWatch::new(validity(0, 4), None);
        assert!(!watch.due(at(2)));
        assert!(watch.due(at(3)));
        let mut set = ExpiryWatch::new(validity(0, 3), Some(DAY / 2));
        assert!(!set.due(at(2)));
        assert!(set.due(at(3) - DAY / 2));
    }

    #[test]
    fn a_timely_renewal_comes_before_the_first_warning() {
        // cert-manager renews after two thirds, and other issuers 30 days before expiry.
        for (lifetime, renewed_on) in [(3, 2), (90, 60), (365, 335)] {
            let mut watch = ExpiryWatch::new(validity(0, lifetime), None);
            assert!(!watch.due(at(renewed_on) + DAY / 24), "{lifetime} days");
        }
    }

    #[test]
    fn odd_times_do_not_panic() {
        let mut backwards = ExpiryWatch::new(validity(9, 3), Some(Duration::MAX));
        assert!(backwards.due(at(1)));
        assert!(!backwards.due(at(0)), "the clock was set back");
    }
}
