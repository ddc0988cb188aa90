//! `chitchat leave`.

use std::time::Duration;

use chitchat_admin::api::Left;
use clap::Args;
use hyper::Method;
use rustix::process::{Pid, getppid};
use tokio::time::timeout;

use crate::client::{Client, Target};
use crate::exit::Failure;
use crate::{output, platform};

/// The process behind the socket may keep running, if it is a proxy or embeds the node.
const EXIT_TIMEOUT: Duration = Duration::from_secs(5);

/// Leave the cluster gracefully and stop the agent.
///
/// Waits up to 5s for the agent to exit, so that another one can start immediately.
#[derive(Args)]
pub(crate) struct LeaveArgs {
    /// Print JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    target: Target,
}

pub(crate) async fn leave(args: &LeaveArgs) -> Result<(), Failure> {
    let client = Client::new(&args.target);
    let (left, agent) = client.request_with_pid(Method::POST, "/v1/leave", String::new()).await?;
    let printed = print(&left, args.json);

    if let Some(agent) = agent.filter(|agent| !may_die_with(*agent)) {
        // The node has left either way.
        let _ = timeout(EXIT_TIMEOUT, platform::process_exit(agent)).await;
    }
    printed
}

/// The exit of a container's agent kills the other processes in it, which would make this command
/// fail. Under `docker exec`, the parent is outside the container.
fn may_die_with(agent: Pid) -> bool {
    agent.is_init() || getppid().is_none()
}

fn print(left: &Left, json: bool) -> Result<(), Failure> {
    if json {
        output::json(left)
    } else if left.confirmed == 0 && left.needed > 0 {
        output::line(
            "The node has left, but no peer confirmed it. Others may mark it dead, and miss its \
             last writes.",
        )
    } else if left.confirmed < left.needed {
        output::line(&format!(
            "The node has left. Only {} of {} peers confirmed it, so some may mark it dead for a \
             while.",
            left.confirmed, left.needed
        ))
    } else if left.needed == 0 {
        output::line("The node has left. No remaining member was reachable.")
    } else {
        output::line("The node has left, and its peers have confirmed it.")
    }
}
