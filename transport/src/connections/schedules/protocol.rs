//! The scripted protocol. Its preferred carrier behaves like QUIC, and its fallback like TCP.

use std::future::pending;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};

use bytes::Bytes;
use tokio::sync::Notify;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::time::{Instant, sleep};

use super::SECOND;
use super::checks::Defect;
use super::network::{Endpoint, NODE_IDS, Network, Path};
use super::port::Port;
use super::socket::{Frame, Socket};
use crate::connections::{
    ByCarrier, Carrier, CloseCode, ConnectError, End, Established, FallbackEvent, Hub, Link, Links,
    Protocol, RemoteNode, Verdict, Wire, WireInfo,
};

#[derive(Debug)]
pub(super) struct Scripted<const HAS_FALLBACK: bool> {
    pub(super) node: usize,
    pub(super) network: Arc<Network>,
    pub(super) running_dials: Arc<AtomicUsize>,
}

impl<const F: bool> Scripted<F> {
    fn path(&self, addr: SocketAddr, carrier: Carrier) -> Path {
        Path { from: self.node, to: Endpoint::at(addr), carrier, has_temporary_port: false }
    }
}

#[derive(Debug)]
pub(super) struct ScriptedWire {
    path: Path,
    network: Arc<Network>,
    is_acknowledged: AtomicBool,
    ping: Notify,
    close: Notify,
}

impl Wire for ScriptedWire {
    fn remote(&self) -> SocketAddr {
        self.path.to.addr()
    }

    fn info(&self) -> WireInfo {
        let carrier = self.path.carrier;
        WireInfo {
            carrier,
            is_acknowledged: carrier == Carrier::Fallback || self.is_acknowledged.load(Relaxed),
            round_trip: self.network.latency(self.path) * 2,
            ..WireInfo::default()
        }
    }

    fn close(&self, code: CloseCode, _: &str) {
        self.network.record(format!("{}: closes, {code:?}", self.path));
        if self.network.defect != Some(Defect::NeverCloses) {
            self.close.notify_one();
        }
    }
}

type Dialled<const F: bool> = Result<Established<Scripted<F>>, ConnectError>;

impl<const F: bool> Protocol for Scripted<F> {
    const NAME: &'static str = "scripted";
    const CARRIER_NAMES: Option<ByCarrier<&'static str>> =
        if F { Some(ByCarrier { preferred: Self::NAME, fallback: Self::NAME }) } else { None };
    type Wire = ScriptedWire;
    type Stream = Socket;

    async fn dial(hub: Arc<Hub<Self>>, addr: SocketAddr, _: Option<Arc<str>>) -> Dialled<F> {
        match hub.protocol.network.defect {
            Some(Defect::NeverDialsPreferred) => pending().await,
            Some(Defect::LeaksTasks) => hub.spawn(pending()),
            _ => {}
        }
        dial(&hub, hub.protocol.path(addr, Carrier::Preferred)).await
    }

    async fn dial_afresh(hub: Arc<Hub<Self>>, addr: SocketAddr) -> Dialled<F> {
        let path = hub.protocol.path(addr, Carrier::Preferred);
        dial(&hub, Path { has_temporary_port: true, ..path }).await
    }

    async fn dial_fallback(
        hub: Arc<Hub<Self>>,
        addr: SocketAddr,
        _: Option<Arc<str>>,
    ) -> Dialled<F> {
        dial(&hub, hub.protocol.path(addr, Carrier::Fallback)).await
    }

    fn log_fallback(&self, event: FallbackEvent<'_>) {
        self.network.record(format!("n{}: logs {event:?}", self.node));
    }

    async fn carry(
        hub: Arc<Hub<Self>>,
        link: Arc<Link<ScriptedWire>>,
        mut socket: Socket,
    ) -> (End, Vec<Bytes>) {
        let ScriptedWire { path, network, .. } = &link.wire;
        let origin = if link.dialled.is_some() { "dialled" } else { "accepted" };
        network.record(format!("{path}: {origin} connection opens"));

        let end = loop {
            tokio::select! {
                biased;
                () = link.wire.close.notified() => break End::Orderly,
                frame = socket.recv() => if let Some(end) = receive(&hub, &link, &socket, frame) {
                    break end;
                },
                message = link.queue.next() => send(&link, &socket, message),
                () = link.wire.ping.notified() => socket.send(Frame::Ping),
            }
        };

        network.record(format!("{path}: {origin} connection ends, {end:?}"));
        (end, link.queue.close())
    }

    fn look_after(_: &Hub<Self>, links: &Links<ScriptedWire>, now: Instant) {
        for (link, _) in links {
            let is_silent = link.unanswered.elapsed(now).is_some_and(|time| time >= SECOND);
            if link.wire.path.carrier == Carrier::Preferred {
                note_acknowledgement(link);
            } else if is_silent || link.is_overdue() {
                link.wire.ping.notify_one();
            }
        }
    }
}

/// Counts a dial until it finishes or is cancelled.
struct RunningDial<'a, const F: bool>(&'a Scripted<F>, Path);

