//! Runs the agent: starts the node and its servers, handles signals, and shuts down.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use chitchat::tls::NodeTls;
use chitchat::{ChitchatHandle, CloseReason, LeaveOutcome, NodeStatus};
use chitchat_admin::Admin;
use serde::Serialize;
use tokio::runtime::Handle;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::{JoinError, JoinSet};

use super::admin::{Listeners, full_access};
use super::condition::{MAX_START, Reporter};
use super::config_source::ConfigSource;
use super::credentials::Credentials;
use super::file_checks::FileChecks;
use super::handover::Handover;
use super::log::Log;
use super::progress::Progress;
use super::reload::{Reloader, Stored, log_warnings};
use super::start::start;
use super::{Args, reload_route, service};
use crate::config::{Config, OnSigterm};
use crate::exit::Failure;
use crate::output::{self, Style};
use crate::runtime::first_panic;
use crate::state::{self, PeerRemover, State};
use crate::{demo, doctor, platform};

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
    fn new(hang_up: Signal) -> Result<Signals, Failure> {
        let listen = |kind| signal(kind).map_err(Failure::failed);
        Ok(Signals {
            terminate: listen(SignalKind::terminate())?,
            interrupt: listen(SignalKind::interrupt())?,
            hang_up,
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

/// Waits for a Ctrl-C that is meant to cut a leave short.
///
/// A wrapper that forwards a signal to the agent, in the same process group, makes it arrive twice.
/// Supervisors may also repeat SIGTERM, and use SIGKILL when their time is up.
async fn second_interrupt(mut interrupt: impl AsyncFnMut() -> Option<()>) {
    let earliest = tokio::time::Instant::now() + Duration::from_secs(1);
    while interrupt().await.is_some() && tokio::time::Instant::now() < earliest {}
}

/// Why the node stops.
enum End {
    Signal,
    /// A client made it leave its cluster.
    Left,
    Closed(CloseReason),
    /// A task of the agent has panicked.
    Panicked(JoinError),
    DemoIsGone,
}

pub(super) async fn run(
    config: Config,
    args: &Args,
    hang_up: Signal,
    node_thread: &Handle,
) -> Result<Option<Handover>, Failure> {
    let start_deadline = tokio::time::Instant::now() + MAX_START;
    let log = Log::start(&config.log, config.log_format);
    log_warnings(&config);

    let credentials = Credentials::load(&config)?;
    let tls = credentials.of_node(&config);
    let mut state = State::open(&config, tls.as_ref())?;
    let listeners = Listeners::open(&config.admin).await?;
    let http = listeners.http();
    // Before starting the node, because an early signal would otherwise end the process without
    // announcing the leave.
    let mut signals = Signals::new(hang_up)?;
    platform::take_over_stop_signals();

    let node = tokio::select! {
        started = start(&config, state.as_mut(), &credentials, http, node_thread) => started?,
        // The start may wait for a tentative address.
        () = signals.end() => return Ok(None),
    };

    let mut tasks = JoinSet::new();
    tasks.spawn(service::keep_retrying());
    tasks.spawn(log_incomplete_join(node.clone()));

    let config = Arc::new(config);
    let in_effect = watch::Sender::new(Arc::clone(&config));
    let remover = state.as_ref().map(|state| state.peers.remover());
    let stored = state.map(|state| start_storing(state, &in_effect, tls, &node, &mut tasks));
    let store = stored.as_ref().map(|stored| Arc::clone(&stored.store));

    let admin = Admin::new(node.clone(), store.clone().map(|store| store as _));
    let file_checks = FileChecks {
        admin: admin.clone(),
        source: Arc::new(ConfigSource::new(args.config.clone(), args.flags.clone())),
        in_effect: in_effect.subscribe(),
        tls: credentials.tls(),
        store,
    };
    tasks.spawn(file_checks.clone().run());

    let doctor = doctor::router(node.clone(), file_checks.clone());
    let (reload, reload_requests) = reload_route::router(node.clone());
    let mut served = listeners.serve(&config.admin, &admin, doctor.merge(reload), remover.clone());
    // The node runs even if standard output is closed.
    let _ = announce(&config, &node, http, args.json);

    let reload_error = watch::Sender::new(None);
    let reporter = Reporter {
        node: node.clone(),
        admin: admin.clone(),
        access: full_access(&config.admin),
        reload_error: reload_error.subscribe(),
    };
    let (started, has_started) = oneshot::channel();
    let reporter = tasks.spawn(reporter.run(started, start_deadline));

    // From here on, a reload can replace it.
    drop(config);
    let reloader = Arc::new(Reloader {
        node: node.clone(),
        admin,
        log_level: log.level(),
        credentials,
        file_checks,
        stored,
        in_effect,
    });
    let running = Running { node, reloader, reload_error };
    let end = tokio::select! {
        end = running.until_end(&mut signals, reload_requests, has_started, args) => end,
        panic = first_panic(&mut tasks) => End::Panicked(panic),
        panic = served.panicked() => End::Panicked(panic),
    };

    reporter.abort();
    service::stopping();
    let may_kill_client = matches!(end, End::Left) && platform::has_visitor();
    let ended = match end {
        End::Closed(reason) => Err(Failure::failed(format!("the node has stopped: {reason}"))),
        End::Panicked(panic) => Err(Failure::failed(format!("{panic}; report this bug"))),
        End::DemoIsGone => Ok(()),
        End::Left => running.finish_leave(remover).await,
        End::Signal => {
            let action = running.reloader.in_effect.borrow().on_sigterm;
            tokio::select! {
                stopped = running.stop(action) => stopped,
                () = second_interrupt(async || signals.interrupt.recv().await) => {
                    tracing::warn!("second signal: stopping now; others may mark this node dead");
                    Ok(())
                }
            }
        }
    };

    if may_kill_client {
        let socket = served.end_keeping_socket().await;
        let stored = running.reloader.stored.as_ref();
        let store = stored.map_or_else(Weak::new, |stored| Arc::downgrade(&stored.store));
        return ended.map(|()| Some(Handover { socket, store }));
    }
    served.end().await;
    ended.map(|()| None)
}

/// Spawns the tasks that keep the state directory up to date, and returns the handles for reloads.
fn start_storing(
    state: State,
    in_effect: &watch::Sender<Arc<Config>>,
    tls: Option<NodeTls>,
    node: &ChitchatHandle,
    tasks: &mut JoinSet<()>,
) -> Stored {
    let State { store, peers, .. } = state;
    tasks.spawn(state::follow_owner(Arc::clone(&store), in_effect.subscribe(), tls));
    tasks.spawn(state::keep_tidy(Arc::clone(&store)));
    tasks.spawn(state::store_expiring(Arc::clone(&store)));

    let config = in_effect.borrow();
    let (seeds, configured) = watch::channel(config.node.seeds().to_vec());
    tasks.spawn(peers.follow(node.clone(), configured));
    Stored { store, seeds }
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
    output::line(&format!("Node \"{name}\" is running in cluster \"{cluster}\""))?;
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

/// Waits for a reason to reload, and returns the request if it is not SIGHUP.
async fn next_reload(
    hang_up: &mut Signal,
    requests: &mut mpsc::Receiver<reload_route::Request>,
) -> Option<reload_route::Request> {
    tokio::select! {
        _ = hang_up.recv() => None,
        Some(request) = requests.recv() => Some(request),
    }
}

/// The running node.
struct Running {
    node: ChitchatHandle,
    reloader: Arc<Reloader>,
    reload_error: watch::Sender<Option<String>>,
}

impl Running {
    /// Handles reloads and notifies the service manager, until the agent has a reason to stop.
    async fn until_end(
        &self,
        signals: &mut Signals,
        mut reload_requests: mpsc::Receiver<reload_route::Request>,
        mut started: oneshot::Receiver<()>,
        args: &Args,
    ) -> End {
        let node = self.node.clone();
        let mut watcher = node.live_nodes_watcher();
        let left = watcher.wait_for(|state| {
            state.self_state().is_some_and(|node| node.status() == NodeStatus::Left)
        });
        let mut left = std::pin::pin!(left);

        let demo_is_gone = async {
            match &args.demo_folder {
                Some(folder) => demo::serve_parent(&node, folder).await,
                None => std::future::pending().await,
            }
        };
        let mut demo_is_gone = std::pin::pin!(demo_is_gone);

        let mut watchdog = service::watchdog();
        let interval = node.gossip_interval();
        let mut progress = Progress::new(interval, Instant::now());
        let mut has_started = false;
        // A further SIGHUP or request waits for the running reload.
        let mut reloading = JoinSet::new();
        let mut requester = None;

        loop {
            tokio::select! {
                reason = node.closed() => return End::Closed(reason),
                Ok(_) = &mut left => return End::Left,
                () = &mut demo_is_gone => return End::DemoIsGone,
                _ = &mut started, if !has_started => {
                    has_started = true;
                    service::ready();
                }
                request = next_reload(&mut signals.hang_up, &mut reload_requests),
                    if reloading.is_empty() =>
                {
                    requester = request;
                    if has_started {
                        service::reloading();
                    }
                    reloading.spawn(Arc::clone(&self.reloader).reload());
                }
                Some(ended) = reloading.join_next() => {
                    let outcome = ended.unwrap_or_else(|panic| Err(panic.to_string()));
                    self.reload_error.send_replace(outcome.as_ref().err().cloned());
                    if has_started {
                        service::ready();
                    }
                    if let Some(requester) = requester.take() {
                        // The client may have gone.
                        let _ = requester.send(outcome);
                    }
                }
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

    /// Waits until peers have confirmed a client's leave, and then stops the node.
    async fn finish_leave(&self, remover: Option<PeerRemover>) -> Result<(), Failure> {
        let remove_peers = async {
            if let Some(remover) = remover {
                remover.remove_all_after_leave(&self.node).await;
            }
        };
        tokio::join!(self.stop(OnSigterm::Leave), remove_peers).0
    }

    /// Stops the node, and meanwhile stores the keys that it would otherwise lose.
    async fn stop(&self, action: OnSigterm) -> Result<(), Failure> {
        let Reloader { stored, admin, .. } = &*self.reloader;
        let store = async {
            if let Some(Stored { store, .. }) = stored {
                state::store_at_stop(store, admin).await;
            }
        };
        // The first poll of the former makes the node refuse further writes.
        tokio::join!(self.stop_node(action), store).0
    }

    /// Shuts the node down, after leaving the cluster if `action` says so.
    async fn stop_node(&self, action: OnSigterm) -> Result<(), Failure> {
        if action == OnSigterm::Leave {
            match self.node.leave().await {
                Ok(LeaveOutcome { confirmed: 0, needed: 1.., .. }) => tracing::warn!(
                    "no peer has confirmed the leave; others may mark this node dead, and lack its \
                     last writes"
                ),
                Ok(LeaveOutcome { confirmed: 0, .. }) => {
                    tracing::info!("left the cluster; no node that stays is within reach");
                }
                Ok(LeaveOutcome { confirmed, needed, .. }) => {
                    tracing::info!(confirmed, needed, "left the cluster");
                }
                Err(error) => tracing::warn!(%error, "others may mark this node dead"),
            }
        }

        self.node.shutdown().await.map_err(Failure::failed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn interrupts_within_the_first_second_do_not_cut_a_leave_short() {
        let mut received = 0;
        second_interrupt(async || {
            tokio::time::sleep(Duration::from_millis(400)).await;
            received += 1;
            Some(())
        })
        .await;

        assert_eq!(received, 3);
    }
}
