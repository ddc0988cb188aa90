//! `chitchat leave`.

use std::time::Duration;

use chitchat_admin::api::Left;
use clap::Args;
use hyper::Method;
use rustix::process::Pid;
use tokio::time::{sleep, timeout};

use crate::client::{Client, SocketId, Target};
use crate::exit::Failure;
use crate::{output, platform};

/// The process behind the socket may keep running, if it is a proxy or embeds the node.
const EXIT_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Leave the cluster gracefully and stop the agent.
///
/// Waits up to 5s for the agent to stop, so that another one can start immediately.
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
    let socket = client.socket_id();
    let (left, agent) = client.request_with_pid(Method::POST, "/v1/leave", String::new()).await?;
    let printed = print(&left, args.json);

    // If the agent is its container's first process, no other one can start there.
    if let Some(agent) = agent.filter(|agent| !agent.is_init()) {
        // The node has left either way.
        let _ = timeout(EXIT_TIMEOUT, stopped(agent, &client, socket)).await;
    }
    printed
}

/// Waits until the agent has released its ports and its state directory.
async fn stopped(agent: Pid, client: &Client, socket: Option<SocketId>) {
    if !platform::is_visiting(agent) {
        return platform::process_exit(agent).await;
    }

    // The agent's exit could kill this command. See `agent::handover`.
    while client.socket_id() == socket {
        sleep(POLL_INTERVAL).await;
    }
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
