//! Starts a node, and supervises the task that runs its *driver*: the loop that connects the
//! protocol's state machine to the transport.

use std::sync::Arc;

use chitchat_protocol::__internal::value_limit_warning;
use chitchat_protocol::Node;
use chitchat_transport::__internal::catch_panic;
use chitchat_transport::__internal::streams::Streams;
use chitchat_transport::{OpenOptions, Transport};
use futures_core::future::BoxFuture;
use tracing::Instrument as _;

use crate::driver::{Driver, issue_credential, run_broadcasts};
use crate::handle::ChitchatHandle;
use crate::handle::environment::Spawner;
use crate::shared::Shared;
use crate::system::clock::{Clock, WallClock, is_virtual_time};
use crate::system::link::{Receiver, Sender};
use crate::system::stealable::{stealable, vacate_lifo_slot};
use crate::system::watchdog::{self, Task};
use crate::types::config::ChitchatConfig;
use crate::types::error::{CloseReason, ConfigError, SpawnError};

/// Starts a node on the given transport, and returns a handle to it.
///
/// The node runs as a task on the current tokio runtime, until you call
/// [`shutdown`](ChitchatHandle::shutdown) or drop the last handle.
///
/// This returns as soon as the node is listening. To wait for the cluster's state, call
/// [`synced`](ChitchatHandle::synced). On Linux, startup waits up to 30 s for IPv6 listen addresses
/// that are still tentative.
///
/// ```
/// use chitchat::ChitchatConfig;
/// use chitchat::transport::memory::MemoryNetwork;
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let network = MemoryNetwork::new(7); // for tests; in production, use `quic` or `udp`
/// let config = ChitchatConfig::builder("my-cluster", "node-1").listen(["0.0.0.0:0"]).build()?;
/// let node = chitchat::spawn(config, network.transport()).await?;
/// assert_eq!(node.id().node_id.as_str(), "node-1");
/// node.shutdown().await?;
/// # Ok(())
/// # }
/// ```
///
/// # Errors
///
/// Returns a [`SpawnError`] if there is no tokio runtime, the transport cannot be opened, or the
/// configuration exceeds the transport's limits. No socket stays open.
pub async fn spawn<T: Transport>(
    config: ChitchatConfig,
    transport: T,
) -> Result<ChitchatHandle, SpawnError> {
    let runtime = tokio::runtime::Handle::try_current().map_err(|_| SpawnError::NoRuntime)?;
    // Only the node's task owns this, or a handle would keep the descriptors of a stopped runtime open.
    let runtime = Arc::new(runtime);
    let weak = Arc::downgrade(&runtime);
    let spawner = Box::new(move |task| drop(weak.upgrade().map(|runtime| runtime.spawn(task))));

    let (handle, task) = prepare(config, transport, spawner).await?;
    let task = watchdog::watch(task, handle.gossip_interval());
    tokio::spawn(async move {
        task.await;
        drop(runtime);
    });
    vacate_lifo_slot();
    Ok(handle)
}

/// Opens the transport and creates the node, without running its task.
pub(crate) async fn prepare<T: Transport>(
    config: ChitchatConfig,
    transport: T,
    spawner: Spawner,
) -> Result<(ChitchatHandle, Task), SpawnError> {
    let ChitchatConfig { protocol, listen, .. } = &config;
    // Use the level `error`, so that no log filter disables the span.
    let span = tracing::error_span!("chitchat", node_id = %protocol.node_id);

    let node_id = Arc::clone(protocol.node_id.as_arc());
    let mut options = OpenOptions::new(Arc::clone(&protocol.cluster_id), node_id, listen.clone());
    options.advertise.clone_from(&protocol.advertise_addrs);

    crate::system::host::wait_until_usable(&options.listen).instrument(span.clone()).await;
    let offer = options.streams.clone();
    let (sender, receiver) = transport.open(options).instrument(span.clone()).await?;
    create(config, Arc::new(sender), Box::new(receiver), offer.take(), spawner, span).await
}

