//! Real processes with certificates, over QUIC on loopback. Each is this test binary, running `writer`.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Lines, Write as _};
use std::net::SocketAddr;
use std::path::Path;
use std::process::{ChildStdin, ChildStdout, Command, Stdio};
use std::time::Duration;
use std::{env, fs};

use chitchat::quic::QuicTransport;
use chitchat::tls::{ClusterCa, TlsConfig};
use chitchat::{ChitchatConfig, ChitchatHandle};
use chitchat_test_support::process::{Process, output};
use chitchat_test_support::salt::salted;
use chitchat_test_support::size::quick_or_full;
use chitchat_test_support::wait::block_until;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tempfile::TempDir;
use tokio::runtime::Runtime;

use super::files::stored;
use super::harness::{NAME, owner};
use crate::{Error, Map, Storage};

/// Has the node's id, its seed and the path of its file, which is relative to its working directory.
const WRITER_VAR: &str = "CHITCHAT_MAP_WRITER";
/// Starts what a writer says, among the output of the test harness.
const SAYS: &str = "the writer says: ";
/// A writer exits after this time, so that no test waits for ever.
const WRITER_LIFETIME: Duration = Duration::from_mins(5);
/// Writers overwrite this many keys each.
const SLOTS: u64 = 50;

async fn start_node(directory: &Path, node_id: &str, seeds: &[SocketAddr]) -> ChitchatHandle {
    let file = |name| directory.join(node_id).join(name);
    let identity = TlsConfig::from_pem_files(file("ca.pem"), file("cert.pem"), file("key.pem"));
    let config = ChitchatConfig::builder(owner().cluster_id, node_id)
        .listen(["127.0.0.1:0"])
        .seeds(seeds.iter().copied())
        .gossip_interval(Duration::from_millis(200))
        .build();
    chitchat::spawn(config.unwrap(), QuicTransport::new(identity.unwrap())).await.unwrap()
}

fn key(node_id: &str, number: u64) -> String {
    format!("{node_id}/{}", number % SLOTS)
}

/// For each line `FIRST LAST` of its input, it writes and flushes these numbers, and confirms each.
#[test]
#[ignore = "other tests run it as a process"]
#[allow(clippy::print_stdout, reason = "the test that has started it reads this")]
fn writer() {
    let Ok(arguments) = env::var(WRITER_VAR) else { return };
    let [node_id, seed, path] = arguments.split(' ').collect::<Vec<_>>()[..] else { panic!() };
    std::thread::spawn(|| {
        std::thread::sleep(WRITER_LIFETIME);
        std::process::exit(1);
    });

    let run = async {
        let node = start_node(Path::new("."), node_id, &[seed.parse().unwrap()]).await;
        let map = Map::open(&node, NAME, Storage::file(path)).await?;
        println!("{SAYS}open");

        for line in std::io::stdin().lines().map(Result::unwrap) {
            let (first, last) = line.split_once(' ').unwrap();
            for number in first.parse().unwrap()..=last.parse().unwrap() {
                map.set(key(node_id, number), format!("{number:01000}"))?;
                match map.flush().await {
                    Ok(()) => println!("{SAYS}{number}"),
                    Err(error) => println!("{SAYS}{error}"),
                }
            }
        }
        Ok::<(), Error>(())
    };
    if let Err(error) = runtime().block_on(run) {
        println!("{SAYS}{error}");
    }
}

fn runtime() -> Runtime {
    tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap()
}

/// Certificates for the nodes `a`, `b` and `c`, and a seed that does not take part.
struct Site {
    seed: ChitchatHandle,
    _runtime: Runtime,
    directory: TempDir,
}

impl Site {
    fn new() -> Site {
        let (directory, runtime) = (tempfile::tempdir().unwrap(), runtime());
        let ca = ClusterCa::generate(&owner().cluster_id).unwrap();
        for node_id in ["seed", "a", "b", "c"] {
            ca.issue(node_id).unwrap().write_pem_files(directory.path().join(node_id)).unwrap();
        }

        let seed = runtime.block_on(start_node(directory.path(), "seed", &[]));
        Site { seed, _runtime: runtime, directory }
    }

    fn start(&self, node_id: &str, path: &str) -> Writer {
        self.start_with(Command::new(env::current_exe().unwrap()), node_id, path)
    }

    /// `command` runs this test binary with any further arguments.
    fn start_with(&self, mut command: Command, node_id: &str, path: &str) -> Writer {
        let seed = self.seed.local_addrs()[0];
        command.args(["--exact", "tests::processes::writer", "--ignored", "--nocapture"]);
        command.env(WRITER_VAR, format!("{node_id} {seed} {path}"));
        command.current_dir(self.directory.path()).stdin(Stdio::piped());

        let (mut process, out, mut err) = Process::start(&mut command);
        std::thread::spawn(move || std::io::copy(&mut err, &mut std::io::stderr()));
        let input = process.take_input().unwrap();
        Writer { process, input, output: BufReader::new(out).lines() }
    }
}

