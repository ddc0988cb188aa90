//! A published port in front of a node, with a firewall for each protocol.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpSocket, TcpStream, UdpSocket};
use tokio::task::JoinSet;

const ANY_PORT: &str = "127.0.0.1:0";

/// What happens to datagrams.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Udp {
    Pass,
    Drop,
    /// Only those from the node are dropped.
    DropReplies,
    /// Only those to the node are dropped.
    DropRequests,
    /// This many more bytes pass, and then none.
    DropAfter(usize),
    /// They go to another server, as with a middlebox that terminates QUIC.
    DivertTo(SocketAddr),
}

struct State {
    target: Mutex<SocketAddr>,
    udp: Mutex<Udp>,
    datagrams: AtomicUsize,
}

impl State {
    fn passes(&self, len: usize, is_reply: bool) -> bool {
        let mut udp = self.udp.lock().unwrap();
        if let Udp::DropAfter(left) = *udp {
            *udp = left.checked_sub(len).map_or(Udp::Drop, Udp::DropAfter);
        }
        match *udp {
            Udp::Drop => false,
            Udp::DropReplies => !is_reply,
            Udp::DropRequests => is_reply,
            _ => true,
        }
    }

    fn udp_target(&self) -> SocketAddr {
        match *self.udp.lock().unwrap() {
            Udp::DivertTo(addr) => addr,
            _ => *self.target.lock().unwrap(),
        }
    }
}

pub(super) struct Gateway {
    pub(super) addr: SocketAddr,
    state: Arc<State>,
    udp: Arc<UdpSocket>,
    _udp_task: JoinSet<()>,
    tcp_task: JoinSet<()>,
}

impl Gateway {
    pub(super) async fn new(target: SocketAddr, rule: Udp) -> Self {
        crate::provide_descriptors();
        let (udp, listener) = loop {
            let udp = UdpSocket::bind(ANY_PORT).await.unwrap();
            if let Ok(listener) = TcpListener::bind(udp.local_addr().unwrap()).await {
                break (Arc::new(udp), listener);
            }
        };
        let state =
            Arc::new(State { target: target.into(), udp: rule.into(), datagrams: 0.into() });
        let mut udp_task = JoinSet::new();
        udp_task.spawn(relay_datagrams(Arc::clone(&udp), Arc::clone(&state)));
        let mut tcp_task = JoinSet::new();
        tcp_task.spawn(relay_streams(listener, Arc::clone(&state)));
        Self { addr: udp.local_addr().unwrap(), state, udp, _udp_task: udp_task, tcp_task }
    }

    pub(super) fn set_target(&self, target: SocketAddr) {
        *self.state.target.lock().unwrap() = target;
    }

    pub(super) fn set_udp(&self, rule: Udp) {
        *self.state.udp.lock().unwrap() = rule;
    }

    /// The number of datagrams that clients have sent.
    pub(super) fn datagrams(&self) -> usize {
        self.state.datagrams.load(Ordering::Relaxed)
    }

    pub(super) async fn send_to(&self, datagram: &[u8], client: SocketAddr) {
        self.udp.send_to(datagram, client).await.unwrap();
    }

    /// A connected socket keeps its port, but that port is closed to all other senders.
    pub(super) async fn close_udp(&self) {
        self.udp.connect(self.addr).await.unwrap();
    }

    /// Ends all connections, and refuses new ones.
    pub(super) async fn close_tcp(&mut self) {
        self.tcp_task.shutdown().await;
        // Keeps other tests off the port, where the system allows that so soon.
        let socket = TcpSocket::new_v4().unwrap();
        let _ = socket.bind(self.addr);
        self.tcp_task.spawn(async move {
            let _socket = socket;
            std::future::pending().await
        });
    }
}

async fn relay_streams(listener: TcpListener, state: Arc<State>) {
    let mut tasks = JoinSet::new();
    loop {
        let Ok((mut client, _)) = listener.accept().await else { continue };
        let target = *state.target.lock().unwrap();
        tasks.spawn(async move {
            let mut server = TcpStream::connect(target).await?;
            client.set_nodelay(true)?;
            server.set_nodelay(true)?;
            copy_bidirectional(&mut client, &mut server).await
        });
    }
}

async fn relay_datagrams(socket: Arc<UdpSocket>, state: Arc<State>) {
    let mut upstreams: HashMap<SocketAddr, Arc<UdpSocket>> = HashMap::new();
    let mut tasks = JoinSet::new();
    let mut buffer = vec![0; 2_048];
    loop {
        let Ok((len, client)) = socket.recv_from(&mut buffer).await else { continue };
        state.datagrams.fetch_add(1, Ordering::Relaxed);
        let upstream = upstreams.entry(client).or_insert_with(|| {
            let upstream = std::net::UdpSocket::bind(ANY_PORT).unwrap();
            upstream.set_nonblocking(true).unwrap();
            let upstream = Arc::new(UdpSocket::from_std(upstream).unwrap());
            tasks.spawn(relay_replies(upstream.clone(), socket.clone(), client, state.clone()));
            upstream
        });
        if state.passes(len, false) {
            // Errors count as loss.
            let _ = upstream.send_to(&buffer[..len], state.udp_target()).await;
        }
    }
}

async fn relay_replies(
    upstream: Arc<UdpSocket>,
    socket: Arc<UdpSocket>,
    client: SocketAddr,
    state: Arc<State>,
) {
    let mut buffer = vec![0; 2_048];
    loop {
        if let Ok((len, _)) = upstream.recv_from(&mut buffer).await
            && state.passes(len, true)
        {
            let _ = socket.send_to(&buffer[..len], client).await;
        }
    }
}
