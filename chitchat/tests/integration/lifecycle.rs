//! How nodes stop, and which errors they survive.

use std::assert_matches;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use chitchat::transport::memory::{MemoryNetwork, MemoryReceiver, MemorySender, MemoryTransport};
use chitchat::transport::{
    Destination, Inbound, InboundMessage, OpenError, OpenOptions, ReplyPath, SendError, Transport,
    TransportReceiver, TransportSender, TransportStats,
};
use chitchat::{ChitchatHandle, CloseReason, Error, KeyEvent};
use chitchat_test_support::log::Log;
use tokio::sync::Notify;
use tracing::Level;

use crate::common::{live, noise, soon, spawn_at, until, value, virtual_node};

const NOWHERE: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(10, 0, 0, 9)), 7_280);

/// The fault of the transport.
#[derive(Clone, Copy, PartialEq)]
enum Fault {
    Panic,
    End,
    /// Closing never completes.
    HangingClose,
    /// A message is always ready, and takes longer to handle than the driver works at a stretch.
    Flood,
    /// Each connection has closed by the time that its request is answered.
    NoWayBack,
}

/// A memory transport that fails on purpose.
struct Faulty {
    inner: MemoryTransport,
    fault: Fault,
    trigger: Arc<Notify>,
    /// Number of messages to reject, with each kind of error in turn, before any is sent.
    reject: usize,
}

struct FaultySender {
    inner: MemorySender,
    fault: Fault,
    rejected: AtomicUsize,
    reject: usize,
}

struct FaultyReceiver {
    inner: MemoryReceiver,
    fault: Fault,
    trigger: Arc<Notify>,
}

impl Transport for Faulty {
    type Sender = FaultySender;
    type Receiver = FaultyReceiver;

    async fn open(self, options: OpenOptions) -> Result<(FaultySender, FaultyReceiver), OpenError> {
        let (sender, receiver) = self.inner.open(options).await?;
        let rejected = AtomicUsize::new(0);
        let sender =
            FaultySender { inner: sender, fault: self.fault, rejected, reject: self.reject };
        let receiver = FaultyReceiver { inner: receiver, fault: self.fault, trigger: self.trigger };
        Ok((sender, receiver))
    }
}

impl TransportSender for FaultySender {
    fn send(&self, to: &Destination, message: bytes::Bytes) -> Result<(), SendError> {
        let nth = self.rejected.fetch_add(1, Ordering::Relaxed);
        if nth < self.reject {
            return Err(match nth % 3 {
                0 => SendError::QueueFull,
                1 => SendError::NoUsableAddress,
                _ => SendError::TooLarge { len: message.len(), limit: 0 },
            });
        }
        if self.fault == Fault::NoWayBack && to.node_id().is_none() && to.addrs().is_empty() {
            return Err(SendError::NoUsableAddress);
        }
        self.inner.send(to, message)
    }

    fn preferred_message_len(&self) -> usize {
        self.inner.preferred_message_len()
    }

    fn max_message_len(&self) -> usize {
        self.inner.max_message_len()
    }

    fn local_addrs(&self) -> Vec<SocketAddr> {
        self.inner.local_addrs()
    }

    fn stats(&self) -> TransportStats {
        self.inner.stats()
    }

    async fn close(&self) {
        self.inner.close().await;
        if self.fault == Fault::HangingClose {
            std::future::pending::<()>().await;
        }
    }
}

impl TransportReceiver for FaultyReceiver {
    async fn recv(&mut self) -> Option<Inbound> {
        tokio::select! {
            () = self.trigger.notified() => match self.fault {
                Fault::Panic => panic!("the test wants it"),
                Fault::End | Fault::HangingClose | Fault::NoWayBack => None,
                Fault::Flood => {
                    self.trigger.notify_one();
                    let message = InboundMessage::new("noise".into(), ReplyPath::new(NOWHERE, 0));
                    Some(Inbound::Message(message))
                }
            },
            inbound = self.inner.recv() => inbound,
        }
    }

    fn try_recv(&mut self) -> Option<Inbound> {
        if self.fault == Fault::Flood {
            std::thread::sleep(Duration::from_millis(3));
        }
        self.inner.try_recv()
    }
}

