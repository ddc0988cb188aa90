//! `chitchat reload`.

use clap::Args;
use hyper::Method;

use crate::agent::{RELOAD_PATH, Reloaded};
use crate::client::{Client, Target};
use crate::exit::Failure;
use crate::output;

/// Make the agent reload its configuration and credentials, and wait for the result.
///
/// This does the same as SIGHUP, but exits with code 1 if the agent rejects any part of the change.
/// Settings that need a restart are named in a warning.
#[derive(Args)]
pub(crate) struct ReloadArgs {
    /// Print JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    target: Target,
}

pub(crate) async fn reload(args: &ReloadArgs) -> Result<(), Failure> {
    let reloaded: Reloaded =
        Client::new(&args.target).request(Method::POST, RELOAD_PATH, String::new()).await?;

    if !reloaded.awaiting_restart.is_empty() {
        let names = reloaded.awaiting_restart.join("`, `");
        output::notice(&format!("warning: changes to `{names}` take effect after a restart"));
    }
    if args.json { output::json(&reloaded) } else { Ok(()) }
}
