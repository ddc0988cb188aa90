//! Large states over QUIC on loopback, with keys in random order. Each node has its own thread.

mod plain;
pub(crate) mod turnover;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use anyhow::ensure;
use chitchat::quic::QuicTransport;
use chitchat::tls::ClusterCa;
use chitchat::{ChitchatConfig, ChitchatHandle, Event};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::runtime::{Builder, Runtime};

use crate::machine::{cpu_time, thread_time};
use crate::report::{Line, quantile};

const CLUSTER: &str = "benches";
/// Length of a key: a prefix and 32 hexadecimal digits.
const KEY: usize = 36;
const PREFIX: &str = "key/";
const TIMEOUT: Duration = Duration::from_mins(10);

/// Entries of `size` bytes. The keys depend only on their number, and the values on `seed`.
fn entries(count: usize, size: usize, seed: u64) -> Vec<(String, String)> {
    let (mut keys, mut values) = (StdRng::seed_from_u64(0), StdRng::seed_from_u64(1 + seed));
    let entry = |_| {
        let mut value = vec![0_u8; size.saturating_sub(KEY)];
        values.fill(&mut value[..]);
        let value = value.into_iter().map(|byte| char::from(b'0' + byte % 64)).collect();
        (format!("{PREFIX}{:032x}", keys.random::<u128>()), value)
    };
    (0..count).map(entry).collect()
}

fn one_thread() -> std::io::Result<Runtime> {
    Builder::new_multi_thread().worker_threads(1).enable_all().build()
}

/// A node, and an application on the same thread.
struct Host {
    node: ChitchatHandle,
    seen: Arc<Seen>,
    runtime: Runtime,
}

/// What the application has seen.
#[derive(Default)]
struct Seen {
    /// The most CPU time of the thread between two ticks of a timer of 1 ms, in microseconds.
    longest_us: AtomicU64,
    key_events: AtomicU64,
    deaths: AtomicU64,
}

impl Host {
    fn start(ca: &ClusterCa, name: &str, seed: Option<&Host>) -> anyhow::Result<Host> {
        let seeds = seed.into_iter().flat_map(|seed| seed.node.local_addrs());
        let config = ChitchatConfig::builder(CLUSTER, name).listen(["127.0.0.1:0"]).seeds(seeds);
        let transport = QuicTransport::new(ca.issue(name)?.tls_config()?);
        let runtime = one_thread()?;
        let node = runtime.block_on(chitchat::spawn(config.build()?, transport))?;
        Ok(Host { node, seen: Arc::default(), runtime })
    }

    /// Starts the application: it ticks, and reads all events.
    fn observe(&self) {
        let seen = Arc::clone(&self.seen);
        self.runtime.spawn(async move {
            loop {
                let before = thread_time();
                tokio::time::sleep(Duration::from_millis(1)).await;
                seen.longest_us.fetch_max((thread_time() - before).as_micros() as u64, Relaxed);
            }
        });
        let (seen, (_, mut events)) = (Arc::clone(&self.seen), self.node.events());
        self.runtime.spawn(async move {
            while let Some(event) = events.next().await {
                match event {
                    Ok(Event::Failed { .. }) => seen.deaths.fetch_add(1, Relaxed),
                    Ok(Event::KeySet { .. } | Event::KeyDeleted { .. }) => {
                        seen.key_events.fetch_add(1, Relaxed)
                    }
                    Ok(_) => 0,
                    Err(lagged) => seen.key_events.fetch_add(lagged.missed, Relaxed),
                };
            }
        });
    }

    fn version_of(&self, name: &str) -> u64 {
        self.node.snapshot().node(name).map_or(0, |state| state.max_version())
    }
}

fn until(condition: impl Fn() -> bool) -> anyhow::Result<()> {
    let begin = Instant::now();
    while !condition() {
        ensure!(begin.elapsed() < TIMEOUT, "a state has not arrived within {TIMEOUT:?}");
        std::thread::sleep(Duration::from_millis(1));
    }
    Ok(())
}

