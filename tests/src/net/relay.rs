//! A UDP relay that simulates a link's bandwidth, delay, buffer, reordering and loss.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, HashMap};
use std::net::SocketAddr;
use std::sync::Arc;

use chitchat_conditions::{Lane, LinkProfile};
use tokio::net::UdpSocket;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

/// Larger than any datagram.
const BUFFER: usize = 65_536;

/// Relays datagrams between its clients and a target over a simulated link. Stops on drop.
#[derive(Debug)]
pub struct UdpRelay {
    addr: SocketAddr,
    target: watch::Sender<SocketAddr>,
    profile: watch::Sender<LinkProfile>,
    _tasks: JoinSet<()>,
}

/// One direction of the link, for one client.
struct Direction {
    profile: watch::Receiver<LinkProfile>,
    lane: Lane,
    departures: mpsc::UnboundedSender<(Instant, Vec<u8>)>,
}

impl Direction {
    fn new(
        profile: watch::Receiver<LinkProfile>,
        seed: u64,
    ) -> (Direction, mpsc::UnboundedReceiver<(Instant, Vec<u8>)>) {
        let (departures, waiting) = mpsc::unbounded_channel();
        (Direction { profile, lane: Lane::new(seed), departures }, waiting)
    }

    fn pass(&mut self, datagram: &[u8]) {
        if let Some(due) = self.lane.pass(&self.profile.borrow(), datagram.len()) {
            // Fails only after the relay has stopped.
            let _ = self.departures.send((due, datagram.to_vec()));
        }
    }
}

/// Sends datagrams when they are due.
async fn deliver(
    mut waiting: mpsc::UnboundedReceiver<(Instant, Vec<u8>)>,
    socket: Arc<UdpSocket>,
    to: impl Fn() -> SocketAddr,
) {
    let mut due = BinaryHeap::<Reverse<(Instant, u64, Vec<u8>)>>::new();
    // The number keeps the order of datagrams that are due at the same time.
    for number in 0_u64.. {
        let next = due.peek().map(|Reverse((at, _, _))| *at);
        tokio::select! {
            biased;
            () = sleep_until(next.unwrap_or_else(Instant::now)), if next.is_some() => {
                let Some(Reverse((_, _, datagram))) = due.pop() else { continue };
                // Errors count as loss.
                let _ = socket.send_to(&datagram, to()).await;
            }
            Some((at, datagram)) = waiting.recv() => due.push(Reverse((at, number, datagram))),
            else => return,
        }
    }
}

impl UdpRelay {
    /// Creates a relay to `target`, on a free port of the same loopback address.
    pub async fn new(target: SocketAddr, profile: LinkProfile, seed: u64) -> std::io::Result<Self> {
        let socket = Arc::new(UdpSocket::bind(SocketAddr::new(target.ip(), 0)).await?);
        let addr = socket.local_addr()?;
        let target = watch::Sender::new(target);
        let profile = watch::Sender::new(profile);
        let mut tasks = JoinSet::new();
        tasks.spawn(run(socket, profile.subscribe(), target.subscribe(), seed));
        Ok(Self { addr, target, profile, _tasks: tasks })
    }

    /// The relay's address for clients.
    #[must_use]
    pub fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// Changes the target.
    pub fn set_target(&self, target: SocketAddr) {
        self.target.send_replace(target);
    }

    /// Changes the link for all datagrams that enter it from now on.
    pub fn set_profile(&self, profile: LinkProfile) {
        self.profile.send_replace(profile);
    }
}

async fn run(
    socket: Arc<UdpSocket>,
    profile: watch::Receiver<LinkProfile>,
    target: watch::Receiver<SocketAddr>,
    seed: u64,
) {
    let mut clients: HashMap<SocketAddr, Direction> = HashMap::new();
    let mut tasks = JoinSet::new();
    let mut buffer = vec![0; BUFFER];
    loop {
        let Ok((len, client)) = socket.recv_from(&mut buffer).await else { continue };
        if !clients.contains_key(&client) {
            let ip = target.borrow().ip();
            let bound = UdpSocket::bind(SocketAddr::new(ip, 0)).await;
            let Ok(upstream) = bound.map(Arc::new) else { continue };
            let number = clients.len() as u64 * 2;
            let (there, waiting) = Direction::new(profile.clone(), seed.wrapping_add(number));
            let target = target.clone();
            tasks.spawn(deliver(waiting, Arc::clone(&upstream), move || *target.borrow()));
            let (mut back, waiting) =
                Direction::new(profile.clone(), seed.wrapping_add(number + 1));
            tasks.spawn(deliver(waiting, Arc::clone(&socket), move || client));
            tasks.spawn(async move {
                let mut buffer = vec![0; BUFFER];
                loop {
                    if let Ok((len, _)) = upstream.recv_from(&mut buffer).await {
                        back.pass(&buffer[..len]);
                    }
                }
            });
            clients.insert(client, there);
        }
        if let Some(there) = clients.get_mut(&client) {
            there.pass(&buffer[..len]);
        }
    }
}
