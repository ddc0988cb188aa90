//! One end of a scripted connection, whose frames are delayed, dropped or bounced by the ports.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::time::{Instant, sleep_until};

use super::SECOND;
use super::network::{Network, Path};
use super::port::Port;
use crate::connections::Carrier;

#[derive(Debug, PartialEq)]
pub(super) enum Frame {
    /// The dialler has completed the handshake.
    Finished,
    Message(Bytes),
    Ping,
    Ack,
    Close,
    /// The connection no longer exists at the other end.
    Reset,
    /// A datagram has met a closed port.
    Refused,
}

/// A frame and its time of arrival.
type InTransit = (Instant, Frame);

#[derive(Debug)]
pub(super) struct Socket {
    /// The way to the other end.
    pub(super) path: Path,
    /// The way that was dialled.
    dialled: Path,
    network: Arc<Network>,
    to_peer: UnboundedSender<InTransit>,
    to_self: UnboundedSender<InTransit>,
    incoming: UnboundedReceiver<InTransit>,
    next: Option<InTransit>,
}

impl Socket {
    /// Returns the dialler's end and the listener's end.
    pub(super) fn pair(network: &Arc<Network>, dialled: Path) -> (Self, Self) {
        let (to_client, at_client) = unbounded_channel();
        let (to_server, at_server) = unbounded_channel();
        let end = |path, to_peer, to_self, incoming| {
            let network = Arc::clone(network);
            Self { path, dialled, network, to_peer, to_self, incoming, next: None }
        };

        let client = end(dialled, to_server.clone(), to_client.clone(), at_client);
        (client, end(dialled.reversed(), to_client, to_server, at_server))
    }

    pub(super) fn send(&self, frame: Frame) {
        // A datagram passes the port of its recipient, so one direction can fail alone. A stream
        // depends on the listener's port in both directions.
        let is_datagram = self.path.carrier == Carrier::Preferred;
        match self.network.port(if is_datagram { self.path } else { self.dialled }) {
            Port::Open | Port::Slow | Port::Busy => self.deliver(frame, Duration::ZERO),
            Port::Late => self.deliver(frame, SECOND),
            Port::Stalls if frame == Frame::Finished => self.deliver(frame, Duration::ZERO),
            Port::Stalls | Port::Silent => {}
            Port::Closed if is_datagram => self.bounce(Frame::Refused),
            Port::Closed | Port::Resets | Port::Proxy(_) => self.bounce(Frame::Reset),
        }
    }

    fn deliver(&self, frame: Frame, delay: Duration) {
        let arrival = Instant::now() + self.network.latency(self.path) + delay;
        if self.to_peer.send((arrival, frame)).is_err() {
            self.bounce(Frame::Reset);
        }
    }

    fn bounce(&self, frame: Frame) {
        let arrival = Instant::now() + self.network.latency(self.path) * 2;
        self.to_self.send((arrival, frame)).unwrap();
    }

    /// Waits for the next frame. Cancel-safe.
    pub(super) async fn recv(&mut self) -> Frame {
        if self.next.is_none() {
            self.next = self.incoming.recv().await;
        }
        sleep_until(self.next.as_ref().unwrap().0).await;
        self.next.take().unwrap().1
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        let has_crashed = self.network.listener(self.path.from).is_none();
        if !has_crashed {
            self.send(Frame::Close);
        } else if self.path.carrier == Carrier::Fallback {
            self.send(Frame::Reset);
        }
    }
}
