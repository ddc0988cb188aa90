//! TCP connections are stalled, reset and half-closed. The transport must recover, and leave
//! nothing behind.

#![allow(clippy::print_stdout, reason = "the figures are of interest")]

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use bytes::Bytes;
use chitchat::tls::ClusterCa;
use chitchat::transport::__internal::host;
use chitchat::transport::connections::ConnectionSender;
use chitchat::transport::{
    Destination, Inbound, Inbox, OpenOptions, ReplyPath, Transport, TransportReceiver,
    TransportSender,
};
use chitchat_test_support::clock::{in_virtual_time, pace};
use chitchat_test_support::wait::{finishes, until};
use chitchat_tests::net::{LinkProfile, TcpRelay, TlsTcp, Wire};
use tokio::runtime::{Builder, Handle};
use tokio::time::{Instant, sleep, timeout};

/// Timeout for tests that hang.
const GUARD: Duration = Duration::from_mins(1);
/// A closed port.
const NOBODY: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 1);

struct End {
    sender: ConnectionSender,
    receiver: Inbox,
}

impl End {
    async fn open(ca: &ClusterCa, node_id: &str, listen: &str) -> End {
        let identity = ca.issue(node_id).unwrap().tls_config().unwrap();
        let options = OpenOptions::new("chaos", node_id, vec![listen.parse().unwrap()]);
        let (sender, receiver) = TlsTcp.transport(identity).open(options).await.unwrap();
        End { sender, receiver }
    }

    fn addr(&self) -> SocketAddr {
        self.sender.local_addrs()[0]
    }

    /// Waits briefly for a message with this content.
    async fn receives(&mut self, content: &Bytes) -> Option<ReplyPath> {
        let received = async {
            while let Some(inbound) = self.receiver.recv().await {
                if let Inbound::Message(message) = inbound
                    && message.bytes == *content
                {
                    return Some(message.from);
                }
            }
            None
        };
        timeout(Duration::from_millis(50), received).await.ok()?
    }
}

/// Two nodes and a link.
struct Link {
    relay: TcpRelay,
    a: End,
    b: End,
    to_b: Destination,
    rounds: u64,
}

impl Link {
    async fn new() -> Link {
        let ca = ClusterCa::generate("chaos").unwrap();
        // If a connection ends with a reply unsent, b dials a's port at the IP address of the relay.
        // That would bypass the relay, so the nodes listen on different loopback addresses.
        let (listen_a, listen_b) = if host::is_local([127, 0, 0, 2].into()) {
            ("127.0.0.2:0", "127.0.0.1:0")
        } else {
            ("127.0.0.1:0", "[::1]:0")
        };
        let a = End::open(&ca, "a", listen_a).await;
        let b = End::open(&ca, "b", listen_b).await;
        // A relay listens on the IP address of its first target, and a needs IPv4.
        let relay = TcpRelay::new(NOBODY, LinkProfile::default()).await.unwrap();
        relay.set_target(b.addr());
        let to_b = Destination::node("b", [relay.addr()]);
        let mut link = Link { relay, a, b, to_b, rounds: 0 };
        link.heals().await;
        link
    }

    /// Repeats a request until its reply arrives, like gossip.
    async fn heals(&mut self) {
        self.rounds += 1;
        let question = Bytes::from(format!("question {}", self.rounds));
        let answer = Bytes::from(format!("answer {}", self.rounds));
        let exchange = async {
            loop {
                let _ = self.a.sender.send(&self.to_b, question.clone());
                let Some(path) = self.b.receives(&question).await else { continue };
                let _ = self.b.sender.send(&Destination::reply(path), answer.clone());
                if self.a.receives(&answer).await.is_some() {
                    return;
                }
            }
        };
        timeout(GUARD, exchange).await.expect("it does not heal");
    }
}

/// The number of tasks on this runtime.
fn tasks() -> usize {
    Handle::current().metrics().num_alive_tasks()
}

/// The CPU time of this thread. Other tests run in the same process.
fn cpu() -> Duration {
    let stat = std::fs::read_to_string("/proc/thread-self/stat").unwrap();
    // After the name, which may contain anything: utime and stime in hundredths of a second.
    let fields = stat.rsplit_once(')').unwrap().1.split_whitespace();
    let ticks = fields.skip(11).take(2).map(|field| field.parse::<u64>().unwrap());
    Duration::from_millis(ticks.sum::<u64>() * 10)
}

