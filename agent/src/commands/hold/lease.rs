//! Sets, renews and deletes the key at the agent.

use std::mem;
use std::time::Duration;

use chitchat_admin::__internal::{HELD_FOR, HOLDER, INTENT, Intent};
use chitchat_admin::api::{ProblemKind, WriteResult};
use hyper::Method;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::HoldArgs;
use super::state::{Event, State};
use crate::client::Client;
use crate::commands::keys::{key_path, warn_if_held_back};
use crate::exit::Failure;
use crate::output;

/// So many renewals fit into the time to live, so that one may fail.
const RENEWALS_PER_TTL: u32 = 3;
/// Time between attempts while the agent is away.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// Time between the requests that tell the agent that this holder still runs.
const CONFIRM_INTERVAL: Duration = Duration::from_secs(1);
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

        if state.is_listed() {
            lease.send(Intent::Acquire).await?;
        } else {
            lease.validate().await?;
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
            stop_awaiting_deletion(&self.awaits_deletion, self.name);
        }
    }

    /// Returns whether the attempt has finished.
    async fn delete_within(&self, limit: Duration) -> bool {
        self.apply(Event::Stopping);
        let mut awaits_deletion = self.awaits_deletion.subscribe();
        timeout(limit, awaits_deletion.wait_for(|awaits| !awaits)).await.is_ok()
    }
}

/// The attempts continue for as long as `hold` runs.
fn stop_awaiting_deletion(awaits_deletion: &watch::Sender<bool>, key: &str) {
    if awaits_deletion.send_replace(false) {
        output::notice(&format!(
            "warning: cannot delete the key {key:?}; it may stay until its time to live ends"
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
    /// Whether the key was sent, and no deletion has succeeded since.
    may_be_set: bool,
    /// `None` until the key is set for the first time.
    renewed_at: Option<Instant>,
    /// Whether a newer holder or another client has taken the key.
    is_displaced: bool,
    /// Why the agent did not replicate the last write.
    held_back: Option<ProblemKind>,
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
            may_be_set: false,
            renewed_at: None,
            is_displaced: false,
            held_back: None,
        })
    }

    /// Sends one request at a time, and never cancels one, so that none overtakes another.
    async fn follow(mut self, mut states: watch::Receiver<State>) {
        while states.has_changed().is_ok() {
            if states.borrow_and_update().is_listed() {
                self.keep(&mut states).await;
            } else if self.may_be_set {
                if self.delete().await.is_err() {
                    stop_awaiting_deletion(&self.awaits_deletion, &self.key);
                    sleep(RETRY_INTERVAL).await;
                }
            } else {
                let _ = states.changed().await;
            }
        }
    }

    /// Renews the key for as long as it is listed.
    ///
    /// An open connection could replace the confirmations. However, the agent limits its
    /// connections, so many holders would lock out `watch` and other commands.
    async fn keep(&mut self, states: &mut watch::Receiver<State>) {
        let mut is_failing = false;
        let mut pause = if self.may_be_set { self.next_request_in() } else { Duration::ZERO };
        loop {
            tokio::select! {
                biased;
                _ = states.wait_for(|state| !state.is_listed()) => return,
                () = sleep(pause) => {}
            }

            let sent = self.send(self.next_intent()).await;
            match (&sent, is_failing) {
                (Err(error), false) => output::notice(&format!("{error}; trying again")),
                (Ok(()), true) if !self.is_displaced => output::notice(&"the key is set again"),
                _ => {}
            }
            is_failing = sent.is_err();
            pause = if is_failing { RETRY_INTERVAL } else { self.next_request_in() };
        }
    }

    fn renewal_in(&self) -> Duration {
        self.renewed_at.map_or(Duration::ZERO, |at| self.interval.saturating_sub(at.elapsed()))
    }

    fn next_request_in(&self) -> Duration {
        self.renewal_in().min(CONFIRM_INTERVAL)
    }

    fn next_intent(&self) -> Intent {
        if self.renewed_at.is_none() {
            Intent::Acquire
        } else if self.renewal_in().is_zero() {
            Intent::Renew
        } else {
            Intent::Confirm
        }
    }

    /// Fails if the agent would reject the key or its value.
    async fn validate(&self) -> Result<(), Failure> {
        let path = format!("{}&check=true", self.set_path);
        let _: WriteResult = self.client.request(Method::PUT, &path, self.value.clone()).await?;
        Ok(())
    }

    async fn send(&mut self, intent: Intent) -> Result<(), Failure> {
        self.may_be_set = true;
        self.awaits_deletion.send_replace(true);

        let sent_at = Instant::now();
        let held_for = self.held_since.elapsed().as_millis().try_into().unwrap_or(u64::MAX);
        let client = self.client.clone().with_header(HELD_FOR, held_for);
        let client = client.with_header(INTENT, intent as u64);
        let written: WriteResult =
            client.request(Method::PUT, &self.set_path, self.value.clone()).await?;

        if intent != Intent::Confirm {
            self.renewed_at = Some(sent_at);
        }
        self.report_displaced(written.held);
        if mem::replace(&mut self.held_back, written.held_back) != written.held_back {
            warn_if_held_back(&self.client, self.held_back).await;
        }
        Ok(())
    }

    /// Says when another client takes the key, and when this one gets it back.
    fn report_displaced(&mut self, is_displaced: bool) {
        let key = &self.key;
        match (self.is_displaced, is_displaced) {
            (false, true) => output::notice(&format!(
                "warning: the key {key:?} has the value of a newer `chitchat hold`, or another \
                 client has changed it; give each its own key, or restart this one to take it back"
            )),
            (true, false) => output::notice(&format!("the key {key:?} has this value again")),
            _ => {}
        }
        self.is_displaced = is_displaced;
    }

    async fn delete(&mut self) -> Result<(), Failure> {
        let _: WriteResult =
            self.client.request(Method::DELETE, &self.delete_path, String::new()).await?;
        self.may_be_set = false;
        self.awaits_deletion.send_replace(false);
        Ok(())
    }
}
