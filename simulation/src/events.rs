//! The event queue: deliveries and wake-ups in order.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::net::SocketAddr;
use std::time::Duration;

use chitchat_protocol::{ClusterStateSnapshot, NodeId, Origin, Path, Timestamp};
use rand::RngExt;

use crate::{Captured, HostId, Observer, Sim, Work};

/// A message on its way.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Delivery {
    pub(super) to: HostId,
    from: SocketAddr,
    peer: Option<NodeId>,
    pub(super) bytes: Vec<u8>,
}

/// A scheduled event.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Scheduled {
    Deliver(Delivery),
    Refusal { to: HostId, node_id: NodeId, addr: SocketAddr },
    Pump { from: HostId, to: HostId },
    Wake { host: HostId },
    Read { host: HostId },
}

/// Scheduled events, by time and order of insertion.
#[derive(Debug, Default)]
pub(super) struct Queue {
    sequence: u64,
    heap: BinaryHeap<Reverse<(Timestamp, u64, Scheduled)>>,
}

impl Queue {
    pub(super) fn push(&mut self, at: Timestamp, due: Scheduled) {
        self.sequence += 1;
        self.heap.push(Reverse((at, self.sequence, due)));
    }

    fn pop_until(&mut self, end: Timestamp) -> Option<(Timestamp, Scheduled)> {
        let Reverse((at, ..)) = self.heap.peek()?;
        if *at > end {
            return None;
        }
        self.heap.pop().map(|Reverse((at, _, due))| (at, due))
    }
}

impl Sim {
    /// Delivers bytes to a host with this sender address.
    pub fn inject(&mut self, host: HostId, from: SocketAddr, bytes: &[u8]) {
        self.deliver(host, from, None, bytes);
    }

    /// Like [`Sim::inject`], from an authenticated peer.
    pub fn inject_from(&mut self, host: HostId, from: SocketAddr, peer: NodeId, bytes: &[u8]) {
        self.deliver(host, from, Some(peer), bytes);
    }

    fn deliver(&mut self, host: HostId, from: SocketAddr, peer: Option<NodeId>, bytes: &[u8]) {
        let clock = self.hosts[host].clock(self.now);
        let Some(node) = self.hosts[host].node.as_mut() else {
            return;
        };
        let mut origin = Origin::new(Path { remote: from, handle: 0 }, peer);
        origin.info.is_multiplexed = self.links.is_multiplexed;
        let checks = || self.ca.as_ref().map_or(0, |ca| ca.checks());
        let before = checks();
        node.handle_message(&origin, bytes, clock);
        self.charge(host, Work { messages: 1, signatures: checks() - before, handshakes: 0 });
        self.after(host);
    }

    /// Checks the latest snapshot of a host. `before` is the previous one since the node's start.
    pub(super) fn check_snapshot(&mut self, host: HostId, before: Option<&ClusterStateSnapshot>) {
        let observer = Observer { host, run: self.hosts[host].runs };
        let (now, lag) = (self.now, self.hosts[host].lag);
        let node = self.hosts[host].running();
        let after = node.snapshot();
        let mut verdict = Ok(());
        if let Some(checker) = &mut self.checker {
            verdict = checker.check_snapshot(now, lag, observer, before, after);
        }
        if let Some(liveness) = &self.liveness {
            let timeout = |node_id: &str| Some(node.node_health(node_id, now)?.tolerated_silence);
            verdict = verdict.and_then(|()| liveness.check_snapshot(now, before, after, timeout));
        }
        if let Err(complaint) = verdict {
            let (seed, counters, trace) = (self.seed(), node.counters(), self.trace());
            panic!("seed {seed}: at {now}: host {host}: {complaint}\n{counters:?}{trace}");
        }
    }

