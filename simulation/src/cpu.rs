//! Slow hosts, whose process takes time for each message, signature and handshake.
//!
//! Messages wait in an inbox meanwhile. Timers overtake them, as in the library's driver.

use std::time::Duration;

use crate::events::{Delivery, Scheduled};
use crate::{HostId, Sim};

/// About what a whole core takes to send or receive a message over QUIC, to verify a signature, and
/// for one end of a handshake.
const MESSAGE: Duration = Duration::from_micros(40);
const SIGNATURE: Duration = Duration::from_micros(60);
const HANDSHAKE: Duration = Duration::from_micros(600);

/// The transports let a client wait for about this long.
const LONGEST_BACKLOG: Duration = Duration::from_secs(1);

/// What takes CPU time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Work {
    /// Messages that were sent or received.
    pub messages: u64,
    /// Signatures that were verified, outside handshakes.
    pub signatures: u64,
    /// Connections that were dialled or accepted.
    pub handshakes: u64,
}

impl Work {
    /// The time that a whole core takes for it.
    pub fn time(self) -> Duration {
        MESSAGE.mul_f64(self.messages as f64)
            + SIGNATURE.mul_f64(self.signatures as f64)
            + HANDSHAKE.mul_f64(self.handshakes as f64)
    }

    fn add(&mut self, other: Work) {
        self.messages += other.messages;
        self.signatures += other.signatures;
        self.handshakes += other.handshakes;
    }
}

impl Sim {
    /// Gives the process of a host one part in `parts` of a core. With 0, the default, its work takes
    /// no time.
    pub fn share_core(&mut self, host: HostId, parts: u32) {
        self.hosts[host].core_parts = parts;
    }

    /// The work of these hosts since this was last called for them.
    pub fn take_work(&mut self, hosts: impl IntoIterator<Item = HostId>) -> Work {
        let mut sum = Work::default();
        hosts.into_iter().for_each(|host| sum.add(std::mem::take(&mut self.hosts[host].work)));
        sum
    }

    /// Counts work of a host, and keeps its process busy for that long.
    pub(super) fn charge(&mut self, host: HostId, work: Work) {
        let host = &mut self.hosts[host];
        host.work.add(work);
        if host.core_parts > 0 {
            host.busy_until = host.busy_until.max(self.now) + work.time() * host.core_parts;
        }
    }

    /// Whether a host turns a new client away, because it is too far behind with its work.
    pub(super) fn is_too_busy(&self, host: HostId) -> bool {
        let host = &self.hosts[host];
        let replies = Work { messages: 2 * host.inbox.len() as u64, ..Work::default() };
        let backlog = host.busy_until.since(self.now) + replies.time() * host.core_parts;
        host.core_parts > 0 && backlog > LONGEST_BACKLOG
    }

    /// A message has arrived at a slow host.
    pub(super) fn put_in_inbox(&mut self, message: Delivery) {
        let host = message.to;
        if self.hosts[host].inbox.is_empty() {
            self.queue.push(self.now, Scheduled::Read { host });
        }
        self.hosts[host].inbox.push_back(message);
    }

    /// Takes the next message from the inbox of a host, and schedules the one after it.
    pub(super) fn read_inbox(&mut self, host: HostId) -> Option<Delivery> {
        let message = self.hosts[host].inbox.pop_front();
        if !self.hosts[host].inbox.is_empty() {
            self.queue.push(self.now, Scheduled::Read { host });
        }
        message
    }
}
