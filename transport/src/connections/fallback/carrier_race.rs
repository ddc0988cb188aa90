//! Dials one address over both *carriers*: the preferred protocol and its fallback.
//!
//! The preferred carrier gets a head start, and the first connection wins. Each carrier records its
//! progress in a [`Lane`]. A *refusal* is a report that a port is closed, which the node treats as
//! evidence of a crash.
//!
//! To the rest of the hub this looks like a single dial: it has one result, one backoff, and is
//! refused only if the peer's process is probably gone.

use std::convert::Infallible;
use std::future::pending;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

use crate::UnreachableReason::{Busy, Rejected, TimedOut};
use crate::connections::answer::{Lane, Progress};
use crate::connections::dial::{Owner, attempt};
use crate::connections::fallback::peers::LONGEST_HEAD_START;
use crate::connections::part::Carrier;
use crate::connections::race::ATTEMPT_DELAY;
use crate::connections::{ConnectError, Established, Hub, Link, Protocol, Wire as _, lock};
use crate::lag::timers;

/// The pause before a refused fallback is dialled again; it doubles each time. The preferred
/// carrier retransmits on the same schedule, so the refusals of a closed address come in pairs.
const FIRST_REDIAL: Duration = Duration::from_millis(300);
/// The fallback is tried once per this many "busy" responses.
///
/// A busy peer needs no second dial, but the response is not authenticated, and may come from a
/// middlebox.
const BUSY_ANSWERS_PER_FALLBACK: u32 = 3;

pub(super) type Dialled<P> = Result<Established<P>, ConnectError>;

/// The two dials of one address.
pub(super) struct CarrierRace<P: Protocol> {
    hub: Arc<Hub<P>>,
    addr: SocketAddr,
    owner: Owner,
    /// The unresponsive connection to this address, during a failover. Its carrier is not dialled
    /// again.
    silent: Option<Arc<Link<P::Wire>>>,
    begun: Instant,
    preferred: Arc<Lane>,
    fallback: Arc<Lane>,
    /// Notified to start the fallback's dial early.
    end_head_start: Notify,
    /// Notified to stop redialling the fallback.
    preferred_failed: Notify,
}

impl<P: Protocol> CarrierRace<P> {
    pub(super) fn new(
        hub: Arc<Hub<P>>,
        addr: SocketAddr,
        owner: Owner,
        silent: Option<Arc<Link<P::Wire>>>,
    ) -> Self {
        Self {
            hub,
            addr,
            owner,
            silent,
            begun: Instant::now(),
            preferred: Arc::new(Lane::new(Carrier::Preferred)),
            fallback: Arc::new(Lane::new(Carrier::Fallback)),
            end_head_start: Notify::new(),
            preferred_failed: Notify::new(),
        }
    }

    /// Races the preferred carrier's `dial` against the fallback, and cancels the loser.
    pub(super) async fn run(self, dial: impl Future<Output = Dialled<P>> + Unpin) -> Dialled<P> {
        // The refusal that triggered a failover arrived before this race existed.
        if let Some(link) = &self.silent
            && link.unanswered.start().is_some_and(|since| link.failover.is_refused_since(since))
        {
            self.preferred.refused.notify_one();
        }

        tokio::select! {
            biased;
            never = self.pass_on_refusals() => match never {},
            dialled = self.race(dial) => dialled,
        }
    }

    async fn race(&self, dial: impl Future<Output = Dialled<P>> + Unpin) -> Dialled<P> {
        let mut preferred = pin!(self.attempt(&self.preferred, dial));
        let mut fallback = pin!(self.dial_fallback());

        tokio::select! {
            biased;
            dialled = &mut preferred => match dialled {
                // Keep a handshake on which the peer may already have spent CPU time.
                Err(error) if !self.fallback.is_silent() || !self.is_final(&error) => {
                    self.end_head_start.notify_one();
                    self.preferred_failed.notify_one();
                    fallback.await.map_err(|other| more_telling(error, other))
                }
                dialled => dialled,
            },
            dialled = &mut fallback => match dialled {
                Ok(established) => Ok(established),
                Err(other) => preferred.await.map_err(|error| more_telling(error, other)),
            },
        }
    }

    /// Returns whether an error of the preferred carrier shows that the fallback would do no
    /// better.
    fn is_final(&self, error: &ConnectError) -> bool {
        match error {
            ConnectError::Unreachable(Busy) => {
                let answers = self.hub.connections().backoffs.times_busy(self.addr);
                answers % BUSY_ANSWERS_PER_FALLBACK != BUSY_ANSWERS_PER_FALLBACK - 1
            }
            #[cfg(feature = "tls")]
            ConnectError::Identity(chitchat_tls::IdentityError::WrongNode { .. }) => true,
            _ => false,
        }
    }