async fn death_by(fault: Fault) -> CloseReason {
    let network = MemoryNetwork::new(1);
    let trigger = Arc::new(Notify::new());
    let transport =
        Faulty { inner: network.transport(), fault, trigger: Arc::clone(&trigger), reject: 0 };
    let config = virtual_node("n").seeds(["10.0.0.9:7280"]).build().unwrap();
    let node = chitchat::spawn(config, transport).await.unwrap();
    let (_, mut events) = node.events();
    let mut watcher = node.live_nodes_watcher();
    let mut subscription = node.subscribe("");
    node.set("k", "v").unwrap();
    let joining = tokio::spawn({
        let node = node.clone();
        async move { node.joined().await }
    });
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert!(!node.is_closed());

    trigger.notify_one();
    let reason = soon("it is closed", node.closed()).await;
    let closed = Error::Closed { reason: reason.clone() };
    assert!(node.is_closed());
    assert_eq!(node.close_reason(), Some(reason.clone()));
    assert_eq!(node.set("k", "w").unwrap_err(), closed);
    assert_eq!(node.delete("k").unwrap_err(), closed);
    assert_eq!(node.node_health("x").unwrap_err(), closed);
    assert_eq!(node.leave().await.unwrap_err(), closed);
    assert_eq!(soon("the join finishes", node.joined()).await.unwrap_err(), closed);
    assert_eq!(node.shutdown().await.unwrap_err(), closed);
    assert_eq!(soon("those who wait are told", joining).await.unwrap().unwrap_err(), closed);
    assert_eq!(soon("the watcher wakes", watcher.changed()).await.unwrap_err(), closed);
    // Earlier events can still be read, then streams end.
    assert_matches!(soon("the stream yields", events.next()).await, Some(Ok(_)));
    assert_eq!(soon("the stream yields", events.next()).await, None);
    assert!(soon("the stream yields", subscription.next()).await.is_some());
    assert_eq!(soon("the stream yields", subscription.next()).await, None);
    assert_eq!(soon("the stream yields", node.events().1.next()).await, None);
    assert!(soon("the stream yields", node.notices().next()).await.is_none());
    assert_eq!(node.get("k").as_deref(), Some("v"));
    assert!(node.stats().protocol.rounds > 0);
    assert!(format!("{node:?}").contains("closed"));
    reason
}

#[tokio::test(start_paused = true)]
async fn every_method_of_the_handle_reports_a_panic_of_the_driver() {
    assert_eq!(death_by(Fault::Panic).await, CloseReason::Panicked("the test wants it".into()));
}

#[tokio::test(start_paused = true)]
async fn every_method_of_the_handle_reports_the_end_of_the_transport() {
    assert_eq!(death_by(Fault::End).await, CloseReason::TransportClosed);
}

