//! Faults of hosts: suspended processes and stopped clocks.

use std::sync::Arc;
use std::time::Duration;

use crate::{Checker, HostId, Sim, SimCa, View};

/// Number of latest faults in failure messages.
const TRACE: usize = 24;

impl Sim {
    /// Suspends the process of a host: messages queue, and timers are late.
    pub fn stop_for(&mut self, host: HostId, pause: Duration) {
        self.hosts[host].stopped_until = self.now + pause;
    }

    /// Suspends the machine of a host: messages are lost, and timers are late. With `counted`, its
    /// clock includes the pause. Otherwise it continues where it stopped.
    pub fn suspend_for(&mut self, host: HostId, pause: Duration, counted: bool) {
        if self.is_stopped(host) {
            return;
        }
        let host = &mut self.hosts[host];
        host.suspended_until = self.now + pause;
        if !counted {
            host.lag += pause;
        }
    }

    /// Delays the process of a host by up to `longest` after each event. `None` stops this.
    pub fn starve(&mut self, host: HostId, longest: Option<Duration>) {
        self.hosts[host].starved = longest.filter(|longest| !longest.is_zero());
    }

    /// Gives all running nodes certificates of another CA at once, which ends their connections.
    pub fn replace_ca(&mut self, ca: Arc<SimCa>) {
        self.ca = Some(Arc::clone(&ca));
        let running: Vec<HostId> = self.running().map(|(host, _)| host).collect();
        for host in running {
            let notary = ca.notary(self.hosts[host].node_id());
            self.hosts[host].notary = Some(Arc::clone(&notary));
            self.links.connections.close_all(host);
            self.with(host, |node, now| node.set_notary(notary, now));
        }
    }

    /// Whether the process of a host is suspended.
    pub fn is_stopped(&self, host: HostId) -> bool {
        let host = &self.hosts[host];
        host.stopped_until.max(host.suspended_until) > self.now
    }

    /// Whether a message sent now would pass between these hosts, apart from random loss.
    pub fn would_pass(&self, from: HostId, to: HostId) -> bool {
        self.links.is_open(from, to, self.now)
    }

    /// A random delay for a message sent now.
    pub fn draw_delay(&mut self) -> Duration {
        self.links.draw_delay(&mut self.rng)
    }

    /// Checks every snapshot from now on, even in a large cluster.
    pub fn check_from_now(&mut self) {
        let mut checker = Checker::default();
        for (_, host) in self.running() {
            let own = host.snapshot().self_state().expect("a node has a state of its own");
            let view = View::of(own, host.lag);
            checker.own(&own.id().node_id, view).expect("nothing is known of it yet");
        }
        self.checker = Some(checker);
    }

    /// Records an action on the cluster. Failure messages include the latest ones.
    pub fn note(&mut self, what: impl FnOnce() -> String) {
        if self.trace.len() == TRACE {
            self.trace.pop_front();
        }
        self.trace.push_back(format!("{}: {}", self.now, what()));
    }

    /// The latest actions, one per line.
    pub fn trace(&self) -> String {
        self.trace.iter().map(|note| format!("\n  {note}")).collect()
    }
}
