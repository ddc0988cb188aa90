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
/// The node tries for up to 15s to have peers confirm the leave and its last writes. The command
/// exits with code 1 if none does, unless no other member remains. Either way, it waits up to 5s
/// for the agent to stop, so that another one can start immediately. After a confirmed leave, the
/// agent drops its stored peers, so it only rejoins through its configured seeds.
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
    let reported = report(&left, args.json);

    // If the agent is its container's first process, no other one can start there.
    if let Some(agent) = agent.filter(|agent| !agent.is_init()) {
        // The node has left either way.
        let _ = timeout(EXIT_TIMEOUT, stopped(agent, &client, socket)).await;
    }
    reported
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

fn report(left: &Left, json: bool) -> Result<(), Failure> {
    let is_unconfirmed = left.confirmed == 0 && left.needed > 0;
    let printed = if json {
        output::json(left)
    } else if is_unconfirmed {
        Ok(())
    } else {
        output::line(&summary(left))
    };

    // A closed output counts as success, so the verdict comes first.
    if is_unconfirmed {
        return Err(Failure::failed(
            "the node has left, but no peer confirmed it, so others may mark it dead and miss its \
             last writes; check `chitchat members` on another node",
        ));
    }
    printed
}

fn summary(left: &Left) -> String {
    if left.confirmed < left.needed {
        format!(
            "The node has left. Only {} of {} peers confirmed it, so some may mark it dead for a \
             while.",
            left.confirmed, left.needed
        )
    } else if left.needed == 0 {
        "The node has left. No remaining member was reachable.".to_owned()
    } else {
        "The node has left, and its peers have confirmed it.".to_owned()
    }
}
