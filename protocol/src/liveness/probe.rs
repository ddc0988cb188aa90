//! The *probe*: a direct request that is sent to a member before it is marked dead (rule D10).
//!
//! A *suspect* is a live member whose *silence*, the time since its last heartbeat, has almost
//! reached its timeout. Each suspect has one probe, which goes through these states:
//!
//! ```text
//! Waiting ──┬──► Queued ──► Sent ─────┬──► Unreachable ──► dead
//!           └─────────────► Skipped ──┴──────────────────► dead
//! ```
//!
//! A newer heartbeat or an extended timeout resets any state to `Waiting`. All deadlines are
//! expressed as a length of silence, so they do not approach while this process is paused.

use std::time::Duration;

/// The state of a suspect's probe.
///
/// The probe fails when the silence exceeds both `limit` and [`Suspect::tolerated`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Probe {
    /// It is too early for the probe.
    Waiting,
    /// The probe is due, and is sent as soon as a round's budget allows.
    Queued { limit: Duration },
    /// The probe has been sent, and the reply is outstanding.
    Sent { limit: Duration },
    /// The probe is left to other nodes, because this one has no address or was not selected.
    Skipped { limit: Duration },
    /// There was no reply, but none was expected. A relayed heartbeat may still arrive.
    Unreachable { limit: Duration },
}

/// The inputs that determine the next state of a suspect's probe.
#[derive(Clone, Copy, Debug)]
pub(super) struct Suspect {
    /// The time since its last heartbeat, excluding pauses of this process.
    pub(super) silence: Duration,
    /// Its timeout, including any extension because other members are silent too (rule D7).
    pub(super) tolerated: Duration,
    /// The probe is due this long before the end of `tolerated`.
    pub(super) lead: Duration,
    /// How long the reply may take. A handshake, a queue or overload can raise it above `lead`.
    pub(super) reply_time: Duration,
    /// A margin on top of `reply_time`, in case the suspect's host is busy.
    pub(super) grace: Duration,
    /// The maximum time by which a queued or slow probe can extend `tolerated`.
    pub(super) max_extension: Duration,
    /// The time since the last request to it, if that is recent enough to start the reply timeout.
    pub(super) asked: Option<Duration>,
    /// Whether this node is one of those that probe it.
    pub(super) is_prober: bool,
    /// Set if no reply is to be expected: the silence to tolerate instead, so that the suspect's
    /// heartbeats can arrive through other nodes.
    pub(super) unreachable_limit: Option<Duration>,
}

impl Suspect {
    /// Returns the silence at which the reply to a request that was sent `ago` is overdue.
    fn reply_limit(&self, ago: Duration) -> Duration {
        let reply_by =
            self.silence.saturating_sub(ago).saturating_add(self.reply_time + self.grace);
        reply_by.min(self.tolerated.saturating_add(self.max_extension))
    }
}

impl Probe {
    /// Returns the probe's deadline, or `None` if the probe is not due yet.
    pub(super) fn limit(self) -> Option<Duration> {
        match self {
            Probe::Waiting => None,
            Probe::Queued { limit }
            | Probe::Sent { limit }
            | Probe::Skipped { limit }
            | Probe::Unreachable { limit } => Some(limit),
        }
    }

    /// Returns whether both the probe's deadline and the suspect's timeout have passed.
    pub(super) fn has_failed(self, suspect: &Suspect) -> bool {
        self.limit().is_some_and(|limit| suspect.silence > limit.max(suspect.tolerated))
    }

    /// Returns the state for the current inputs. The caller sends a probe that is `Queued`.
    pub(super) fn next(self, suspect: &Suspect) -> Probe {
        let Suspect { silence, tolerated, lead, grace, max_extension, .. } = *suspect;
        let is_too_early = silence.saturating_add(lead) < tolerated;

        let probe = match (self, suspect.asked) {
            _ if is_too_early => Probe::Waiting,
            // A recent request shortens the wait. It cannot replace the probe, because it may have
            // been dropped in an outage.
            (Probe::Waiting, asked) if suspect.is_prober => {
                let latest = tolerated.saturating_add(max_extension);
                Probe::Queued { limit: asked.map_or(latest, |ago| suspect.reply_limit(ago)) }
            }
            (Probe::Waiting | Probe::Queued { .. }, Some(ago)) => self.sent(ago, suspect),
            (Probe::Waiting, None) => {
                // Allow for the other nodes' probes, which take longer than `lead` on a slow path.
                let late = suspect.reply_time.saturating_sub(lead).min(max_extension);
                Probe::Skipped { limit: tolerated.saturating_add(late + grace) }
            }
            _ => self,
        };

        match suspect.unreachable_limit {
            Some(limit) if probe.has_failed(suspect) => Probe::Unreachable { limit },
            _ => probe,
        }
    }