impl<'a, const F: bool> RunningDial<'a, F> {
    fn begin(protocol: &'a Scripted<F>, path: Path) -> Self {
        protocol.network.record(format!("{path}: dial begins"));
        protocol.running_dials.fetch_add(1, Relaxed);
        Self(protocol, path)
    }
}

impl<const F: bool> Drop for RunningDial<'_, F> {
    fn drop(&mut self) {
        let Self(protocol, path) = self;
        protocol.network.record(format!("{path}: dial ends"));
        if protocol.network.defect != Some(Defect::LeaksDials) {
            protocol.running_dials.fetch_sub(1, Relaxed);
        }
    }
}

async fn dial<const F: bool>(hub: &Hub<Scripted<F>>, path: Path) -> Dialled<F> {
    let network = &hub.protocol.network;
    let addr = path.to.addr();
    let round_trip = network.latency(path) * 2;
    let _running = RunningDial::begin(&hub.protocol, path);

    sleep(round_trip).await;
    let port = retransmit_until_response(hub, path).await;
    port.respond(hub, addr, path.carrier).await?;

    let (client, server) = Socket::pair(network, path);
    let listener = network.listener(path.to.node).ok_or(ConnectError::Gone)?;
    listener.send(server).map_err(|_| ConnectError::Gone)?;
    sleep(port.handshake(round_trip)).await;

    client.send(Frame::Finished);
    Ok(established(network, client, Some(addr)))
}

async fn retransmit_until_response<const F: bool>(hub: &Hub<Scripted<F>>, path: Path) -> Port {
    let is_datagram = path.carrier == Carrier::Preferred;
    let mut pause = if is_datagram { SECOND * 3 / 10 } else { SECOND };
    loop {
        match hub.protocol.network.port_for_dial(path) {
            Port::Silent => {}
            Port::Closed if is_datagram => report_closed_port(hub, path.to),
            port => return port,
        }
        sleep(pause).await;
        pause *= 2;
    }
}

fn report_closed_port<const F: bool>(hub: &Hub<Scripted<F>>, at: Endpoint) {
    hub.refused(at.addr());
    if hub.protocol.network.defect == Some(Defect::ReportsEveryClosedPort) {
        hub.sink.refused(at.addr(), NODE_IDS[at.node].into());
    }
}

/// Accepts connections until the transport closes.
pub(super) async fn listen<const F: bool>(
    hub: Arc<Hub<Scripted<F>>>,
    mut clients: UnboundedReceiver<Socket>,
) {
    while let Some(mut socket) = clients.recv().await {
        let addr = socket.path.to.addr();
        let Verdict::Accept(place) = hub.judge(addr, true) else { continue };

        let network = Arc::clone(&hub.protocol.network);
        hub.welcome(addr, place, async move {
            match socket.recv().await {
                Frame::Finished => Ok(established(&network, socket, None)),
                _ => Err(ConnectError::Gone),
            }
        });
    }
}

fn established<const F: bool>(
    network: &Arc<Network>,
    socket: Socket,
    dialled: Option<SocketAddr>,
) -> Established<Scripted<F>> {
    let wire = ScriptedWire {
        path: socket.path,
        network: Arc::clone(network),
        is_acknowledged: AtomicBool::new(false),
        ping: Notify::new(),
        close: Notify::new(),
    };
    let node = RemoteNode::Claimed(NODE_IDS[socket.path.to.node].into());
    Established { node, dialled, wire, stream: socket }
}

fn send(link: &Link<ScriptedWire>, socket: &Socket, message: Bytes) {
    note_acknowledgement(link);
    link.wire.is_acknowledged.store(false, Relaxed);
    link.note_sent();
    link.wire.network.used_paths.lock().unwrap().push(socket.path);
    socket.send(Frame::Message(message));
}

/// As with QUIC, an acknowledgement over the preferred carrier counts only once it is looked for.
fn note_acknowledgement(link: &Link<ScriptedWire>) {
    if link.wire.is_acknowledged.load(Relaxed) {
        link.unanswered.end();
    }
}

/// Handles a frame. If that ends the connection, returns why.
fn receive<const F: bool>(
    hub: &Hub<Scripted<F>>,
    link: &Link<ScriptedWire>,
    socket: &Socket,
    frame: Frame,
) -> Option<End> {
    let is_datagram = socket.path.carrier == Carrier::Preferred;
    match frame {
        Frame::Message(message) => {
            if is_datagram {
                socket.send(Frame::Ack);
            }
            if hub.protocol.network.defect != Some(Defect::LosesMessages) {
                hub.deliver(link, message);
            }
        }
        Frame::Ping => socket.send(Frame::Ack),
        Frame::Ack if is_datagram => link.wire.is_acknowledged.store(true, Relaxed),
        Frame::Ack => {
            link.confirm();
            link.unanswered.end();
        }
        Frame::Refused => report_closed_port(hub, socket.path.to),
        Frame::Close => return Some(End::Orderly),
        Frame::Reset => return Some(End::Lost("reset")),
        Frame::Finished => unreachable!("the handshake has consumed it"),
    }
    None
}