/// Creates a node on an open transport, which is closed if this fails.
///
/// This returns a boxed future, so that it is compiled here instead of in every application.
fn create(
    config: ChitchatConfig,
    sender: Arc<dyn Sender>,
    receiver: Box<dyn Receiver>,
    streams: Option<Arc<Streams>>,
    spawner: Spawner,
    span: tracing::Span,
) -> BoxFuture<'static, Result<(ChitchatHandle, Task), SpawnError>> {
    Box::pin(async move {
        let ChitchatConfig { mut protocol, seeds, seeds_interval, event_capacity, .. } = config;
        let random_seed = match config.random_seed {
            Some(seed) => seed,
            None => getrandom::u64().map_err(|error| SpawnError::Randomness(error.into()))?,
        };

        let local_addrs = sender.local_addrs();
        protocol.bound_addrs.clone_from(&local_addrs);
        protocol.certificate = sender.certificate();
        let clock = if config.tokio_clock { Clock::tokio() } else { Clock::system() };
        let wall_clock = match config.wall_clock_ms {
            Some(start_ms) => WallClock::Simulated { start_ms: start_ms.into() },
            None => WallClock::Host,
        };
        protocol.wall_clock_ms = wall_clock.ms(clock);
        let mut node = Node::new(protocol, sender.limits(), random_seed, clock.now())
            .map_err(ConfigError::Protocol)?;

        // A secure transport has a notary, which certifies the key that signs this node's state.
        if let Some(notary) = sender.notary() {
            node.set_notary(Arc::clone(&notary), clock.now());
            // Get the credential now, so that peers accept the node's first message.
            if let Some(claim) = node.poll_claim() {
                let issued = issue_credential(notary, claim.clone()).instrument(span.clone()).await;
                node.set_credential(&claim, issued, clock.now());
            }
        }

        span.in_scope(|| {
            let generation_id = node.id().generation_id;
            // Only with a notary does the node reject messages from unverified peers.
            let authenticated = sender.notary().is_some();
            tracing::info!(
                generation_id, listening = ?local_addrs, ?seeds, authenticated, "node started"
            );

            if config.warns_of_value_limit
                && let Some(warning) = value_limit_warning(node.config(), sender.limits())
            {
                tracing::warn!("{warning}");
            }
            if !config.tokio_clock && is_virtual_time() {
                tracing::warn!(
                    "tokio's clock has been paused, but this node follows real time, so its \
                     timeouts do not pass; call `tokio_clock()` on its configuration builder"
                );
            }
        });

        let weak_sender = Arc::downgrade(&sender);
        let shared = Arc::new(
            Shared::new(
                node,
                clock,
                wall_clock,
                event_capacity,
                local_addrs,
                weak_sender,
                span.clone(),
            )
            .with_streams(streams),
        );
        let has_wall_clock = config.wall_clock_ms.is_none();
        let driver = Driver::new(
            Arc::clone(&shared),
            sender,
            receiver,
            &seeds,
            seeds_interval,
            has_wall_clock,
        );

        // Created here, because the task may be dropped before it starts.
        let close_on_drop = CloseOnDrop(Arc::clone(&shared));
        let task: Task = Box::pin(supervise(close_on_drop, driver).instrument(span));
        Ok((ChitchatHandle::new(shared, spawner), task))
    })
}

/// Marks the node as stopped when its task is dropped, so that no reader waits forever.
struct CloseOnDrop(Arc<Shared>);

impl Drop for CloseOnDrop {
    fn drop(&mut self) {
        // Has no effect if there is already a reason. Otherwise the runtime dropped the task.
        self.0.close(CloseReason::RuntimeStopped);
    }
}

/// Runs the driver and the background work for broadcasts in one task.
///
/// When the driver stops or either of them panics, this closes the node with that reason.
async fn supervise(close_on_drop: CloseOnDrop, driver: Driver) {
    let broadcasts = stealable(run_broadcasts(Arc::clone(&close_on_drop.0)));
    let driver = Box::pin(async {
        tokio::select! {
            biased;
            never = broadcasts => never,
            reason = driver.run() => reason,
        }
    });

    // This drops the driver, so the transport closes before the node is marked as stopped.
    let outcome = catch_panic(driver).await;
    close_on_drop.0.close(outcome.unwrap_or_else(|panic| CloseReason::Panicked(panic.into())));
}
