//! Runs the node from start to end.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use chitchat::{ChitchatHandle, CloseReason, LeaveOutcome, NodeStatus};
use chitchat_admin::{control_router, control_router_with};
use serde::Serialize;
use tokio::runtime::Handle;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::watch;

use super::admin::{Listeners, announce_metrics};
use super::credentials::Credentials;
use super::log::Log;
use super::progress::Progress;
use super::start::start;
use super::{Args, service};
use crate::config::{Config, OnSigterm};
use crate::exit::Failure;
use crate::output::{self, Style};
use crate::state::{State, StoredKeys};
use crate::{demo, doctor};

/// Printed when the node has started.
#[derive(Serialize)]
struct Started<'a> {
    cluster_id: &'a str,
    node_id: &'a str,
    generation_id: u64,
    transport: &'static str,
    /// Its listen addresses, with the actual ports if 0 was configured.
    listen: &'a [SocketAddr],
    socket: &'a Path,
    http: Option<SocketAddr>,
}

struct Signals {
    terminate: Signal,
    interrupt: Signal,
    hang_up: Signal,
}

impl Signals {
    fn new() -> Result<Signals, Failure> {
        let listen = |kind| signal(kind).map_err(Failure::failed);
        Ok(Signals {
            terminate: listen(SignalKind::terminate())?,
            interrupt: listen(SignalKind::interrupt())?,
            hang_up: listen(SignalKind::hangup())?,
        })
    }

    /// Waits for a signal to stop.
    async fn end(&mut self) {
        tokio::select! {
            _ = self.terminate.recv() => {}
            _ = self.interrupt.recv() => {}
        }
    }
}

/// Why the node stops.
enum End {
    Signal,
    /// A client made it leave its cluster.
    Left,
    Closed(CloseReason),
    DemoIsGone,
}

pub(super) async fn run(config: Config, args: &Args, node_thread: &Handle) -> Result<(), Failure> {
    let log = Log::start(&config.log, config.log_format);
    log_warnings(&config);
    let mut state =
        config.state_dir.as_ref().map(|path| State::open(path, &config.keys)).transpose()?;
    let listeners = Listeners::open(&config.admin).await?;
    // Before starting the node, because an early signal would otherwise end the process without
    // announcing the leave.
    let mut signals = Signals::new()?;
    let mut credentials = Credentials::default();
    let node = tokio::select! {
        started = start(&config, state.as_mut(), &mut credentials, node_thread) => started?,
        // The start may wait for its certificate.
        () = signals.end() => return Ok(()),
    };
    tokio::spawn(log_incomplete_join(node.clone()));
    let http = listeners.http();
    if let Some(http) = http {
        announce_metrics(http, &config, &node).map_err(Failure::failed)?;
    }
    let stored = state.map(|State { keys, peers, .. }| {
        let (seeds, configured) = watch::channel(config.node.seeds().to_vec());
        tokio::spawn(peers.follow(
            node.clone(),
            configured,
            config.node.protocol().dead_node_grace_period(),
        ));
        Stored { keys, seeds }
    });
    let control = match &stored {
        Some(stored) => control_router_with(node.clone(), stored.keys.clone()),
        None => control_router(node.clone()),
    };
    let doctor = doctor::router(node.clone(), args.config.clone(), args.flags.clone());
    let served = listeners.serve(&config.admin, &node, control.merge(doctor));
    // The node runs even if standard output is closed.
    let _ = announce(&config, &node, http, args.json);
    service::ready();

    let mut running = Running { config, node, log, credentials, stored };
    let end = running.until_end(&mut signals, args).await;
    service::stopping();
    let ended = match end {
        End::Closed(reason) => Err(Failure::failed(format!("the node has stopped: {reason}"))),
        End::DemoIsGone => Ok(()),
        // Waits until peers have confirmed.
        End::Left => running.stop(true).await,
        End::Signal => {
            let leaves = running.config.on_sigterm == OnSigterm::Leave;
            tokio::select! {
                stopped = running.stop(leaves) => stopped,
                () = signals.end() => {
                    tracing::warn!("second signal: stopping now; others may mark this node dead");
                    Ok(())
                }
            }
        }
    };
    served.end().await;
    ended
}

fn log_warnings(config: &Config) {
    for warning in &config.warnings {
        tracing::warn!("{}", output::printable(warning));
    }
}

async fn log_incomplete_join(node: ChitchatHandle) {
    if let Ok(report) = node.joined().await
        && !report.incomplete.is_empty()
    {
        let nodes: Vec<_> = report.incomplete.iter().take(10).collect();
        tracing::warn!(
            count = report.incomplete.len(),
            ?nodes,
            "joined without the state of some nodes"
        );
    }
}

