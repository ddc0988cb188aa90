//! Detects paths that silently drop large datagrams.
//!
//! On such a path, heartbeats pass, but the same large reply is lost again and again. So a *streak*
//! of large datagrams to one address makes its path a *suspect*. A task then sends padded probes,
//! and checks which of them the peer *echoes*. It examines one path at a time, with growing pauses
//! in between.

mod probe;
mod search;

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use chitchat_transport::{Destination, ReplyPath};
use lru::LruCache;
use tokio::sync::{broadcast, watch};
use tokio::time::{Instant, sleep, timeout_at};

use crate::paths::Path;
use crate::shared::{Phase, Shared};
pub(crate) use probe::Probe;
use probe::{Kind, MIN_PROBE_LEN};

/// Every path carries datagrams of this length: 576 bytes, minus the IPv4 and UDP headers.
const SAFE_LEN: usize = 548;
/// The size of the largest probe. Ethernet fragments it, so it represents all larger datagrams.
const FRAGMENTED_LEN: usize = 1_600;
/// A path is examined after a streak of this duration: four rounds at the default gossip interval.
/// Much sooner, and every short burst would cause probes. Much later, and a node would lack keys
/// for longer before the log says why.
const SUSPECT_AFTER: Duration = Duration::from_secs(2);
/// A gap of this duration between two large datagrams starts a new streak. It spans many rounds,
/// because a lost reply is repeated only when its peer asks this node again. Without it, any two
/// large datagrams, however far apart, would make a path suspect.
const STREAK_GAP: Duration = Duration::from_secs(10);
/// Bounds the table, because replies may go to any number of forged addresses. With much less room,
/// a busy node would evict each streak before it has lasted for `SUSPECT_AFTER`.
const MAX_STREAKS: usize = 256;
/// The pause after the first examination. It doubles each time, up to [`LONGEST_PAUSE`]. It starts
/// short, so that a new node soon gets past working paths to a narrow one.
const FIRST_PAUSE: Duration = Duration::from_millis(250);
/// The maximum pause. A busy node always has suspects, so this determines the steady cost of
/// probes. It must be well below the five minutes for which a finding stays in the statistics, or a
/// persistent problem would disappear from them.
const LONGEST_PAUSE: Duration = Duration::from_mins(1);
/// How long to wait for the first echo: the longest supported round trip of 2 s, and a margin. With
/// less, a slow path would never be diagnosed. With more, a silent peer would hold up the
/// examination of others.
const FIRST_ECHO_TIMEOUT: Duration = Duration::from_millis(2_500);
/// How long to wait for each further echo. The probes leave together, so this only has to cover
/// jitter; with much less, late echoes would count as lost. Every round with a lost probe waits for
/// all of it.
const NEXT_ECHO_TIMEOUT: Duration = Duration::from_millis(300);

/// An unbroken series of large datagrams to one address.
#[derive(Debug, Clone, Copy)]
struct Streak {
    first: Instant,
    last: Instant,
    /// The size of the largest datagram, in bytes.
    longest: usize,
}

/// A path to examine.
#[derive(Clone, Copy, Debug)]
struct Suspect {
    path: Path,
    /// The size of the largest datagram to try, in bytes.
    longest: usize,
    /// Whether to ask the peer to examine its direction too, if the MTU is too small.
    tell_peer: bool,
}

/// The state that the sockets' tasks share with the examining task.
#[derive(Debug)]
pub(crate) struct MtuWatch {
    streaks: Mutex<LruCache<SocketAddr, Streak>>,
    /// The path to examine next. A newer suspect replaces one that is still waiting.
    suspect: watch::Sender<Option<Suspect>>,
    /// The nonces of echoes.
    echoes: broadcast::Sender<u64>,
}

impl MtuWatch {
    pub(crate) fn new() -> Self {
        Self {
            streaks: Mutex::new(LruCache::unbounded()),
            suspect: watch::Sender::new(None),
            // Room for the echoes of one round, which has at most 12 probes. An overflow would end
            // the round early.
            echoes: broadcast::Sender::new(16),
        }
    }

