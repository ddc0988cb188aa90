//! A socket whose `send` takes longer than the node leaves between messages.

use std::net::SocketAddr;
use std::time::Duration;

use async_trait::async_trait;
use chitchat_compat::transport::{ChannelTransport, RecvOutcome, SendOutcome, Socket, Transport};
use chitchat_compat::{ChitchatConfig, ChitchatEnvelope, ChitchatHandle};
use chitchat_test_support::salt::salted;
use chitchat_test_support::size::quick_or_full;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::time::sleep;

use crate::common::{config, start, until, value};

const INTERVAL: Duration = Duration::from_millis(50);
const SEND_TIME: Duration = Duration::from_millis(10);

struct Slow<T>(T);

#[async_trait]
impl Transport for Slow<ChannelTransport> {
    async fn open(&self, listen_addr: SocketAddr) -> anyhow::Result<Box<dyn Socket>> {
        Ok(Box::new(Slow(self.0.open(listen_addr).await?)))
    }
}

#[async_trait]
impl Socket for Slow<Box<dyn Socket>> {
    fn local_addr(&self) -> anyhow::Result<SocketAddr> {
        self.0.local_addr()
    }

    async fn send(
        &mut self,
        to: SocketAddr,
        envelope: ChitchatEnvelope,
    ) -> anyhow::Result<SendOutcome> {
        sleep(SEND_TIME).await;
        self.0.send(to, envelope).await
    }

    async fn recv(&mut self) -> anyhow::Result<RecvOutcome> {
        self.0.recv().await
    }
}

async fn slow_cluster(size: u8) -> Vec<ChitchatHandle> {
    let transport = Slow(ChannelTransport::default());
    let mut nodes = Vec::new();
    for host in 1..=size {
        let config = ChitchatConfig { gossip_interval: INTERVAL, ..config(host) };
        nodes.push(start(config, &transport).await);
    }
    for node in &nodes {
        until(node, "all are live", |view| view.live_nodes().count() == nodes.len()).await;
    }
    nodes
}

#[tokio::test(start_paused = true)]
async fn nodes_that_write_more_than_their_sockets_carry_stay_alive() {
    let writes: u32 = quick_or_full(100, 400);
    let nodes = slow_cluster(8).await;
    for write in 1..=writes {
        for node in &nodes {
            node.with_chitchat(|view| view.self_node_state().set("load", write)).await;
            let live = node.native().snapshot().live_nodes().count();
            assert_eq!(live, nodes.len(), "a false death after {write} writes");
        }
        sleep(INTERVAL).await;
    }
    let last = writes.to_string();
    for owner in &nodes {
        until(&nodes[0], "the last write arrives", |view| {
            value(view, owner, "load") == Some(&last)
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
#[allow(clippy::print_stdout, reason = "it prints the virtual time of the transfer")]
async fn a_large_state_passes_through_a_slow_socket_without_a_death() {
    const KEYS: usize = 2_000;
    let nodes = slow_cluster(3).await;
    // Random text, because messages are compressed.
    let mut rng = StdRng::seed_from_u64(salted(1));
    let mut text = || (0..250).map(|_| rng.random_range('!'..='~')).collect::<String>();
    let written = tokio::time::Instant::now();
    nodes[0].native().set_many((0..KEYS).map(|key| (format!("key/{key}"), text()))).unwrap();
    for reader in &nodes[1..] {
        until(reader, "all arrives", |view| {
            assert_eq!(view.live_nodes().count(), nodes.len(), "a false death");
            let state = view.node_state(nodes[0].chitchat_id()).unwrap();
            state.iter_prefix("key/").count() == KEYS
        })
        .await;
    }
    println!("it took {:?}", written.elapsed());
}