    /// Processes the outputs of a node, and schedules its next wake-up.
    pub(super) fn after(&mut self, host: HostId) {
        let outputs = self.hosts[host].drain(self.now);
        if let Some(before) = outputs.published_before {
            self.check_snapshot(host, Some(&before));
        }
        let is_verified = self.verified || self.ca.is_some();
        let peer = is_verified.then(|| self.hosts[host].config.node_id.clone());
        let link = self.hosts[host].link;
        self.charge(host, Work { messages: outputs.messages.len() as u64, ..Work::default() });
        for message in outputs.messages {
            self.traffic.messages += 1;
            self.traffic.bytes += message.bytes.len() as u64;
            self.traffic.longest = self.traffic.longest.max(message.bytes.len());
            assert!(
                message.bytes.len() <= link.max_message_len,
                "seed {}: a message of {} bytes exceeds the link",
                self.seed(),
                message.bytes.len()
            );
            let Some((from, addr)) = self.route(host, &message) else {
                self.hosts[host].wasted += 1;
                continue;
            };
            if let Some(tap) = &mut self.tap {
                tap.push(Captured { at: self.now, from, to: addr, bytes: message.bytes.clone() });
            }
            let to = self.by_addr.get(&addr).copied();
            let to = to.or_else(|| self.backend(host, addr, &message.target));
            let runs = to.is_some_and(|to| self.hosts[to].node.is_some());
            self.hosts[host].wasted += u64::from(!runs);
            let Some(to) = to else { continue };
            if self.is_refused(host, to) {
                if let Some(node_id) = message.target.node_id {
                    self.refuse(host, to, node_id, addr);
                }
                continue;
            }
            let message = Delivery { to, from, peer: peer.clone(), bytes: message.bytes };
            if self.links.is_reliable {
                self.send_on_stream(host, message);
                continue;
            }
            for delay in self.links.pass((host, to), message.bytes.len(), self.now, &mut self.rng) {
                self.queue.push(self.now + delay, Scheduled::Deliver(message.clone()));
            }
        }
        if let Some(node) = &self.hosts[host].node {
            let due = (node.poll_timeout() + self.hosts[host].lag).max(self.now);
            if due < self.hosts[host].wake_at {
                self.hosts[host].wake_at = due;
                self.queue.push(due, Scheduled::Wake { host });
            }
        }
    }

    /// Handles the next event before `end`.
    pub(super) fn step(&mut self, end: Timestamp) -> bool {
        let Some((at, due)) = self.queue.pop_until(end) else {
            return false;
        };
        self.now = self.now.max(at);
        let now = self.now;
        let (id, is_message) = match &due {
            Scheduled::Deliver(message) => (message.to, true),
            Scheduled::Refusal { to, .. } | Scheduled::Read { host: to } => (*to, true),
            Scheduled::Pump { from, to } => {
                self.pump(*from, *to);
                return true;
            }
            Scheduled::Wake { host } => (*host, false),
        };
        let host = &mut self.hosts[id];
        if !is_message && host.wake_at != at {
            // An earlier wake-up has replaced this one, and scheduled the next.
            return true;
        }
        let is_read = matches!(due, Scheduled::Read { .. });
        if is_message && !is_read && host.suspended_until > now {
            return true;
        }
        let due = match due {
            Scheduled::Deliver(message) if host.core_parts > 0 || !host.inbox.is_empty() => {
                self.put_in_inbox(message);
                return true;
            }
            due => due,
        };
        let free = host.stopped_until.max(host.suspended_until).max(host.busy_until);
        if free > now {
            // A stopped process handles all events in order when it resumes.
            if !is_message {
                host.wake_at = free;
            }
            self.queue.push(free, due);
            return true;
        }
        if let Some(longest) = host.starved {
            host.busy_until = now + self.rng.random_range(Duration::ZERO..longest);
        }
        let due = if is_read { self.read_inbox(id).map_or(due, Scheduled::Deliver) } else { due };
        if let Scheduled::Deliver(Delivery { to, from, peer, bytes }) = due {
            self.deliver(to, from, peer, &bytes);
            return true;
        }
        let host = &mut self.hosts[id];
        if !is_message {
            host.wake_at = Timestamp::MAX;
        }
        let clock = host.clock(now);
        if let Some(node) = host.node.as_mut() {
            if let Scheduled::Refusal { node_id, addr, .. } = due {
                node.handle_refusal(&node_id, addr, clock);
            } else if node.poll_timeout() <= clock {
                host.wake_ups += 1;
                node.handle_timeout(clock);
            }
            self.after(id);
        }
        true
    }
}
