//! `chitchat agent`: runs a node.

mod admin;
mod check;
mod condition;
mod config_source;
mod credentials;
mod file_checks;
mod handover;
mod http;
mod journal;
mod log;
mod progress;
mod reload;
mod reload_route;
mod run;
mod service;
mod start;

use std::path::PathBuf;

use tokio::signal::unix::{SignalKind, signal};

pub(crate) use self::config_source::WITH_CHANGES;
pub(crate) use self::file_checks::FileChecks;
pub(crate) use self::reload::Reloaded;
pub(crate) use self::reload_route::RELOAD_PATH;
use crate::config::{Config, Flags, LogFormat};
use crate::exit::Failure;
use crate::output::printable;
use crate::runtime::block_on_with_node_thread;

/// Run a node until it is stopped.
///
/// Settings come from a TOML file, environment variables and flags. Environment variables override
/// the file, and flags override both.
#[derive(clap::Args)]
#[command(after_help = EXAMPLE)]
pub(crate) struct Args {
    /// Configuration file [default: /etc/chitchat/chitchat.toml, if it exists]
    #[arg(short, long, value_name = "FILE", env = "CHITCHAT_CONFIG", hide_env_values = true)]
    config: Option<PathBuf>,
    /// Validate and print the configuration and certificates, then exit.
    #[arg(long)]
    check: bool,
    /// Print JSON.
    #[arg(long)]
    json: bool,
    /// For nodes of the demo: report to it, exit when it ends, and remove this folder.
    #[arg(long, hide = true)]
    demo_folder: Option<PathBuf>,
    #[command(flatten)]
    flags: Flags,
}

const EXAMPLE: &str = r#"Example of a configuration file:
  cluster = "prod"
  listen = ["0.0.0.0:7280", "[::]:7280"]
  seeds = ["seed.example.org:7280"]
  [tls]
  ca = "ca.pem"
  cert = "node.pem"
  key = "node.key"
  [keys]
  role = "indexer""#;

pub(crate) fn run(args: &Args) -> Result<(), Failure> {
    let ended = if args.check {
        let checked = load(args).and_then(|config| check::run(&config, args.json));
        checked.map_err(|failure| report(failure, LogFormat::Text))
    } else {
        load_and_run(args)
    };
    service::flush();
    ended
}

fn load(args: &Args) -> Result<Config, Failure> {
    Ok(Config::load(args.config.as_deref(), &args.flags)?)
}

fn load_and_run(args: &Args) -> Result<(), Failure> {
    let mut log_format = None;
    let mut handover = None;
    let ended = block_on_with_node_thread(async |node_thread| {
        // An early SIGHUP would kill the process. The other signals should, while a file hangs.
        let hang_up = signal(SignalKind::hangup()).map_err(Failure::failed)?;
        let config = load(args)?;
        log_format = Some(config.log_format);
        handover = run::run(config, args, hang_up, node_thread).await?;
        Ok(())
    });
    if let Some(handover) = handover {
        handover.finish();
    }

    let salvage = || LogFormat::salvage(args.config.as_deref(), &args.flags);
    ended.map_err(|failure| report(failure, log_format.unwrap_or_else(salvage)))
}

/// Shows why the agent exits, in `systemctl status` and as the last line of the log.
fn report(failure: Failure, format: LogFormat) -> Failure {
    if failure.has_message() {
        let text = printable(&failure.to_string());
        service::status(&text);
        log::write_fatal(&text, format);
    }
    failure.without_message()
}