async fn spawn_with(fault: Fault, trigger: Arc<Notify>) -> ChitchatHandle {
    let transport = Faulty { inner: MemoryNetwork::new(1).transport(), fault, trigger, reject: 0 };
    chitchat::spawn(virtual_node("n").build().unwrap(), transport).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_transport_that_never_closes_does_not_prevent_a_shutdown() {
    let node = spawn_with(Fault::HangingClose, Arc::default()).await;
    soon("the node stops", node.shutdown()).await.unwrap();
}

/// This runs in real time, because the driver measures how long it has worked.
#[tokio::test]
async fn other_tasks_of_the_thread_run_during_a_flood() {
    let trigger = Arc::new(Notify::new());
    let node = spawn_with(Fault::Flood, Arc::clone(&trigger)).await;
    let handled = || node.stats().protocol.rejected_malformed;

    trigger.notify_one();
    while handled() == 0 {
        tokio::task::yield_now().await;
    }
    assert!(handled() < 10, "{} messages without a yield", handled());
}

#[test]
fn the_handle_reports_the_end_of_the_runtime() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let network = MemoryNetwork::new(1);
    let config = virtual_node("n").build().unwrap();
    let node = runtime.block_on(chitchat::spawn(config, network.transport())).unwrap();
    drop(runtime);
    assert_eq!(node.close_reason(), Some(CloseReason::RuntimeStopped));
    let error = node.set("k", "v").unwrap_err();
    assert!(error.to_string().contains("runtime was shut down"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn messages_that_cannot_be_sent_are_counted_and_end_nothing() {
    let network = MemoryNetwork::new(1);
    let seed = spawn_at(&network, "10.0.0.1", virtual_node("seed")).await;
    let trigger = Arc::new(Notify::new());
    let transport = Faulty { inner: network.transport(), fault: Fault::End, trigger, reject: 30 };
    let config = virtual_node("n").seeds(["10.0.0.1:7280"]).build().unwrap();
    let node = chitchat::spawn(config, transport).await.unwrap();
    until(&node, "it has joined all the same", |now| live(now) == 2).await;
    until(&seed, "and the seed knows", |now| live(now) == 2).await;
    let errors = node.stats().send_errors;
    assert_eq!((errors.queue_full, errors.no_usable_address, errors.too_large), (10, 10, 10));
}

#[tokio::test(start_paused = true)]
async fn a_reply_to_a_peer_that_has_hung_up_is_counted_but_no_warning() {
    // The second message that is rejected is a request, which does deserve a warning.
    for (reject, expected) in [(0, 0), (2, 1)] {
        let log = Log::start("", Level::INFO);
        let network = MemoryNetwork::new(1);
        let _seed = spawn_at(&network, "10.0.0.1", virtual_node("seed")).await;
        let (fault, trigger) = (Fault::NoWayBack, Arc::new(Notify::new()));
        let transport = Faulty { inner: network.transport(), fault, trigger, reject };
        let config = virtual_node("n").seeds(["10.0.0.1:7280"]).build().unwrap();
        let node = chitchat::spawn(config, transport).await.unwrap();

        tokio::time::sleep(Duration::from_secs(70)).await;

        assert!(node.stats().send_errors.no_usable_address > 1);
        let lines = log.take();
        let warnings = lines.iter().filter(|(_, line)| line.contains("x no usable address"));
        assert_eq!(warnings.count(), expected, "{lines:#?}");
    }
}

#[tokio::test(start_paused = true)]
async fn dropping_all_handles_ends_the_node_and_frees_its_address() {
    let network = MemoryNetwork::new(1);
    let node = spawn_at(&network, "10.0.0.1", virtual_node("n")).await;
    let (_, mut events) = node.events();
    let mut watcher = node.live_nodes_watcher();
    let clone = node.clone();
    drop(node);
    tokio::time::sleep(Duration::from_mins(1)).await;
    assert!(!clone.is_closed(), "one handle is enough");
    drop(clone);
    assert_eq!(soon("the stream ends", events.next()).await, None);
    let error = soon("the watcher wakes", watcher.changed()).await.unwrap_err();
    assert_eq!(error, Error::Closed { reason: CloseReason::HandlesDropped });
    spawn_at(&network, "10.0.0.1", virtual_node("n")).await;
}

#[tokio::test(start_paused = true)]
async fn a_task_with_a_weak_handle_does_not_keep_its_node_running() {
    let network = MemoryNetwork::new(1);
    let node = spawn_at(&network, "10.0.0.1", virtual_node("n")).await;
    let (weak, mut keys) = (node.downgrade(), node.subscribe("in/"));
    let task = tokio::spawn(async move {
        while let Some(KeyEvent::Set { value, .. }) = keys.next().await {
            weak.upgrade().expect("it runs").set("out", value).unwrap();
        }
        weak
    });
    node.set("in/1", "x").unwrap();
    until(&node, "the task has answered", |now| value(now, "n", "out").as_deref() == Some("x"))
        .await;
    drop(node);
    let weak = soon("the task ends with the node", task).await.unwrap();
    assert!(weak.upgrade().is_none());
    spawn_at(&network, "10.0.0.1", virtual_node("n")).await;
}

/// Writes a value every millisecond, and stops the writer directly after the last one.
async fn last_write_arrives(writes: u64, len: usize, stop: impl AsyncFnOnce(ChitchatHandle)) {
    let network = MemoryNetwork::new(1);
    let reader = spawn_at(&network, "10.0.0.1", virtual_node("reader")).await;
    let writer = virtual_node("writer").seeds(["10.0.0.1:7280"]);
    let writer = spawn_at(&network, "10.0.0.2", writer).await;
    tokio::time::sleep(Duration::from_secs(10)).await;

    for number in 1..=writes {
        tokio::time::sleep(Duration::from_millis(1)).await;
        writer.set("key", noise(number, len)).unwrap();
    }
    let last = Some(noise(writes, len));
    stop(writer).await;
    until(&reader, "it has the last write", |now| value(now, "writer", "key") == last).await;
}

#[tokio::test(start_paused = true)]
async fn a_node_that_stops_pushes_the_writes_that_it_has_held_back() {
    for (writes, len) in [(1, 10), (2, 10), (150, 900), (1, 60_000)] {
        last_write_arrives(writes, len, async |node| node.shutdown().await.unwrap()).await;
        last_write_arrives(writes, len, async |node| drop(node)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn shutdown_may_be_called_by_several_and_again() {
    let network = MemoryNetwork::new(1);
    let node = spawn_at(&network, "10.0.0.1", virtual_node("n")).await;
    let other = node.clone();
    let (one, two) = tokio::join!(node.shutdown(), other.shutdown());
    assert_eq!((one, two, node.shutdown().await), (Ok(()), Ok(()), Ok(())));
    assert_eq!(node.close_reason(), Some(CloseReason::Shutdown));
    let error = node.set("k", "v").unwrap_err();
    assert_eq!(error, Error::Closed { reason: CloseReason::Shutdown });
}

#[tokio::test(start_paused = true)]
async fn a_panic_in_a_task_of_the_application_does_not_touch_the_node() {
    let network = MemoryNetwork::new(1);
    let node = spawn_at(&network, "10.0.0.1", virtual_node("n")).await;
    let mut watcher = node.live_nodes_watcher();
    let task = tokio::spawn(async move { watcher.wait_for(|_| panic!("in a condition")).await });
    assert!(task.await.is_err());
    let handle = node.clone();
    let task = tokio::spawn(async move {
        let pairs = (0..3).map(|n| if n < 2 { (format!("p/{n}"), "v") } else { panic!("no") });
        handle.replace_prefix("p/", pairs)
    });
    assert!(task.await.is_err());
    assert_eq!(node.get("p/0"), None);
    node.set("k", "v").unwrap();
    assert!(!node.is_closed());
}
