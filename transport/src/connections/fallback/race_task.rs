//! Runs the dials and timers of a [`CarrierRace`].
//!
//! To the rest of the hub, the race looks like a single dial: it has one result, one backoff, and is
//! refused only if the peer's process is probably gone.

use std::future::pending;
use std::net::SocketAddr;
use std::sync::Arc;

use tokio::time::{Instant, sleep_until};

use crate::connections::answer::Lane;
use crate::connections::carrier::{ByCarrier, Carrier};
use crate::connections::dial::{Owner, attempt};
use crate::connections::fallback::carrier_race::{
    Action, BusyHistory, CarrierRace, Event, Purpose,
};
use crate::connections::fallback::refusals::Refusal;
use crate::connections::tasks::if_any;
use crate::connections::{ConnectError, Established, Hub, Link, Protocol, Wire as _, lock};

pub(super) type Dialled<P> = Result<Established<P>, ConnectError>;

pub(super) struct RaceTask<P: Protocol> {
    hub: Arc<Hub<P>>,
    addr: SocketAddr,
    owner: Owner,
    /// The unresponsive connection to this address, during a failover.
    silent: Option<Arc<Link<P::Wire>>>,
    begun: Instant,
    lanes: ByCarrier<Arc<Lane>>,
}

impl<P: Protocol> RaceTask<P> {
    pub(super) fn new(
        hub: Arc<Hub<P>>,
        addr: SocketAddr,
        owner: Owner,
        silent: Option<Arc<Link<P::Wire>>>,
    ) -> Self {
        let lanes = ByCarrier {
            preferred: Arc::new(Lane::new(Carrier::Preferred)),
            fallback: Arc::new(Lane::new(Carrier::Fallback)),
        };

        // The refusal that triggered a failover arrived before this race existed.
        if let Some(link) = &silent
            && let Some(since) = link.unanswered.start()
            && link.failover.monitor().is_refused_since(since)
        {
            lanes.preferred.refused.notify_one();
        }
        Self { hub, addr, owner, silent, begun: Instant::now(), lanes }
    }

    /// Races the preferred carrier's `dial` against the fallback, and cancels the loser.
    pub(super) async fn run(self, dial: impl Future<Output = Dialled<P>> + Unpin) -> Dialled<P> {
        let mut race = CarrierRace::new(self.purpose(), self.begun);
        let mut preferred = Some(Box::pin(self.attempt(Carrier::Preferred, dial)));
        let mut fallback = None;

        loop {
            // Simultaneous events are handled in this order. The race accepts any.
            let event = tokio::select! {
                biased;
                () = self.lanes.preferred.refused.notified() => Event::PreferredRefused,
                () = if_any(race.refusal_deadline().map(sleep_until)) => Event::RefusalTimeout,
                dialled = if_any(preferred.as_mut()) => {
                    let Err(error) = dialled else { return dialled };
                    preferred = None;
                    Event::Failed(Carrier::Preferred, error)
                }
                dialled = if_any(fallback.as_mut()) => {
                    let Err(error) = dialled else { return dialled };
                    fallback = None;
                    Event::Failed(Carrier::Fallback, error)
                }
                () = if_any(race.stage_deadline().map(sleep_until)) => Event::StageTimeout,
            };

            for carrier in [Carrier::Preferred, Carrier::Fallback] {
                if self.lanes[carrier].handshake.holds() {
                    race.note_response(carrier);
                }
            }

            tracing::trace!(addr = %self.addr, ?event, "{}: carrier race", P::NAME);
            for action in race.handle(event, self.busy_history(), Instant::now()) {
                tracing::trace!(addr = %self.addr, ?action, "{}: carrier race", P::NAME);
                match action {
                    Action::DialFallback => fallback = Some(Box::pin(self.dial_fallback())),
                    Action::Report(refusal) => self.report(refusal),
                    Action::Fail(error) => return Err(error),
                }
            }
        }
    }

    fn purpose(&self) -> Purpose {
        if let Some(link) = &self.silent {
            return Purpose::Failover { round_trip: link.response_time() };
        }
        Purpose::Connect { head_start: lock(&self.hub.fallback).head_start(self.owner.node_id()) }
    }

    fn busy_history(&self) -> BusyHistory {
        let backoffs = &self.hub.connections().backoffs;
        BusyHistory {
            was_busy: backoffs.was_busy(self.addr),
            times_busy: backoffs.times_busy(self.addr),
        }
    }

    async fn dial_fallback(&self) -> Dialled<P> {
        let expected = self.owner.node_id().cloned();
        let dial = Box::pin(P::dial_fallback(Arc::clone(&self.hub), self.addr, expected));
        self.attempt(Carrier::Fallback, dial).await
    }

    /// Runs one dial, and records its duration if it succeeds.
    async fn attempt(
        &self,
        carrier: Carrier,
        dial: impl Future<Output = Dialled<P>> + Unpin,
    ) -> Dialled<P> {
        let lane = &self.lanes[carrier];
        let owner = Owner::Lane(Arc::clone(lane));
        let is_connected = self.silent.iter().any(|link| link.wire.info().carrier == carrier);
        let dialled = if is_connected {
            // This carrier is not dialled again. It only collects refusals until it times out.
            attempt(&self.hub, self.addr, owner, pending()).await
        } else {
            attempt(&self.hub, self.addr, owner, dial).await
        };

        let handshake = lane.handshake.elapsed(Instant::now());
        lane.handshake.end();

        let established = dialled?;
        if carrier == Carrier::Preferred {
            lock(&self.hub.fallback).preferred_took(self.begun.elapsed());
        } else if let Some(handshake) = handshake {
            lock(&self.hub.fallback).fallback_took(established.node.node_id(), handshake);
        }
        Ok(established)
    }

    fn report(&self, refusal: Refusal) {
        let suggests_crash = match refusal {
            Refusal::Both => true,
            Refusal::Only(carrier) => self.owner.node_id().is_some_and(|node_id| {
                lock(&self.hub.fallback).is_in_use(node_id, carrier, Instant::now())
            }),
        };
        if suggests_crash {
            self.owner.report_refusal(&self.hub, self.addr);
        }
    }
}
