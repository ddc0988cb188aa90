//! `chitchat ready`.

use chitchat_admin::api::NodeCondition;
use clap::Args;

use crate::client::{Client, Target};
use crate::exit::Failure;
use crate::output;

/// Check whether the node is ready, for health checks and scripts.
///
/// Gives the same result as the HTTP route /ready. If the node is not ready, prints the reason and
/// exits with code 1.
#[derive(Args)]
pub(crate) struct ReadyArgs {
    /// Print JSON, with all of the node's problems.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    target: Target,
}

pub(crate) async fn ready(args: &ReadyArgs) -> Result<(), Failure> {
    let condition: NodeCondition = Client::new(&args.target).get("/v1/condition").await?;
    let problem = condition.problems.first();

    let printed = match problem {
        _ if args.json => output::json(&condition),
        _ if !condition.ready => Ok(()),
        Some(problem) => output::line(&output::printable(&format!("ready: {}", problem.reason))),
        None => output::line("ready"),
    };

    // A closed output counts as success, so the verdict comes first.
    match problem {
        _ if condition.ready => printed,
        Some(problem) => Err(Failure::failed(format!("not ready: {problem}"))),
        None => Err(Failure::failed("not ready")),
    }
}