    /// Records that a message of `len` bytes is being sent. A long streak makes its path a suspect.
    pub(crate) fn note_sent(&self, path: Path, len: usize, now: Instant) {
        if len <= SAFE_LEN || path.addr.ip().is_loopback() {
            return;
        }

        let mut streaks = self.streaks();
        let streak = match streaks.pop(&path.addr) {
            Some(streak) if now - streak.last < STREAK_GAP => {
                Streak { first: streak.first, last: now, longest: streak.longest.max(len) }
            }
            _ => Streak { first: now, last: now, longest: len },
        };

        if now - streak.first >= SUSPECT_AFTER {
            let longest = streak.longest.min(FRAGMENTED_LEN);
            self.suspect.send_replace(Some(Suspect { path, longest, tell_peer: true }));
            return;
        }

        streaks.put(path.addr, streak);
        if streaks.len() > MAX_STREAKS {
            streaks.pop_lru();
        }
    }

    fn streaks(&self) -> MutexGuard<'_, LruCache<SocketAddr, Streak>> {
        self.streaks.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Handles a probe that has arrived over `path`.
pub(crate) fn receive(shared: &Shared, probe: Probe, path: Path) {
    match probe.kind {
        Kind::Request => send(shared, path, Probe { kind: Kind::Echo, ..probe }, MIN_PROBE_LEN),
        // Fails if no echo is awaited.
        Kind::Echo => drop(shared.mtu.echoes.send(probe.nonce)),
        Kind::Suspicion => {
            let suspect = Suspect { path, longest: FRAGMENTED_LEN, tell_peer: false };
            shared.mtu.suspect.send_replace(Some(suspect));
        }
    }
}

/// Examines suspect paths until the transport closes.
pub(crate) async fn run(shared: Arc<Shared>) {
    let mut phase = shared.phase.subscribe();
    tokio::select! {
        () = examine_suspects(&shared) => {}
        _ = phase.wait_for(|phase| *phase != Phase::Open) => {}
    }
}

async fn examine_suspects(shared: &Shared) {
    let mut suspects = shared.mtu.suspect.subscribe();
    let mut pause = FIRST_PAUSE;
    while suspects.changed().await.is_ok() {
        let Some(Suspect { path, longest, tell_peer }) = *suspects.borrow_and_update() else {
            continue;
        };

        let probe = |lengths| echoed(shared, path, lengths);
        if let Some(found) = search::search(path.addr, longest, probe).await {
            let should_log = shared.counters.small_mtu(found);
            if should_log {
                tracing::warn!("udp: {found}");
            }
            if tell_peer {
                // The peer is the node that misses data, so its operator will look there first.
                send(shared, path, Probe { kind: Kind::Suspicion, nonce: 0 }, MIN_PROBE_LEN);
            }
        }

        sleep(pause).await;
        pause = (pause * 2).min(LONGEST_PAUSE);
    }
}

/// Sends probes of these lengths, and returns the lengths of those that are echoed.
async fn echoed(shared: &Shared, path: Path, lengths: Vec<usize>) -> Vec<usize> {
    let Ok(random) = getrandom::u64() else { return Vec::new() };
    let mut echoes = shared.mtu.echoes.subscribe();
    let mut pending: Vec<_> = (0..).map(|index| random ^ index).zip(lengths).collect();
    for &(nonce, len) in &pending {
        send(shared, path, Probe { kind: Kind::Request, nonce }, len);
    }

    let mut echoed = Vec::new();
    let mut deadline = Instant::now() + FIRST_ECHO_TIMEOUT;
    while !pending.is_empty()
        && let Ok(Ok(echo)) = timeout_at(deadline, echoes.recv()).await
    {
        if let Some(index) = pending.iter().position(|(nonce, _)| *nonce == echo) {
            let (_, len) = pending.swap_remove(index);
            echoed.push(len);
            deadline = Instant::now() + NEXT_ECHO_TIMEOUT;
        }
    }
    echoed
}

fn send(shared: &Shared, path: Path, probe: Probe, len: usize) {
    let to = Destination::reply(ReplyPath::new(path.addr, path.socket as u64));
    // A full queue counts as a lost probe.
    let _ = shared.enqueue(path, to, probe.encode(len));
}
