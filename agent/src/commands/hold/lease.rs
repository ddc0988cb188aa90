//! Sets, renews and deletes the key at the agent.

use std::time::Duration;

use chitchat_admin::__internal::{HELD_FOR, HOLDER};
use chitchat_admin::api::{Node, WriteResult};
use hyper::Method;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::HoldArgs;
use super::state::{Event, State, Wanted};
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
/// How long a signal waits for the deletion of the key.
const MAX_SIGNAL_DELAY: Duration = Duration::from_millis(100);
/// How long the exit waits for an agent that hangs. The key expires anyway.
const MAX_CLEAN_UP: Duration = Duration::from_secs(5);

/// Controls the task that makes the key follow the state.
pub(super) struct HeldKey<'a> {
    pub(super) name: &'a str,
    state: watch::Sender<State>,
    /// Whether the key was set, and no deletion has succeeded or failed since.
    awaits_deletion: watch::Sender<bool>,
}

impl HeldKey<'_> {
    /// Sets the key, unless it has to wait for a check. Fails if the agent does not accept it.
    pub(super) async fn new(args: &HoldArgs) -> Result<HeldKey<'_>, Failure> {
        let state = State::new(args.check.is_given());
        let mut lease = Lease::new(args)?;

        if state.wanted() == Wanted::Deleted {
            lease.delete().await?;
        } else {
            let written = lease.set().await?;
            warn_if_held_back(&lease.client, written.held_back).await;
        }

        let (state, states) = watch::channel(state);
        let awaits_deletion = lease.awaits_deletion.clone();
        tokio::spawn(lease.follow(states));
        Ok(HeldKey { name: &args.key, state, awaits_deletion })
    }

    pub(super) fn state(&self) -> State {
        *self.state.borrow()
    }

    pub(super) fn apply(&self, event: Event) {
        self.state.send_modify(|state| *state = state.after(event));
    }

    /// Deletes the key, but waits only briefly for that. Cancel-safe.
    pub(super) async fn withdraw(&self) {
        self.delete_within(MAX_SIGNAL_DELAY).await;
    }

    /// Deletes the key, and warns if the agent hangs. Cancel-safe.
    pub(super) async fn release(&self) {
        if !self.delete_within(MAX_CLEAN_UP).await {
            give_up_deletion(&self.awaits_deletion, self.name);
        }
    }

    /// Returns whether the attempt has finished.
    async fn delete_within(&self, limit: Duration) -> bool {
        self.apply(Event::Stopping);
        let mut awaits_deletion = self.awaits_deletion.subscribe();
        timeout(limit, awaits_deletion.wait_for(|awaits| !awaits)).await.is_ok()
    }
}

fn give_up_deletion(awaits_deletion: &watch::Sender<bool>, key: &str) {
    if awaits_deletion.send_replace(false) {
        output::notice(&format!(
            "warning: cannot delete the key {key:?}; it will expire after its time to live"
        ));
    }
}

struct Lease {
    client: Client,
    held_since: Instant,
    key: String,
    set_path: String,
    delete_path: String,
    value: String,
    interval: Duration,
    awaits_deletion: watch::Sender<bool>,
    /// Whether it leaves any other value alone.
    is_yielding: bool,
    /// Whether the key has the value of a newer holder.
    is_superseded: bool,
    /// The agent's socket just before the last request.
    socket: Option<SocketId>,
}

impl Lease {
    fn new(args: &HoldArgs) -> Result<Lease, Failure> {
        let holder = getrandom::u64().map_err(Failure::failed)?;
        Ok(Lease {
            client: Client::new(&args.target).with_header(HOLDER, holder),
            held_since: Instant::now(),
            key: args.key.clone(),
            set_path: key_path(&args.key, Some(args.ttl))?,
            delete_path: key_path(&args.key, None)?,
            value: args.value.clone(),
            interval: args.ttl / RENEWALS_PER_TTL,
            awaits_deletion: watch::Sender::new(false),
            is_yielding: false,
            is_superseded: false,
            socket: None,
        })
    }

    /// Sends one request at a time, and never cancels one, so that none overtakes another.
    async fn follow(mut self, mut states: watch::Receiver<State>) {
        while states.has_changed().is_ok() {
            let wanted = states.borrow_and_update().wanted();
            if wanted != Wanted::Deleted {
                self.is_yielding = wanted == Wanted::SetUnlessTaken;
                self.keep(&mut states, wanted).await;
            } else if *self.awaits_deletion.borrow() {
                if self.delete().await.is_err() {
                    give_up_deletion(&self.awaits_deletion, &self.key);
                }
            } else {
                let _ = states.changed().await;
            }
        }
    }

    async fn delete(&mut self) -> Result<(), Failure> {
        if !self.must_yield().await? {
            let _: WriteResult =
                self.client.request(Method::DELETE, &self.delete_path, String::new()).await?;
        }
        self.awaits_deletion.send_replace(false);
        self.is_superseded = false;
        Ok(())
    }

    async fn set(&mut self) -> Result<WriteResult, Failure> {
        self.awaits_deletion.send_replace(true);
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
        if !self.is_yielding {
            return Ok(false);
        }

        let node: Node =
            self.client.get(&format!("/v1/self?prefix={}", encoded(&self.key))).await?;
        Ok(node.keys.get(&self.key).is_some_and(|value| *value != self.value))
    }

    /// Returns `None` if the lease yields to another value.
    async fn renew(&mut self) -> Result<Option<WriteResult>, Failure> {
        self.socket = self.client.socket_id();
        self.awaits_deletion.send_replace(true);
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

    /// Renews the key for as long as it is `wanted`.
    async fn keep(&mut self, states: &mut watch::Receiver<State>, wanted: Wanted) {
        let (mut is_failing, mut held_back) = (false, None);
        let is_set = *self.awaits_deletion.borrow();
        let mut pause = if is_set { self.interval } else { Duration::ZERO };
        loop {
            tokio::select! {
                biased;
                _ = states.wait_for(|state| state.wanted() != wanted) => return,
                () = sleep(pause) => {}
                () = self.agent_changed() => {}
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
    }
}
