//! `chitchat leave`.

use chitchat_admin::api::Left;
use clap::Args;
use hyper::Method;

use crate::client::{Client, Target};
use crate::exit::Failure;
use crate::output;

/// Leave the cluster gracefully and stop the agent.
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
    let left: Left = client.request(Method::POST, "/v1/leave", String::new()).await?;
    if args.json {
        output::json(&left)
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
