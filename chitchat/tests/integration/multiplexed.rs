//! A custom transport that declares its paths multiplexed.

use std::time::Duration;

use chitchat::transport::memory::{
    Conditions, MemoryNetwork, MemoryReceiver, MemorySender, MemoryTransport,
};
use chitchat::transport::{Inbound, OpenError, OpenOptions, Transport, TransportReceiver};
use tokio::time::{Instant, sleep};

use crate::common::{noise, soon, value, virtual_node};

const LATENCY: Duration = Duration::from_millis(50);

/// A transport, or its receiver, which marks each message.
struct Marking<T> {
    inner: T,
    is_multiplexed: bool,
}

impl Transport for Marking<MemoryTransport> {
    type Sender = MemorySender;
    type Receiver = Marking<MemoryReceiver>;

    async fn open(self, options: OpenOptions) -> Result<(MemorySender, Self::Receiver), OpenError> {
        let (sender, inner) = self.inner.open(options).await?;
        Ok((sender, Marking { inner, is_multiplexed: self.is_multiplexed }))
    }
}

impl TransportReceiver for Marking<MemoryReceiver> {
    async fn recv(&mut self) -> Option<Inbound> {
        Some(match self.inner.recv().await? {
            Inbound::Message(message) => {
                Inbound::Message(message.with_multiplexed(self.is_multiplexed))
            }
            other => other,
        })
    }

    fn try_recv(&mut self) -> Option<Inbound> {
        None
    }
}

/// Returns the latency of a large write, after earlier ones have shown that the path is fast.
async fn write_latency(is_multiplexed: bool) -> Duration {
    let network = MemoryNetwork::new(1);
    network.set_conditions(Conditions::default().with_latency(LATENCY..=LATENCY));
    let spawn = async |name: &str, addr: &str| {
        let config = virtual_node(name).listen([addr]).seeds(["10.0.0.1:7280"]).build().unwrap();
        let inner = network.transport().with_connections();
        chitchat::spawn(config, Marking { inner, is_multiplexed }).await.unwrap()
    };
    let writer = spawn("writer", "10.0.0.1:7280").await;
    let reader = spawn("reader", "10.0.0.2:7280").await;

    for seed in 1..=4 {
        writer.set("warm-up", noise(seed, 60_000)).unwrap();
        sleep(Duration::from_secs(3)).await;
    }

    let written_at = Instant::now();
    writer.set("key", noise(0, 60_000)).unwrap();
    let mut watcher = reader.watcher();
    let arrival = watcher.wait_for(|snapshot| value(snapshot, "writer", "key").is_some());
    soon("the write arrives", arrival).await.unwrap();
    written_at.elapsed()
}

#[tokio::test(start_paused = true)]
async fn a_large_write_needs_no_round_trip_on_a_multiplexed_path() {
    assert!(write_latency(true).await < LATENCY * 2);
    assert!(write_latency(false).await >= LATENCY * 3);
}
