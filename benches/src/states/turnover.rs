//! Nodes come and go beside three that stay: whether their memory comes back.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use chitchat::quic::QuicTransport;
use chitchat::tls::ClusterCa;
use chitchat::transport::memory::MemoryNetwork;
use chitchat::{ChitchatConfig, ChitchatHandle, Limits};
use tokio::time::sleep;

use super::{CLUSTER, PREFIX};
use crate::args::Turnover;
use crate::heap::Heap;
use crate::report::Line;

/// In intervals: how long a guest stays, and how long dead nodes and tombstones are kept.
const STAY: u32 = 10;
const GRACE: u32 = 100;

struct Cluster {
    network: MemoryNetwork,
    /// Without one, nodes are in memory and time is virtual.
    ca: Option<ClusterCa>,
    interval: Duration,
    stable: Vec<ChitchatHandle>,
    started: u32,
}

impl Cluster {
    async fn start(&mut self, name: &str) -> anyhow::Result<ChitchatHandle> {
        self.started += 1;
        let mut limits = Limits::default();
        // These records are meant to stay.
        limits.max_removed_nodes = 8;
        let config = ChitchatConfig::builder(CLUSTER, name)
            .seeds(self.stable.first().into_iter().flat_map(ChitchatHandle::local_addrs))
            .gossip_interval(self.interval)
            .dead_node_grace_period(self.interval * GRACE)
            .marked_for_deletion_grace_period(self.interval * GRACE)
            .generation_id(self.started.into())
            .limits(limits)
            .tokio_clock();
        Ok(if let Some(ca) = &self.ca {
            let transport = QuicTransport::new(ca.issue(name)?.tls_config()?);
            chitchat::spawn(config.listen(["127.0.0.1:0"]).build()?, transport).await?
        } else {
            let [_, a, b, c] = self.started.to_be_bytes();
            let config = config.listen([format!("10.{a}.{b}.{c}:7280")]).build()?;
            chitchat::spawn(config, self.network.transport()).await?
        })
    }

    /// A node joins, under a new name or as a restart, and writes. Then it leaves or crashes.
    async fn host_guest(&mut self) -> anyhow::Result<()> {
        let number = self.started;
        let name =
            if number.is_multiple_of(3) { "again".to_owned() } else { format!("new-{number}") };
        let guest = self.start(&name).await?;
        for node in self.stable.last().into_iter().chain([&guest]) {
            node.replace_prefix(
                PREFIX,
                (0..100).map(|key| (format!("{PREFIX}{number}/{key}"), "value")),
            )?;
            node.set_with_ttl(format!("lease/{number}"), "", self.interval * STAY)?;
        }
        sleep(self.interval * STAY).await;
        if number.is_multiple_of(2) {
            guest.leave().await?;
        }
        Ok(guest.shutdown().await?)
    }

    /// The heap in KiB once all grace periods are over.
    async fn rest(&self, pause: Duration) -> anyhow::Result<f64> {
        for node in &self.stable {
            node.replace_prefix(PREFIX, [("", ""); 0])?;
        }
        sleep(pause.max(self.interval * 2 * GRACE)).await;
        let is_alone = |node: &ChitchatHandle| node.snapshot().len() == self.stable.len();
        ensure!(self.stable.iter().all(is_alone), "a guest is still listed");
        heap_kib()
    }
}

fn heap_kib() -> anyhow::Result<f64> {
    Ok(Heap::now().context("this needs the feature heap")?.live as f64 / 1_024.0)
}

pub(crate) fn turnover(args: &Turnover) -> anyhow::Result<Line> {
    let (case, interval, guests) = if args.quic {
        ("QUIC", Duration::from_millis(50), args.guests.unwrap_or(30))
    } else {
        // A day.
        ("virtual time", Duration::from_secs(10), args.guests.unwrap_or(864))
    };
    let mut line = Line::new("turnover", "chitchat", format!("{case}, {guests} guests per period"));
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let ca = args.quic.then(|| ClusterCa::generate(CLUSTER)).transpose()?;
    let heaps = runtime.enable_all().start_paused(!args.quic).build()?.block_on(async {
        let network = MemoryNetwork::new(1);
        let mut cluster = Cluster { network, ca, interval, stable: Vec::new(), started: 0 };
        for name in ["a", "b", "c"] {
            let node = cluster.start(name).await?;
            cluster.stable.push(node);
        }
        let mut heaps = Vec::with_capacity(2 * args.periods + 1);
        heaps.push(cluster.rest(Duration::ZERO).await?);
        for _ in 0..args.periods {
            for _ in 0..guests {
                cluster.host_guest().await?;
            }
            heaps.extend([heap_kib()?, cluster.rest(Duration::from_secs(args.rest)).await?]);
        }
        anyhow::Ok(heaps)
    })?;
    for (index, heap) in heaps.into_iter().enumerate() {
        let when = if index % 2 == 1 { "in" } else { "after" };
        line.figure(&format!("heap_{when}_period_{}_kib", index.div_ceil(2)), heap);
    }
    Ok(line)
}