fn announce(
    config: &Config,
    node: &ChitchatHandle,
    http: Option<SocketAddr>,
    json: bool,
) -> Result<(), Failure> {
    let id = node.id();
    let started = Started {
        cluster_id: config.node.cluster_id(),
        node_id: &id.node_id,
        generation_id: id.generation_id,
        transport: config.transport.name(),
        listen: node.local_addrs(),
        socket: &config.admin.socket,
        http,
    };
    if json {
        return output::json(&started);
    }
    let name = Style::Bold.paint(&output::printable(started.node_id));
    let cluster = output::printable(started.cluster_id);
    output::line(&format!("{name} of cluster {cluster} is running"))?;
    let listen: Vec<String> = started.listen.iter().map(ToString::to_string).collect();
    output::line(&format!("  listens   {} ({})", listen.join(", "), started.transport))?;
    output::line(&format!("  commands  --socket {}", started.socket.display()))?;
    match http {
        // Browsers cannot open an unspecified address.
        Some(http) if http.ip().is_unspecified() => {
            output::line(&format!("  page      http://localhost:{}/", http.port()))
        }
        Some(http) => output::line(&format!("  page      http://{http}/")),
        None => Ok(()),
    }
}

/// The running node and its current configuration.
struct Running {
    config: Config,
    node: ChitchatHandle,
    log: Log,
    credentials: Credentials,
    stored: Option<Stored>,
}

/// With a state folder, a reload goes through these.
struct Stored {
    keys: Arc<StoredKeys>,
    /// The configured seeds, to which the stored peers are added.
    seeds: watch::Sender<Vec<String>>,
}

impl Running {
    async fn until_end(&mut self, signals: &mut Signals, args: &Args) -> End {
        let node = self.node.clone();
        let mut watcher = node.live_nodes_watcher();
        let left = watcher.wait_for(|state| {
            state.self_state().is_some_and(|node| node.status() == NodeStatus::Left)
        });
        let mut left = std::pin::pin!(left);
        let demo_is_gone = async {
            match &args.demo_folder {
                Some(folder) => demo::wait_and_clean_up(folder).await,
                None => std::future::pending().await,
            }
        };
        let mut demo_is_gone = std::pin::pin!(demo_is_gone);
        let mut watchdog = service::watchdog();
        let interval = self.config.node.protocol().gossip_interval;
        let mut progress = Progress::new(interval, Instant::now());
        loop {
            tokio::select! {
                reason = node.closed() => return End::Closed(reason),
                Ok(_) = &mut left => return End::Left,
                () = &mut demo_is_gone => return End::DemoIsGone,
                _ = signals.hang_up.recv() => self.reload(args),
                _ = signals.terminate.recv() => return End::Signal,
                _ = signals.interrupt.recv() => return End::Signal,
                _ = watchdog.tick() => {
                    if progress.record(node.stats().protocol.rounds, Instant::now()) {
                        service::still_alive();
                    }
                }
            }
        }
    }

    /// Reloads the configuration, and applies what can be changed at runtime.
    fn reload(&mut self, args: &Args) {
        service::reloading();
        match Config::load(args.config.as_deref(), &args.flags) {
            Ok(new) => self.apply(new),
            Err(error) => tracing::error!(%error, "the previous configuration stays in use"),
        }
        service::ready();
    }

    fn apply(&mut self, new: Config) {
        for name in new.values.differences(&self.config.values) {
            if !matches!(name, "log" | "seeds") && !self.credentials.reloads(name) {
                tracing::warn!(setting = name, "this change takes effect after a restart");
            }
        }
        self.log.set_level(&new.log);
        log_warnings(&new);
        self.credentials.reload(&new);
        self.apply_keys(&new.keys);
        if let Some(stored) = &self.stored {
            stored.seeds.send_replace(new.node.seeds().to_vec());
        } else if let Err(error) = self.node.set_seeds(new.node.seeds()) {
            tracing::error!(%error, "the previous seeds stay in use");
        }
        self.config = new;
        tracing::info!("configuration reloaded");
    }

    /// Applies only keys that changed in the configuration, so that keys set by clients are kept.
    fn apply_keys(&self, new: &BTreeMap<String, String>) {
        let old = &self.config.keys;
        let gone = old.keys().filter(|key| !new.contains_key(*key));
        let changed = new.iter().filter(|(key, value)| old.get(*key) != Some(value));
        let deleted = gone.map(|key| (key, None));
        for (key, value) in deleted.chain(changed.map(|(key, value)| (key, Some(&**value)))) {
            let apply = || {
                let written =
                    value.map_or_else(|| self.node.delete(key), |value| self.node.set(key, value));
                written.map(drop).map_err(io::Error::other)
            };
            let written = match &self.stored {
                Some(stored) => stored.keys.reconfigure(key, value, apply),
                None => apply(),
            };
            if let Err(error) = written {
                tracing::error!(key, %error, "cannot set a key from the configuration");
            }
        }
    }

    async fn stop(&self, leaves: bool) -> Result<(), Failure> {
        if leaves {
            match self.node.leave().await {
                Ok(LeaveOutcome { confirmed, needed, .. }) => {
                    tracing::info!(confirmed, needed, "left the cluster");
                }
                Err(error) => tracing::warn!(%error, "others may mark this node dead"),
            }
        }
        self.node.shutdown().await.map_err(Failure::failed)
    }
}
