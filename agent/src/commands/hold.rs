//! `chitchat hold`: a key that ends with its service.

mod orphans;
mod signals;

use std::ffi::OsString;
use std::io::{self, ErrorKind};
use std::os::unix::process::ExitStatusExt as _;
use std::process::{Command, ExitStatus};
use std::time::Duration;

use chitchat_admin::__internal::{HELD_FOR, HOLDER};
use chitchat_admin::api::{Node, WriteResult};
use clap::Args;
use hyper::Method;
use rustix::process::{Pid, Signal};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use self::orphans::Orphans;
use self::signals::Forwarder;
use super::child::{self, Exits};
use super::keys::{key_path, warn_if_held_back};
use crate::client::{Client, SocketId, Target, encoded};
use crate::config::parse::duration;
use crate::exit::Failure;
use crate::output;
use crate::platform::{self, Signals};

/// Shorter times would need renewals faster than a busy host can promise.
const MIN_TTL: Duration = Duration::from_secs(1);
/// So many renewals fit into the time to live, so that one may fail.
const RENEWALS_PER_TTL: u32 = 3;
/// Time between attempts while the agent is away.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// Time between checks whether the key needs a write before its next renewal.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long the exit waits for an agent that hangs. The key expires anyway.
const MAX_CLEAN_UP: Duration = Duration::from_secs(5);

/// Run a command, and keep a key set for as long as it runs.
///
/// The key is renewed while the command runs, even across agent restarts, and is deleted when the
/// command exits. If `hold` itself is killed, the key expires.
///
/// `hold` forwards signals to the command. On Linux, a signal that stops the command also reaches
/// the processes that outlive it. `hold` exits with the command's exit code, with 127 if the command
/// does not exist, or with 126 if it cannot start.
#[derive(Args)]
#[command(
    after_help = "Example:\n  chitchat hold service/web 10.0.0.7:8080 -- ./server --port 8080"
)]
pub(crate) struct HoldArgs {
    /// The key to set
    key: String,
    /// The value of the key
    value: String,
    /// The command and its arguments, after `--`. It runs without a shell.
    #[arg(last = true, required = true, value_name = "COMMAND")]
    command: Vec<OsString>,
    /// Time to live of the key after each renewal; at least 1s.
    #[arg(long, value_name = "TIME", value_parser = time_to_live, default_value = "10s")]
    ttl: Duration,
    /// On a signal to stop, delete the key first, and forward the signal after this time.
    ///
    /// This lets clients move away before the command closes its port. It applies to TERM, INT and
    /// QUIT, and without a terminal to WINCH. A second such signal is forwarded immediately. If
    /// the command still runs 10s after QUIT or WINCH, the key is set again, unless it has another
    /// value, or Linux shows that the command has closed a listening socket.
    #[arg(long, value_name = "TIME", value_parser = duration)]
    drain: Option<Duration>,
    #[command(flatten)]
    target: Target,
}

fn time_to_live(text: &str) -> Result<Duration, String> {
    let ttl = duration(text)?;
    if ttl < MIN_TTL {
        Err("the time to live is too short to renew; use at least 1s".into())
    } else {
        Ok(ttl)
    }
}

pub(crate) async fn hold(args: &HoldArgs) -> Result<(), Failure> {
    let Some((program, arguments)) = args.command.split_first() else {
        return Err(Failure::usage("the command is missing; pass it after --"));
    };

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

    let ended = run(child::command(program, arguments), &mut key, args.drain).await;
    key.release().await;

    // Use the same exit codes as a shell.
    let status = ended.map_err(|error| {
        let code = if error.kind() == ErrorKind::NotFound { 127 } else { 126 };
        Failure::new(code, format!("cannot run {}: {error}; check the command", program.display()))
    })?;
    match status.code().or(status.signal().map(|signal| 128 + signal)) {
        Some(0) => Ok(()),
        code => Err(Failure::new(code.and_then(|it| it.try_into().ok()).unwrap_or(u8::MAX), "")),
    }
}

/// Controls the task that renews and finally deletes the key.
struct HeldKey<'a> {
    name: &'a str,
    lease: Lease,
    stop: Option<oneshot::Sender<()>>,
    renewals: Option<JoinHandle<Result<(), Failure>>>,
}

impl HeldKey<'_> {
    fn start_renewals(&mut self) {
        let (stop, stopped) = oneshot::channel();
        self.stop = Some(stop);
        self.renewals = Some(tokio::spawn(self.lease.clone().keep(stopped)));
    }

    /// Sets the key again after a drain.
    fn restore(&mut self) {
        self.lease = self.lease.restored();
        self.start_renewals();
    }

    /// Deletes the key, unless an earlier call has. Cancel-safe.
    async fn release(&mut self) {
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

    async fn drain(&mut self, time: Duration) {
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

/// Runs the command until it exits, and forwards signals to it. If one of them has stopped it, this
/// also deletes the key and stops the remaining processes.
async fn run(
    mut command: Command,
    key: &mut HeldKey<'_>,
    drain: Option<Duration>,
) -> io::Result<ExitStatus> {
    let signals =
        [Signal::TERM, Signal::INT, Signal::QUIT, Signal::USR1, Signal::USR2, Signal::WINCH];
    let mut signals = Signals::new(&signals)?;
    platform::take_over_stop_signals();

    let mut exits = Exits::new()?;
    let orphans = Orphans::adopt();
    let pid = Pid::from_child(&command.spawn()?);
    // Only now, so that a command under `nohup` inherits that it is ignored.
    let _ = signals.add(Signal::HUP);

    let mut forwarder = Forwarder::new(&mut signals, pid);
    let status = tokio::select! {
        biased;
        status = exit_status(pid, &mut exits) => status,
        never = forwarder.run(key, drain) => match never {},
    };

    if let Some(signal) = forwarder.cause_of(status).await {
        key.release().await;
        orphans.stop(signal, &mut signals, &mut exits).await;
    }
    Ok(status)
}

/// Waits for the command, and reaps other children in the meantime.
async fn exit_status(command: Pid, exits: &mut Exits) -> ExitStatus {
    loop {
        let (pid, status) = exits.next().await;
        if pid == command {
            return status;
        }
    }
}
