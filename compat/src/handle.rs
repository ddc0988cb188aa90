//! Starts and stops a node.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{anyhow, bail};
use chitchat::__internal::{stealable, vacate_lifo_slot};
use tokio::sync::{Mutex, mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::copies::NativeCopies;
use crate::earlier_runs::EarlierRuns;
use crate::task::{ViewUpdater, Writer, keep_resolving, resolve};
use crate::transport::Transport;
use crate::transport::start::{Nodes, Plan};
use crate::{Chitchat, ChitchatConfig, ChitchatId};

/// How long a shutdown waits for the view's lock, which its caller may be holding.
const LAST_FLUSH_TIMEOUT: Duration = Duration::from_millis(100);

/// Starts a node on this transport. It runs until its handle is shut down or dropped.
///
/// # Errors
///
/// If the transport cannot be opened, an id is invalid, or an initial key-value exceeds a
/// [limit](crate#limits).
pub async fn spawn_chitchat(
    config: ChitchatConfig,
    initial_key_values: Vec<(String, String)>,
    transport: &dyn Transport,
) -> anyhow::Result<ChitchatHandle> {
    let (settings, predicate) = config.split(initial_key_values);
    let seeds = settings.addresses.seeds.clone();
    let seed_addrs = watch::Sender::new(resolve(&seeds).await);
    let view = Arc::new(Mutex::new(Chitchat::new(&settings, predicate, seed_addrs.subscribe())));
    let id = settings.id.clone();
    let dead_node_grace_period = settings.detector.dead_node_grace_period;
    let nodes = transport.start(Plan::new(settings)).await?;

    view.lock().await.writes.connect(&nodes.native);
    let writer = Writer { node: nodes.native.clone() };
    let mut updater = ViewUpdater {
        view: Arc::clone(&view),
        writer: writer.clone(),
        copies: NativeCopies::default(),
        earlier_runs: EarlierRuns::new(&nodes.native, dead_node_grace_period)?,
        #[cfg(feature = "bridge")]
        old: nodes.old.as_ref().map(crate::bridge::OldCopies::new),
    };
    updater.update().await;

    let mut tasks = JoinSet::new();
    tasks.spawn(stealable(updater.run()));
    tasks.spawn(async move { keep_resolving(&seeds, seed_addrs).await });

    let (commands, received) = mpsc::unbounded_channel();
    let (end, ended) = watch::channel(None);
    let supervised_view = Arc::clone(&view);
    tokio::spawn(async move {
        let outcome = stealable(supervise(&nodes, &supervised_view, received, tasks)).await;
        nodes.stop().await;
        end.send_replace(Some(outcome.map_err(|error| format!("{error:#}"))));
    });
    vacate_lifo_slot();
    Ok(ChitchatHandle { id, view, writer, commands, ended })
}

enum Command {
    Gossip(SocketAddr),
    Shutdown,
    Abort,
}

/// Returns when the node must stop. A panic in one of the program's callbacks stops it too, because
/// the view would no longer be updated.
async fn supervise(
    nodes: &Nodes,
    view: &Mutex<Chitchat>,
    mut commands: mpsc::UnboundedReceiver<Command>,
    mut tasks: JoinSet<!>,
) -> anyhow::Result<()> {
    loop {
        tokio::select! {
            biased;
            command = commands.recv() => match command {
                Some(Command::Gossip(addr)) => nodes.gossip(addr),
                Some(Command::Shutdown) | None => break,
                Some(Command::Abort) => {
                    nodes.native.abort().await;
                    bail!("the node was aborted");
                }
            },
            outcome = nodes.ended() => return outcome,
            Some(Err(error)) = tasks.join_next() => return Err(error.into()),
        }
    }

    // Apply the last writes, so that the node hands them over as it stops.
    if let Ok(view) = timeout(LAST_FLUSH_TIMEOUT, view.lock()).await {
        view.writes.flush(&nodes.native, &|_| true);
    }
    Ok(())
}

/// A running node, which stops when this is dropped.
pub struct ChitchatHandle {
    id: ChitchatId,
    view: Arc<Mutex<Chitchat>>,
    writer: Writer,
    commands: mpsc::UnboundedSender<Command>,
    ended: watch::Receiver<Option<Result<(), String>>>,
}

impl ChitchatHandle {
    /// This node's id, as configured.
    pub fn chitchat_id(&self) -> &ChitchatId {
        &self.id
    }

    /// The node's view of the cluster.
    pub fn chitchat(&self) -> Arc<Mutex<Chitchat>> {
        Arc::clone(&self.view)
    }

    /// Calls `action` under the lock. The [native node](Self::native) has its writes when this
    /// returns.
    pub async fn with_chitchat<F, T>(&self, mut action: F) -> T
    where
        F: FnMut(&mut Chitchat) -> T,
    {
        let mut view = self.view.lock().await;
        let outcome = action(&mut view);
        self.writer.flush(&view);
        outcome
    }

    /// The node that runs behind this handle, to port a program step by step. Writes through either
    /// handle show in both, and the later write of a key wins. A
    /// [leave](chitchat::ChitchatHandle::leave) first applies all earlier writes. On a bridge, the
    /// native snapshots have only the new cluster.
    pub fn native(&self) -> &chitchat::ChitchatHandle {
        &self.writer.node
    }

    /// Starts to gossip with the node at this address, without waiting for it. On a bridge, it is
    /// an address of the old cluster.
    ///
    /// # Errors
    ///
    /// If the node has stopped.
    pub fn gossip(&self, addr: SocketAddr) -> anyhow::Result<()> {
        self.send(Command::Gossip(addr))
    }

    /// Stops the node once a peer has its last write, and waits until its ports are free.
    ///
    /// Other nodes see a failure, unless it has
    /// [left](chitchat::ChitchatHandle::leave) before.
    ///
    /// # Errors
    ///
    /// If the node had failed, or was aborted.
    pub async fn shutdown(self) -> anyhow::Result<()> {
        self.initiate_shutdown().ok();
        self.termination_watcher().await
    }

    /// Stops the node, without waiting.
    ///
    /// # Errors
    ///
    /// If the node has stopped.
    pub fn initiate_shutdown(&self) -> anyhow::Result<()> {
        self.send(Command::Shutdown)
    }

    /// Stops the node without waiting, and makes its end count as a failure.
    pub fn abort(&self) {
        self.send(Command::Abort).ok();
    }

    /// Waits until the node has stopped. Returns an error if it failed, or was aborted.
    pub fn termination_watcher(&self) -> impl Future<Output = anyhow::Result<()>> + use<> {
        let mut ended = self.ended.clone();
        async move {
            let outcome =
                ended.wait_for(Option::is_some).await.ok().and_then(|outcome| outcome.clone());
            match outcome {
                Some(Ok(())) => Ok(()),
                Some(Err(message)) => Err(anyhow!(message)),
                None => Err(anyhow!("the node's runtime has stopped")),
            }
        }
    }

    fn send(&self, command: Command) -> anyhow::Result<()> {
        self.commands.send(command).map_err(|_| anyhow!("the node has stopped; start a new one"))
    }
}