#[test]
fn connections_that_are_stalled_reset_or_half_closed_heal_and_leave_no_tasks() {
    in_virtual_time(async {
        let at_first = tasks();
        let mut link = Link::new().await;
        let with_one_connection = tasks() - link.relay.tasks();
        for _ in 0..30 {
            link.relay.half_close();
            link.heals().await;
        }
        for _ in 0..10 {
            link.relay.set_resetting(true);
            // Meanwhile, they dial and are reset.
            let question = Bytes::from_static(b"a request that nobody receives");
            for _ in 0..20 {
                let _ = link.a.sender.send(&link.to_b, question.clone());
                sleep(Duration::from_millis(5)).await;
            }
            link.relay.set_resetting(false);
            link.heals().await;
        }
        let gone = link.relay.addr();
        link.relay.set_target(NOBODY);
        link.relay.half_close();
        for _ in 0..20 {
            let _ = link.a.sender.send(&link.to_b, Bytes::from_static(b"nobody is there"));
            sleep(Duration::from_millis(5)).await;
        }
        link.relay.set_target(link.b.addr());
        link.heals().await;
        assert_eq!(link.relay.addr(), gone);
        for _ in 0..2 {
            link.relay.set_stalled(true);
            let noticed = || link.a.sender.stats().failures.get("unanswered").copied();
            let (before, stalled) = (noticed(), Instant::now());
            while noticed() == before {
                assert!(stalled.elapsed() < GUARD, "nobody noticed: {:?}", link.a.sender.stats());
                let _ = link.a.sender.send(&link.to_b, Bytes::from_static(b"into a black hole"));
                sleep(Duration::from_millis(20)).await;
            }
            link.relay.set_stalled(false);
            link.heals().await;
        }
        // Replaced connections end within seconds.
        let settled = async {
            loop {
                let connections = |end: &End| end.sender.stats().connections;
                if connections(&link.a) == 1
                    && connections(&link.b) == 1
                    && tasks() - link.relay.tasks() <= with_one_connection
                {
                    return;
                }
                sleep(Duration::from_millis(50)).await;
            }
        };
        if timeout(GUARD, settled).await.is_err() {
            let tasks = tasks() - link.relay.tasks();
            panic!("{tasks} tasks, {with_one_connection} at first: {:?}", link.a.sender.stats());
        }
        println!(
            "{} connections through the relay; failures of a: {:?}",
            link.relay.accepted(),
            link.a.sender.stats().failures
        );
        link.a.sender.close().await;
        link.b.sender.close().await;
        drop(link);
        until("the tasks of closed transports stop", || tasks() <= at_first).await;
    });
}

/// A stalled connection, repeated resets or an absent peer must not cause busy loops.
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
#[test]
fn broken_connections_cost_little_cpu_time() {
    // This clock advances only while all tasks are idle, so a busy loop stops it.
    let runtime = Builder::new_current_thread().enable_all().start_paused(true).build().unwrap();
    finishes("all tasks are idle", move || runtime.block_on(measure_cpu_per_virtual_second()));
}

async fn measure_cpu_per_virtual_second() {
    tokio::spawn(pace());
    let mut link = Link::new().await;
    let mut used = Vec::new();
    for trouble in ["idle", "stalled", "resetting", "gone"] {
        match trouble {
            "idle" => {}
            "stalled" => link.relay.set_stalled(true),
            "resetting" => {
                link.relay.set_stalled(false);
                link.relay.set_resetting(true);
            }
            _ => {
                link.relay.set_target(NOBODY);
                link.relay.set_resetting(false);
            }
        }
        let (before, begin) = (cpu(), Instant::now());
        while begin.elapsed() < Duration::from_secs(4) {
            if trouble != "idle" {
                let _ = link.a.sender.send(&link.to_b, Bytes::from_static(b"anybody?"));
            }
            sleep(Duration::from_millis(100)).await;
        }
        let share = (cpu() - before).as_secs_f64() / begin.elapsed().as_secs_f64();
        used.push((trouble, share));
    }
    println!("share of one CPU: {used:.3?}");
    assert!(used.iter().all(|(_, share)| *share < 0.3), "{used:.3?}");
    link.relay.set_target(link.b.addr());
    link.heals().await;
}
