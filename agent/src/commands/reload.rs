//! `chitchat reload`.

use std::path::Path;

use clap::Args;
use hyper::Method;

use crate::agent::{RELOAD_PATH, Reloaded};
use crate::client::{Client, Target};
use crate::config::paths::{agent_file, socket_in};
use crate::config::{Config, ConfigError, Flags};
use crate::exit::Failure;
use crate::{doctor, output};

/// Make the agent reload its configuration and credentials, and wait for the result.
///
/// This does the same as SIGHUP, but exits with code 1 if the agent rejects any part of the change.
/// It prints the agent's warnings, and names the settings that need a restart.
#[derive(Args)]
pub(crate) struct ReloadArgs {
    /// Print JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    target: Target,
}

pub(crate) async fn reload(args: &ReloadArgs) -> Result<(), Failure> {
    let file = agent_file().filter(|_| !args.target.is_named());
    if let Some(file) = &file {
        require_known_socket(file)?;
    }

    let client = Client::new(&args.target);
    let reloaded: Reloaded = match client.request(Method::POST, RELOAD_PATH, String::new()).await {
        Err(failure) if failure.is_unreachable() && client.socket_id().is_none() => {
            return Err(file.as_deref().and_then(moved_socket).unwrap_or(failure));
        }
        result => result?,
    };

    for warning in &reloaded.warnings {
        output::notice(&format!("warning: {warning}"));
    }
    if !reloaded.awaiting_restart.is_empty() {
        let names = reloaded.awaiting_restart.join("`, `");
        output::notice(&format!("warning: changes to `{names}` take effect after a restart"));
    }
    if args.json { output::json(&reloaded) } else { Ok(()) }
}

/// Fails if an error in the file may hide its socket. The default one may be another agent's.
fn require_known_socket(file: &Path) -> Result<(), Failure> {
    match socket_in(file) {
        // Often only the agent may read its file.
        Ok(_) | Err(ConfigError::Unreadable { .. }) => Ok(()),
        Err(error) => Err(Failure::failed(error)),
    }
}

/// Explains why there is no socket, if the file's agent seems to be running.
fn moved_socket(file: &Path) -> Option<Failure> {
    let config = Config::load(Some(file), &Flags::from_environment()).ok()?;
    doctor::has_listener(&config).then(|| {
        Failure::failed(format!(
            "the agent's port is in use, but {} does not exist; if you have changed `socket` in \
             [admin], restart the agent, or specify its previous socket with --socket",
            config.admin.socket.display()
        ))
    })
}
