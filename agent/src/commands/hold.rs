//! `chitchat hold`: a key that ends with its service.

mod check;
mod lease;
mod orphans;
mod signals;
mod state;

use std::ffi::OsString;
use std::io::{self, ErrorKind};
use std::os::unix::process::ExitStatusExt as _;
use std::process::{Command, ExitStatus};
use std::time::Duration;

use clap::Args;
use rustix::process::{Pid, Signal};

use self::check::CheckArgs;
use self::lease::HeldKey;
use self::orphans::Orphans;
use self::signals::Forwarder;
use super::child::{self, Exits, Reaper};
use crate::client::Target;
use crate::config::parse::duration;
use crate::exit::Failure;
use crate::platform::{self, Signals};

/// Shorter times would need renewals faster than a busy host can promise.
const MIN_TTL: Duration = Duration::from_secs(1);

/// Run a command, and keep a key set for as long as it runs.
///
/// The key is renewed while the command runs, even across agent restarts, and is deleted when the
/// command exits, or before TERM or INT is forwarded. With a check, the key is set only while that
/// passes. If `hold` itself is killed, the key expires.
///
/// `hold` forwards signals to the command. On Linux, a signal that stops the command also reaches
/// the processes that outlive it. `hold` exits with the command's exit code, with 127 if the command
/// does not exist, or with 126 if it cannot start.
#[derive(Args)]
#[command(
    after_help = "Example:\n  chitchat hold service/web 10.0.0.7:8080 --check http://10.0.0.7:8080/health -- ./server"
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
    check: CheckArgs,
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

    let key = HeldKey::new(args).await?;

    let ended = run(child::command(program, arguments), &key, args).await;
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

/// Runs the command and its check until it exits, and forwards signals to it. If one of them has
/// stopped it, this also stops the remaining processes.
async fn run(mut command: Command, key: &HeldKey<'_>, args: &HoldArgs) -> io::Result<ExitStatus> {
    let signals =
        [Signal::TERM, Signal::INT, Signal::QUIT, Signal::USR1, Signal::USR2, Signal::WINCH];
    let mut signals = Signals::new(&signals)?;
    platform::take_over_stop_signals();

    let (mut exits, reaper) = (Exits::new()?, Reaper::default());
    let orphans = Orphans::adopt();
    let pid = Pid::from_child(&command.spawn()?);
    // Only now, so that a command under `nohup` inherits that it is ignored.
    let _ = signals.add(Signal::HUP);

    let mut forwarder = Forwarder::new(&mut signals, pid);
    let status = tokio::select! {
        biased;
        never = reaper.run(&mut exits) => never,
        status = reaper.exit_of(pid) => status.map_err(io::Error::other)?,
        never = forwarder.run(key, args.drain) => never,
        never = args.check.run(key, &reaper) => never,
    };
    key.withdraw().await;

    if let Some(cause) = forwarder.cause_of(status).await {
        orphans.stop(cause, &mut signals, &mut exits).await;
    }
    Ok(status)
}
