//! What the task of a connection shares with its requests.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex};

use tokio::sync::Notify;
use tokio::sync::futures::Notified;

use super::liveness::Health;
use super::member::{Addrs, Member};
use crate::http::lock;
use crate::http::wire::Bodies;

pub(super) struct Path {
    pub(super) member: Member,
    pub(super) bodies: Arc<Bodies>,
    dialled: Addrs,
    health: Mutex<Health>,
    health_changed: Notify,
    begun: AtomicUsize,
    /// Has a clone for each request that is still being sent, or waits for its response.
    exchanges: Arc<()>,
}

impl Path {
    pub(super) fn new(member: Member, dialled: Addrs, bodies: Arc<Bodies>) -> Arc<Path> {
        Arc::new(Path {
            member,
            bodies,
            dialled,
            health: Mutex::new(Health::Responsive),
            health_changed: Notify::new(),
            begun: AtomicUsize::new(0),
            exchanges: Arc::default(),
        })
    }

    /// Counts a new request, which is open until the result is dropped.
    pub(super) fn begin_request(&self) -> Arc<()> {
        self.begun.fetch_add(1, Relaxed);
        Arc::clone(&self.exchanges)
    }

    /// Returns the number of requests so far.
    pub(super) fn begun(&self) -> usize {
        self.begun.load(Relaxed)
    }

    pub(super) fn has_requests(&self) -> bool {
        Arc::strong_count(&self.exchanges) > 1 || self.bodies.len() > 0
    }

    /// Returns whether the member is no longer alive, or has moved since the dial.
    pub(super) fn is_suspect(&self) -> bool {
        !self.member.is_alive_at(&self.dialled)
    }

    /// Returns whether a request should use this connection without trying a new one.
    pub(super) fn is_trusted(&self) -> bool {
        let health = *lock(&self.health);
        match health {
            Health::Responsive => true,
            Health::Idle => !self.is_suspect(),
            Health::Doubtful | Health::Retired => false,
        }
    }

    pub(super) fn is_retired(&self) -> bool {
        *lock(&self.health) == Health::Retired
    }

    pub(super) fn set_health(&self, new: Health) {
        let mut health = lock(&self.health);
        if *health != new && *health != Health::Retired {
            *health = new;
            self.health_changed.notify_waiters();
        }
    }

    /// Completes at the next change of health after this call.
    pub(super) fn changed(&self) -> Notified<'_> {
        self.health_changed.notified()
    }

    pub(super) async fn retired(&self) {
        loop {
            let changed = self.changed();
            if self.is_retired() {
                return;
            }
            changed.await;
        }
    }
}
