//! A TCP relay that simulates a link's bandwidth, delay and buffer, and interferes with connections
//! like middleboxes do.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::{Notify, mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use super::LinkProfile;

/// Bytes to read at once: less than the link transmits in a millisecond.
const CHUNK: usize = 4 << 10;

/// The faults of the relay.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Condition {
    Working,
    /// Connections stay open, but nothing is transmitted.
    Stalled,
    /// Resets all connections, including new ones.
    Resetting,
}

/// Relays connections between its clients and a target over a simulated link. Stops on drop.
#[derive(Debug)]
pub struct TcpRelay {
    addr: SocketAddr,
    target: watch::Sender<SocketAddr>,
    condition: watch::Sender<Condition>,
    /// Tells all connections to close the direction towards the target.
    half_close: Arc<Notify>,
    accepted: Arc<AtomicU64>,
    _tasks: JoinSet<()>,
}

impl TcpRelay {
    /// Creates a relay to `target`, on a free port of the same loopback address. Does not simulate
    /// loss, which TCP hides.
    ///
    /// # Errors
    ///
    /// Errors of the operating system.
    pub async fn new(target: SocketAddr, profile: LinkProfile) -> io::Result<Self> {
        let socket = if target.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
        // Data that waits for the link is buffered in the kernel, which doubles this value.
        socket.set_recv_buffer_size(u32::try_from(profile.buffer / 2).unwrap_or(u32::MAX))?;
        socket.bind(SocketAddr::new(target.ip(), 0))?;
        let listener = socket.listen(64)?;
        let addr = listener.local_addr()?;
        let target = watch::Sender::new(target);
        let condition = watch::Sender::new(Condition::Working);
        let half_close = Arc::new(Notify::new());
        let accepted = Arc::new(AtomicU64::new(0));
        let relay = Relay {
            profile,
            target: target.subscribe(),
            condition: condition.subscribe(),
            half_close: Arc::clone(&half_close),
            accepted: Arc::clone(&accepted),
        };
        let mut tasks = JoinSet::new();
        tasks.spawn(relay.run(listener));
        Ok(Self { addr, target, condition, half_close, accepted, _tasks: tasks })
    }

    /// The relay's address for clients.
    #[must_use]
    pub fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// The number of connections so far.
    #[must_use]
    pub fn accepted(&self) -> u64 {
        self.accepted.load(Ordering::Relaxed)
    }

    /// The number of its running tasks, each of which shares the counter of connections.
    #[must_use]
    pub fn tasks(&self) -> usize {
        Arc::strong_count(&self.accepted) - 1
    }

    /// Stops transmission on open connections, or resumes it.
    pub fn set_stalled(&self, stalled: bool) {
        self.condition.send_replace(if stalled { Condition::Stalled } else { Condition::Working });
    }

    /// Starts or stops resetting all connections.
    pub fn set_resetting(&self, resetting: bool) {
        self.condition.send_replace(if resetting {
            Condition::Resetting
        } else {
            Condition::Working
        });
    }

    /// Closes the direction towards the target on all connections.
    pub fn half_close(&self) {
        self.half_close.notify_waiters();
    }

    /// Changes the target of new connections.
    pub fn set_target(&self, target: SocketAddr) {
        self.target.send_replace(target);
    }
}

#[derive(Clone)]
struct Relay {
    profile: LinkProfile,
    target: watch::Receiver<SocketAddr>,
    condition: watch::Receiver<Condition>,
    half_close: Arc<Notify>,
    accepted: Arc<AtomicU64>,
}

impl Relay {
    async fn run(self, listener: TcpListener) {
        let mut tasks = JoinSet::new();
        loop {
            let Ok((client, _)) = listener.accept().await else { continue };
            self.accepted.fetch_add(1, Ordering::Relaxed);
            while tasks.try_join_next().is_some() {}
            let mut relay = self.clone();
            tasks.spawn(async move { relay.connection(client).await });
        }
    }

    async fn connection(&mut self, client: TcpStream) {
        let (profile, target) = (self.profile, *self.target.borrow());
        let Ok(upstream) = TcpStream::connect(target).await else { return };
        for stream in [&client, &upstream] {
            let _ = stream.set_nodelay(true);
        }
        let (client_in, client_out) = client.into_split();
        let (upstream_in, upstream_out) = upstream.into_split();
        let there = lane(client_in, upstream_out, profile, self.condition.clone());
        let back = lane(upstream_in, client_out, profile, self.condition.clone());
        let half_closed = self.half_close.notified();
        let there = async {
            tokio::select! {
                ended = there => ended,
                // Dropping the lane closes only its direction.
                () = half_closed => Ok(()),
            }
        };
        let mut condition = self.condition.clone();
        tokio::select! {
            // A closed direction leaves the other one open. An error closes both.
            _ = async { tokio::try_join!(there, back) } => {}
            _ = condition.wait_for(|condition| *condition == Condition::Resetting) => {}
        }
        // The kernel sends a reset if a socket is closed with unread data. So does this.
    }
}

/// One direction of a connection.
async fn lane(
    reading: OwnedReadHalf,
    mut writing: OwnedWriteHalf,
    profile: LinkProfile,
    condition: watch::Receiver<Condition>,
) -> io::Result<()> {
    let (departures, mut under_way) = mpsc::unbounded_channel();
    let enter = enter(reading, profile, condition.clone(), departures);
    let leave = async {
        let mut condition = condition;
        while let Some((at, bytes)) = under_way.recv().await {
            let bytes: Vec<u8> = bytes;
            sleep_until(at).await;
            until_working(&mut condition).await;
            writing.write_all(&bytes).await?;
        }
        writing.shutdown().await
    };
    tokio::try_join!(enter, leave).map(|_| ())
}

async fn until_working(condition: &mut watch::Receiver<Condition>) {
    // Ends with the relay.
    let _ = condition.wait_for(|condition| *condition == Condition::Working).await;
}

/// Reads no faster than the link transmits.
async fn enter(
    mut reading: OwnedReadHalf,
    profile: LinkProfile,
    mut condition: watch::Receiver<Condition>,
    departures: mpsc::UnboundedSender<(Instant, Vec<u8>)>,
) -> io::Result<()> {
    let mut free_at = Instant::now();
    let mut buffer = vec![0; CHUNK];
    loop {
        until_working(&mut condition).await;
        sleep_until(free_at).await;
        let len = reading.read(&mut buffer).await?;
        if len == 0 {
            return Ok(());
        }
        free_at = free_at.max(Instant::now() - Duration::from_millis(2));
        free_at += profile.transmission(len);
        // Fails only after the connection has ended.
        let _ = departures.send((free_at + profile.delay, buffer[..len].to_vec()));
    }
}