    /// Dials the fallback once the head start is over.
    ///
    /// A dial that is refused or reset is repeated for as long as the preferred carrier keeps
    /// trying. Otherwise a peer's start or crash would be detected only after that carrier's
    /// timeout.
    async fn dial_fallback(&self) -> Dialled<P> {
        tokio::select! {
            _ = timeout(LONGEST_HEAD_START, self.head_start()) => {}
            () = self.end_head_start.notified() => {}
        }

        let mut pause = FIRST_REDIAL;
        loop {
            let expected = self.owner.node_id().cloned();
            let dial = P::dial_fallback(Arc::clone(&self.hub), self.addr, expected);
            let dialled = self.attempt(&self.fallback, Box::pin(dial)).await;
            match dialled {
                Err(ConnectError::Unreachable(Rejected)) => self.fallback.refused.notify_one(),
                Err(ConnectError::Gone) => {}
                _ => return dialled,
            }

            // This part of the pause is never cut short, so that the refusal can be passed on.
            sleep(FIRST_REDIAL).await;
            if timeout(pause - FIRST_REDIAL, self.preferred_failed.notified()).await.is_ok() {
                return dialled;
            }
            pause *= 2;
        }
    }

    /// Waits while the preferred carrier is dialled alone. This may never finish, so the caller
    /// must apply a timeout.
    ///
    /// Overload at either end must not be mistaken for a blocked carrier, because a second dial
    /// would add to it.
    async fn head_start(&self) {
        let is_failover = self.silent.is_some();
        if !is_failover {
            let head_start = lock(&self.hub.fallback).head_start(self.owner.node_id());
            sleep(head_start).await;
        }

        timers::until_punctual().await;
        let was_busy = self.hub.connections().backoffs.was_busy(self.addr);
        if !is_failover && (was_busy || !self.preferred.is_silent()) {
            pending().await
        }
    }

    /// Runs the dial of one carrier, and records its outcome and duration.
    async fn attempt(
        &self,
        lane: &Arc<Lane>,
        dial: impl Future<Output = Dialled<P>> + Unpin,
    ) -> Dialled<P> {
        // The carrier of the silent connection only collects refusals until the attempt times out.
        let is_connected = self.silent.iter().any(|link| link.wire.__carrier() == lane.carrier);
        let dial = pin!(async { if is_connected { pending().await } else { dial.await } });
        let dialled = attempt(&self.hub, self.addr, Owner::Lane(Arc::clone(lane)), dial).await;

        let outcome = dialled.as_ref().map_or_else(Progress::after, |_| Progress::Answered);
        let previous = lane.progress.send_replace(outcome);

        let established = dialled?;
        if lane.carrier == Carrier::Preferred {
            lock(&self.hub.fallback).preferred_took(self.begun.elapsed());
        } else if let Progress::Handshaking(since) = previous {
            lock(&self.hub.fallback).fallback_took(established.node.node_id(), since.elapsed());
        }
        Ok(established)
    }

    /// Reports the refusals that suggest a crash to the hub.
    ///
    /// One closed port is not a crash: the peer may run a single transport, or a firewall may
    /// reject one. A refusal counts if the other carrier refuses too, or if it comes from the
    /// carrier in use, and the peer does not answer over the other.
    async fn pass_on_refusals(&self) -> Infallible {
        let mut round_trip = self.silent.as_ref().map(|link| link.response_time());
        loop {
            let (refused, other, grace_period) = tokio::select! {
                biased;
                () = self.preferred.refused.notified() => {
                    self.end_head_start.notify_one();
                    // The fallback may only be starting now.
                    let round_trip = *round_trip.get_or_insert_with(|| self.begun.elapsed());
                    (&self.preferred, &self.fallback, ATTEMPT_DELAY + round_trip)
                }
                () = self.fallback.refused.notified() => {
                    (&self.fallback, &self.preferred, ATTEMPT_DELAY)
                }
            };

            let mut progress = other.progress.subscribe();
            let both_refused = tokio::select! {
                biased;
                refusal = timeout(grace_period, other.refused.notified()) => refusal.is_ok(),
                _ = progress.wait_for(|progress| *progress == Progress::Dropped) => false,
            };

            let suggests_crash =
                both_refused || (!other.has_answered().await && self.is_in_use(refused.carrier));
            if suggests_crash {
                self.hub.dial_refused(self.addr, &self.owner);
            }
        }
    }

    /// Returns whether the dialled node is expected to answer over `carrier`.
    fn is_in_use(&self, carrier: Carrier) -> bool {
        self.owner.node_id().is_some_and(|node_id| {
            lock(&self.hub.fallback).is_in_use(node_id, carrier, Instant::now())
        })
    }
}

/// Chooses the error to report when both carriers have failed.
///
/// Any answer from a node is more informative than a timeout. A timeout ranks above a closed port
/// or a missing route, which would end the wait for a seed that may still answer over the other
/// carrier.
fn more_telling(preferred: ConnectError, fallback: ConnectError) -> ConnectError {
    let rank = |error: &ConnectError| match error {
        ConnectError::Unreachable(Busy) => 3,
        ConnectError::Malformed => 2,
        ConnectError::Unreachable(TimedOut) | ConnectError::Gone => 1,
        ConnectError::Unreachable(_) => 0,
        _ => 4,
    };
    if rank(&fallback) > rank(&preferred) { fallback } else { preferred }
}