/// Writes, replaces and deletes so many entries of 100 bytes, each at once and from a third thread.
pub(crate) fn changes(count: usize) -> anyhow::Result<Line> {
    let mut line = Line::new("changes", "chitchat", format!("{count} entries"));
    let ca = ClusterCa::generate(CLUSTER)?;
    let owner = Host::start(&ca, "owner", None)?;
    let reader = Host::start(&ca, "reader", Some(&owner))?;
    until(|| owner.version_of("reader") > 0 && reader.version_of("owner") > 0)?;
    let hosts = [&owner, &reader];
    hosts.iter().for_each(|host| host.observe());
    for (round, (name, len)) in (1..).zip([("write", count), ("rewrite", count), ("delete", 0)]) {
        let entries = entries(len, 100, round);
        hosts.iter().for_each(|host| host.seen.longest_us.store(0, Relaxed));
        let (begin, cpu) = (Instant::now(), cpu_time());
        owner.node.replace_prefix(PREFIX, entries)?;
        let written = begin.elapsed();
        until(|| reader.version_of("owner") >= owner.version_of("owner"))?;
        let (whole, cpu) = (begin.elapsed().as_secs_f64(), cpu_time() - cpu);
        // Events are read, and the old state is freed.
        until(|| {
            hosts.iter().all(|host| host.seen.key_events.load(Relaxed) >= round * count as u64)
        })?;
        std::thread::sleep(Duration::from_micros(count as u64));
        let [at_owner, at_reader] =
            hosts.map(|host| host.seen.longest_us.load(Relaxed) as f64 / 1e3);
        line.figure(&format!("{name}_call_s"), written.as_secs_f64());
        line.figure(&format!("{name}_arrives_s"), whole);
        line.figure(&format!("{name}_cpu_s"), cpu.as_secs_f64());
        line.figure(&format!("{name}_longest_step_owner_ms"), at_owner);
        line.figure(&format!("{name}_longest_step_reader_ms"), at_reader);
        line.figure(
            &format!("{name}_longest_step_percent"),
            at_owner.max(at_reader) / 10.0 / whole,
        );
    }
    line.count("marked_dead", hosts.iter().map(|host| host.seen.deaths.load(Relaxed)).sum());
    Ok(line)
}

/// Joins a node with so many megabytes in entries of `size` bytes, and sends as many over one plain
/// QUIC stream, in turns.
pub(crate) fn join(megabytes: usize, size: usize, repeats: usize) -> anyhow::Result<Line> {
    let mut line =
        Line::new("join", "chitchat", format!("{megabytes} MB in entries of {size} bytes"));
    let (ca, bytes) = (ClusterCa::generate(CLUSTER)?, megabytes * 1_000_000);
    let owner = Host::start(&ca, "owner", None)?;
    owner.node.set_many(entries(bytes / size.max(KEY), size, 0))?;
    let mut samples: [Vec<f64>; 4] = Default::default();
    for repeat in 0..repeats {
        let (stream, stream_cpu) = plain::send(&ca, bytes)?;
        let (begin, cpu) = (Instant::now(), cpu_time());
        let reader = Host::start(&ca, &format!("reader-{repeat}"), Some(&owner))?;
        until(|| reader.version_of("owner") > 0)?;
        let times = [begin.elapsed(), stream, cpu_time() - cpu, stream_cpu];
        samples.iter_mut().zip(times).for_each(|(samples, time)| samples.push(time.as_secs_f64()));
        reader.runtime.block_on(reader.node.leave())?;
    }
    let [join, stream, join_cpu, stream_cpu] = samples.map(|mut samples| {
        samples.sort_unstable_by(f64::total_cmp);
        quantile(&samples, 0.5)
    });
    line.figure("join_s", join);
    line.figure("plain_stream_s", stream);
    line.figure("times_plain_stream", join / stream);
    line.figure("join_cpu_s", join_cpu);
    line.figure("plain_stream_cpu_s", stream_cpu);
    Ok(line)
}