    /// Returns the state after a request that was sent `ago`. This never extends the deadline.
    pub(super) fn sent(self, ago: Duration, suspect: &Suspect) -> Probe {
        Probe::Sent { limit: suspect.reply_limit(ago).min(self.limit().unwrap_or(Duration::MAX)) }
    }

    /// Returns the time until the probe is due or fails, provided that the inputs do not change.
    pub(super) fn time_left(self, suspect: &Suspect) -> Duration {
        let end = match self.limit() {
            Some(limit) => limit.max(suspect.tolerated),
            None => suspect.tolerated.saturating_sub(suspect.lead),
        };
        end.saturating_sub(suspect.silence)
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    const fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    fn after(silence: u64) -> Suspect {
        Suspect {
            silence: ms(silence),
            tolerated: ms(3_000),
            lead: ms(200),
            reply_time: ms(200),
            grace: ms(100),
            max_extension: ms(1_800),
            asked: None,
            is_prober: true,
            unreachable_limit: None,
        }
    }

    #[test]
    fn a_probe_is_due_before_the_timeout_and_fails_after_it() {
        assert_eq!(Probe::Waiting.next(&after(2_700)), Probe::Waiting);
        assert_eq!(Probe::Waiting.time_left(&after(2_700)), ms(100));
        assert_eq!(Probe::Waiting.next(&after(2_800)), Probe::Queued { limit: ms(4_800) });
        let sent = Probe::Waiting.sent(Duration::ZERO, &after(2_800));
        assert_eq!(sent.next(&after(3_101)), sent);
        assert!(!sent.has_failed(&after(3_100)) && sent.has_failed(&after(3_101)));
    }

    #[test]
    fn a_recent_request_shortens_the_wait_for_the_probe_but_no_timeout() {
        let asked = Suspect { asked: Some(ms(400)), ..after(2_800) };
        let queued = Probe::Waiting.next(&asked);
        assert_matches!(queued, Probe::Queued { .. });
        for probe in [queued, queued.sent(Duration::ZERO, &asked), queued.next(&asked)] {
            assert!(!probe.has_failed(&after(3_000)) && probe.has_failed(&after(3_001)));
        }
    }

    #[test]
    fn a_slow_path_extends_the_probe_up_to_a_limit() {
        for (reply_time, limit) in [(1_500, 4_400), (8_000, 4_800)] {
            let suspect = Suspect { reply_time: ms(reply_time), ..after(2_800) };
            assert_eq!(
                Probe::Waiting.sent(Duration::ZERO, &suspect),
                Probe::Sent { limit: ms(limit) }
            );
        }
        let skips = Suspect { reply_time: ms(1_500), is_prober: false, ..after(2_800) };
        assert_eq!(Probe::Waiting.next(&skips), Probe::Skipped { limit: ms(4_400) });
    }

    #[test]
    fn the_probe_moves_with_the_deadline() {
        let sent = Probe::Waiting.sent(Duration::ZERO, &after(2_800));
        let extended = |silence| Suspect { tolerated: ms(10_000), ..after(silence) };
        assert_eq!(sent.next(&extended(3_101)), Probe::Waiting);
        assert_matches!(Probe::Waiting.next(&extended(9_800)), Probe::Queued { .. });
    }

    #[test]
    fn an_unreachable_suspect_gets_time_for_relayed_heartbeats() {
        let behind_nat = |silence| Suspect { unreachable_limit: Some(ms(4_800)), ..after(silence) };
        let skipped = Probe::Waiting.next(&Suspect { is_prober: false, ..behind_nat(2_800) });
        assert_eq!(skipped, Probe::Skipped { limit: ms(3_100) });
        for probe in [skipped, Probe::Waiting.sent(Duration::ZERO, &after(2_800))] {
            let probe = probe.next(&behind_nat(3_101));
            assert_eq!(probe, Probe::Unreachable { limit: ms(4_800) });
            assert!(probe.next(&behind_nat(4_801)).has_failed(&after(4_801)));
        }
    }
}