struct Writer {
    process: Process,
    input: ChildStdin,
    output: Lines<BufReader<ChildStdout>>,
}

impl Writer {
    fn write(&mut self, first: u64, last: u64) {
        writeln!(self.input, "{first} {last}").unwrap();
    }

    /// Returns the next thing that it says, or `None` once it has exited.
    fn says(&mut self) -> Option<String> {
        self.output.find_map(|line| Some(line.unwrap().split_once(SAYS)?.1.to_owned()))
    }

    fn opened(mut self) -> Writer {
        assert_eq!(self.says().as_deref(), Some("open"));
        self
    }
}

/// Returns whether a file has these writes, or later ones of the same keys.
fn has_all(path: &Path, confirmed: &BTreeMap<String, u64>) -> bool {
    let stored = stored(path);
    let number = |key: &str| stored.get(key).map(|value| value.parse::<u64>().unwrap());
    confirmed.iter().all(|(key, confirmed)| number(key) >= Some(*confirmed))
}

#[test]
fn writers_that_are_killed_at_random_lose_nothing_that_flush_has_confirmed() {
    const NODES: [&str; 3] = ["a", "b", "c"];
    let (site, mut rng) = (Site::new(), StdRng::seed_from_u64(salted(0)));
    let start = |at: usize| site.start(NODES[at], &format!("{}/map", NODES[at]));
    let path = |at: usize| site.directory.path().join(NODES[at]).join("map");
    let mut writers = [0, 1, 2].map(start).map(Writer::opened);
    let mut confirmed = [(); 3].map(|()| BTreeMap::new());

    let rounds = quick_or_full(6, 100);
    for round in 1..=rounds {
        // Every third round and the last kill all of them.
        let kills_all = round % 3 == 0 || round == rounds;
        let victims = if kills_all { vec![0, 1, 2] } else { vec![rng.random_range(0..3)] };
        for at in &victims {
            writers[*at].write(round * 1_000, round * 1_000 + 999);
        }

        for at in victims.iter().copied() {
            let writer = &mut writers[at];
            let mut said: Vec<_> = (0..rng.random_range(1..20)).map(|_| writer.says()).collect();
            std::thread::sleep(Duration::from_micros(rng.random_range(0..5_000)));
            writer.process.kill();
            said.extend(std::iter::from_fn(|| writer.says()).map(Some));

            let numbers =
                said.into_iter().map(|line| line.unwrap().parse::<u64>().expect("no error"));
            confirmed[at].extend(numbers.map(|number| (key(NODES[at], number), number)));
            assert!(has_all(&path(at), &confirmed[at]), "round {round}, node {}", NODES[at]);
        }

        let restarted: Vec<Writer> = victims.iter().copied().map(start).collect();
        for (at, writer) in victims.into_iter().zip(restarted) {
            writers[at] = writer.opened();
        }
    }

    let all = confirmed.into_iter().flatten().collect();
    block_until("every file has every write", || (0..3).all(|at| has_all(&path(at), &all)));
}

#[test]
fn a_second_process_cannot_open_the_same_file_until_the_first_has_died() {
    let site = Site::new();
    let mut first = site.start("a", "map").opened();

    let error = site.start("b", "map").says().unwrap();
    assert_eq!(
        error,
        "map is in use by another process or map; stop that, or give each its own file"
    );

    first.process.kill();
    site.start("b", "map").opened();
}

#[test]
#[allow(clippy::print_stdout, reason = "the output has to say what was not run")]
fn a_full_disk_fails_flush_and_leaves_the_last_file() {
    const MOUNT: &str = "mount -t tmpfs -o size=32k none disk";
    let site = Site::new();
    fs::create_dir(site.directory.path().join("disk")).unwrap();
    let with_own_mounts = |script: &str| {
        let mut command = Command::new("unshare");
        command.args(["--map-root-user", "--mount", "sh", "-ec", script]);
        command.current_dir(site.directory.path());
        command
    };
    if !output(&mut with_own_mounts(MOUNT)).is_ok_and(|output| output.status.success()) {
        println!("skipped: `unshare` cannot create a mount namespace");
        return;
    }

    let mut command = with_own_mounts(&format!("{MOUNT}; \"$0\" \"$@\"; cp -r disk copy"));
    command.arg(env::current_exe().unwrap());
    let mut writer = site.start_with(command, "a", "disk/map").opened();
    writer.write(0, SLOTS - 1);
    let said: Vec<String> = (0..SLOTS).map(|_| writer.says().unwrap()).collect();

    let saved = said.iter().take_while(|line| line.parse::<u64>().is_ok()).count();
    let is_clear =
        |line: &String| line.starts_with("cannot save disk/map: No space left on device");
    assert!((1..said.len()).contains(&saved) && said[saved..].iter().all(is_clear), "{said:?}");

    drop(writer.input);
    assert_eq!(writer.process.wait(), Some(0));
    let copy = site.directory.path().join("copy");
    assert_eq!(stored(&copy.join("map")).len(), saved);
    assert!(!copy.join("map.saving").exists());
}
