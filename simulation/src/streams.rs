//! Reliable delivery, as over QUIC and TCP.
//!
//! Messages wait in a bounded send queue, short ones before long ones. They leave packet by packet
//! while the link's queue has room. A lost packet is sent again after a round trip, and holds up
//! those behind it. There is no congestion control: a stream fills the queue of its link.

use std::collections::VecDeque;
use std::time::Duration;

use chitchat_protocol::Timestamp;
use rand::RngExt;

use crate::bottleneck::PACKET;
use crate::events::{Delivery, Scheduled};
use crate::{HostId, Sim, Work};

/// Bytes that each lane of a send queue holds.
const LANE_BYTES: usize = 3 << 20;

/// QUIC sends a message of up to this many bytes ahead of its streams.
const MAX_DATAGRAM: usize = 1_150;

/// Longer messages are overtaken by shorter ones.
const BULK_FROM: usize = 16 << 10;

/// A handshake or a retransmission takes at most this long. Transports give up on slower ones.
const LONGEST_WAIT: Duration = Duration::from_secs(2);

/// Transports close a connection whose peer is silent for longer.
const LONGEST_ROUND_TRIP: Duration = Duration::from_secs(3);

/// One direction of a connection.
#[derive(Debug)]
pub(crate) struct Stream {
    /// Datagrams, short and long messages, each with the number of its bytes that have not left.
    lanes: [VecDeque<(Delivery, usize)>; 3],
    /// When the last packet arrives.
    arrives_at: Timestamp,
}

impl Sim {
    /// Queues a message, after a handshake if there is no connection.
    pub(super) fn send_on_stream(&mut self, from: HostId, message: Delivery) {
        let (to, now, len) = (message.to, self.now, message.bytes.len());
        let is_new = !self.links.connections.exists(from, to, now);
        if is_new && self.is_too_busy(to) {
            return;
        }
        if !self.can_stream(from, to) || !self.links.connections.connect(from, to, now) {
            return;
        }
        for host in [from, to] {
            self.charge(host, Work { handshakes: is_new.into(), ..Work::default() });
        }
        let empty = Stream { lanes: Default::default(), arrives_at: now };
        let stream = self.streams.entry((from, to)).or_insert(empty);
        if stream.lanes.iter().all(VecDeque::is_empty) {
            let one_way = self.links.delay_between(from, to, &mut self.rng);
            let handshake = if is_new { (one_way * 4).min(LONGEST_WAIT) } else { Duration::ZERO };
            self.queue.push(now + handshake, Scheduled::Pump { from, to });
        }
        let lane = match len {
            ..=MAX_DATAGRAM if self.links.is_multiplexed => &mut stream.lanes[0],
            ..=BULK_FROM => &mut stream.lanes[1],
            _ => &mut stream.lanes[2],
        };
        if lane.iter().map(|(_, unsent)| unsent).sum::<usize>() < LANE_BYTES {
            lane.push_back((message, len));
        } else {
            self.traffic.overflowed += 1;
        }
    }

    /// The bytes in all send queues of a host.
    pub fn queued_by(&self, host: HostId) -> usize {
        let streams = self.streams.iter().filter(|((from, _), _)| *from == host);
        streams.flat_map(|(_, stream)| stream.lanes.iter().flatten()).map(|(_, len)| len).sum()
    }

    /// A connection needs both of its ends, both directions, and a round trip that transports wait for.
    fn can_stream(&self, from: HostId, to: HostId) -> bool {
        self.links.delay.end * 2 <= LONGEST_ROUND_TRIP
            && [(from, to), (to, from)]
                .iter()
                .all(|&(from, to)| self.hosts[from].node.is_some() && self.would_pass(from, to))
    }

    /// Sends the packets of a stream for which the link has room.
    pub(super) fn pump(&mut self, from: HostId, to: HostId) {
        if !self.can_stream(from, to) {
            self.streams.remove(&(from, to));
        }
        let Sim { streams, links, queue, rng, now, .. } = self;
        let Some(stream) = streams.get_mut(&(from, to)) else { return };
        for lane in &mut stream.lanes {
            while let Some((_, unsent)) = lane.front_mut() {
                let full_for = links.full_for(from, to, *now);
                if !full_for.is_zero() {
                    // Chance decides between streams that wait for the same link.
                    let jitter = Duration::from_micros(rng.random_range(0..100));
                    queue.push(*now + full_for + jitter, Scheduled::Pump { from, to });
                    return;
                }
                let len = PACKET.min(*unsent);
                let one_way = links.delay_between(from, to, rng);
                let mut delay = links.enqueue(from, to, len, *now) + one_way;
                if rng.random_bool(links.loss) {
                    delay = links.enqueue(from, to, len, *now)
                        + one_way
                        + (one_way * 2).min(LONGEST_WAIT);
                }
                stream.arrives_at = stream.arrives_at.max(*now + delay);
                *unsent -= len;
                if *unsent == 0
                    && let Some((message, _)) = lane.pop_front()
                {
                    queue.push(stream.arrives_at, Scheduled::Deliver(message));
                    if !links.jitter.is_zero() {
                        stream.arrives_at = *now;
                    }
                }
            }
        }
    }
}
