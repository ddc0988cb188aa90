//! The network's answer that nobody listens: from the host of a crashed process, from a firewall, or
//! from a gateway.

use std::net::SocketAddr;

use chitchat_protocol::NodeId;
use rand::RngExt;

use crate::events::Scheduled;
use crate::{HostId, Sim};

impl Sim {
    /// Kills the node of a host. Unlike after [`Sim::kill`], the host refuses messages until the
    /// next start.
    pub fn kill_process(&mut self, host: HostId) {
        self.kill(host);
        self.hosts[host].refuses = true;
    }

    /// Whether a message is refused instead of delivered.
    pub(super) fn is_refused(&self, from: HostId, to: HostId) -> bool {
        let is_closed = self.hosts[to].refuses && self.would_pass(from, to);
        is_closed && self.would_pass(to, from)
            || self.links.rejected.contains(&(from, to))
            || self.links.connections.refuses(from, to, self.now)
    }

    /// Tells `from` after a round trip that `node_id` does not listen at `addr`, unless that is lost.
    ///
    /// The answer waits in the same queues as any other packet from that host, but takes no room.
    pub(super) fn refuse(&mut self, from: HostId, to: HostId, node_id: NodeId, addr: SocketAddr) {
        let round_trip = self.links.delay_between(from, to, &mut self.rng) * 2;
        if !self.rng.random_bool(self.links.loss) {
            let queued = self.links.queue_time(to, from, self.now);
            self.queue.push(
                self.now + round_trip + queued,
                Scheduled::Refusal { to: from, node_id, addr },
            );
        }
    }
}
