//! Sets, renews and deletes the key at the agent.

use std::time::Duration;

use chitchat_admin::__internal::{HELD_FOR, HOLDER};
use chitchat_admin::api::{Node, WriteResult};
use hyper::Method;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use super::HoldArgs;
use crate::client::{Client, SocketId, encoded};
use crate::commands::keys::{key_path, warn_if_held_back};
use crate::exit::Failure;
use crate::output;

/// So many renewals fit into the time to live, so that one may fail.
const RENEWALS_PER_TTL: u32 = 3;
/// Time between attempts while the agent is away.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// Time between checks whether the key needs a write before its next renewal.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long the exit waits for an agent that hangs. The key expires anyway.
const MAX_CLEAN_UP: Duration = Duration::from_secs(5);

/// Controls the task that renews and finally deletes the key.
pub(super) struct HeldKey<'a> {
    pub(super) name: &'a str,
    lease: Lease,
    stop: Option<oneshot::Sender<()>>,
    renewals: Option<JoinHandle<Result<(), Failure>>>,
}

impl HeldKey<'_> {
    pub(super) async fn set(args: &HoldArgs) -> Result<HeldKey<'_>, Failure> {
        let holder = getrandom::u64().map_err(Failure::failed)?;
        let mut lease = Lease {
            client: Client::new(&args.target).with_header(HOLDER, holder),
            holder,
            held_since: Instant::now(),
            key: args.key.clone(),
            set_path: key_path(&args.key, Some(args.ttl))?,
            delete_path: key_path(&args.key, None)?,
            value: args.value.clone(),
            interval: args.ttl / RENEWALS_PER_TTL,
            is_restored: false,
            is_sent: false,
            is_superseded: false,
            socket: None,
        };

        // Set the key first, so that the command does not start if it is rejected.
        let written = lease.set().await?;
        warn_if_held_back(&lease.client, written.held_back).await;

        let mut key = HeldKey { name: &args.key, lease, stop: None, renewals: None };
        key.start_renewals();
        Ok(key)
    }

    fn start_renewals(&mut self) {
        let (stop, stopped) = oneshot::channel();
        self.stop = Some(stop);
        self.renewals = Some(tokio::spawn(self.lease.clone().keep(stopped)));
    }

    /// Sets the key again after a drain.
    pub(super) fn restore(&mut self) {
        self.lease = self.lease.restored();
        self.start_renewals();
    }

    /// Deletes the key, unless an earlier call has. Cancel-safe.
    pub(super) async fn release(&mut self) {
        drop(self.stop.take());
        let Some(renewals) = &mut self.renewals else { return };
        let deleted = timeout(MAX_CLEAN_UP, renewals).await;
        self.renewals = None;

        if !matches!(deleted, Ok(Ok(Ok(())))) {
            output::notice(&format!(
                "warning: cannot delete the key {:?}; it will expire after its time to live",
                self.name
            ));
        }
    }

    pub(super) async fn drain(&mut self, time: Duration) {
        self.release().await;
        sleep(time).await;
    }
}

#[derive(Clone)]
struct Lease {
    client: Client,
    holder: u64,
    held_since: Instant,
    key: String,
    set_path: String,
    delete_path: String,
    value: String,
    interval: Duration,
    /// Whether it follows a drain. The command may only be slow to stop, so the lease yields to
    /// any other value, such as that of the command's replacement.
    is_restored: bool,
    is_sent: bool,
    /// Whether the key has the value of a newer holder.
    is_superseded: bool,
    /// The agent's socket just before the last request.
    socket: Option<SocketId>,
}

impl Lease {
    /// A lease that no agent has received yet, so [`keep`](Self::keep) writes it immediately. It has
    /// another holder, so that a late deletion of this one does not affect it.
    fn restored(&self) -> Lease {
        let holder = self.holder.wrapping_add(1);
        let client = self.client.clone().with_header(HOLDER, holder);
        Lease { client, holder, is_restored: true, is_sent: false, ..self.clone() }
    }

    async fn set(&mut self) -> Result<WriteResult, Failure> {
        self.is_sent = true;
        self.socket = self.client.socket_id();

        let held_for = self.held_since.elapsed().as_millis().try_into().unwrap_or(u64::MAX);
        let client = self.client.clone().with_header(HELD_FOR, held_for);
        let written: WriteResult =
            client.request(Method::PUT, &self.set_path, self.value.clone()).await?;
        self.report_superseded(written.held);
        Ok(written)
    }

    /// Says when a newer holder takes the key, and when this one gets it back.
    fn report_superseded(&mut self, is_superseded: bool) {
        let key = &self.key;
        match (self.is_superseded, is_superseded) {
            (false, true) => output::notice(&format!(
                "warning: the key {key:?} has the value of a newer `chitchat hold` for as long as \
                 that runs; to list both, give each its own key"
            )),
            (true, false) => output::notice(&format!("the key {key:?} has this value again")),
            _ => {}
        }
        self.is_superseded = is_superseded;
    }

    /// Whether the key has a value that this lease must neither replace nor delete.
    async fn must_yield(&self) -> Result<bool, Failure> {
        if !self.is_restored {
            return Ok(false);
        }

        let node: Node =
            self.client.get(&format!("/v1/self?prefix={}", encoded(&self.key))).await?;
        Ok(node.keys.get(&self.key).is_some_and(|value| *value != self.value))
    }

    /// Returns `None` if the lease yields to another value.
    async fn renew(&mut self) -> Result<Option<WriteResult>, Failure> {
        self.socket = self.client.socket_id();
        if self.must_yield().await? { Ok(None) } else { self.set().await.map(Some) }
    }

    /// Waits until the agent that got the last request has stopped or was replaced.
    ///
    /// An open connection would show that sooner. However, the agent limits its connections, so
    /// many holders would lock out `watch` and other commands.
    async fn agent_changed(&self) {
        while self.client.socket_id() == self.socket {
            sleep(CHECK_INTERVAL).await;
        }
    }

    /// Renews the key until it is told to stop, and deletes it then. A renewal is never cancelled,
    /// or it could overtake the deletion.
    async fn keep(mut self, mut stopped: oneshot::Receiver<()>) -> Result<(), Failure> {
        let (mut is_failing, mut held_back) = (false, None);
        let mut pause = if self.is_sent { self.interval } else { Duration::ZERO };
        loop {
            tokio::select! {
                () = sleep(pause) => {}
                () = self.agent_changed() => {}
                _ = &mut stopped => break,
            }

            let renewed = self.renew().await;
            match (&renewed, is_failing) {
                (Err(error), false) => output::notice(&format!("{error}; trying again")),
                (Ok(Some(_)), true) => output::notice(&"the key is set again"),
                _ => {}
            }
            is_failing = renewed.is_err();
            pause = match renewed {
                Ok(Some(_)) => self.interval,
                Ok(None) => self.interval.min(CHECK_INTERVAL),
                Err(_) => RETRY_INTERVAL,
            };

            if let Ok(Some(written)) = renewed
                && std::mem::replace(&mut held_back, written.held_back) != written.held_back
            {
                warn_if_held_back(&self.client, held_back).await;
            }
        }

        if !self.is_sent || self.must_yield().await? {
            return Ok(());
        }
        let deleted = self.client.request(Method::DELETE, &self.delete_path, String::new());
        deleted.await.map(|_: WriteResult| ())
    }
}
