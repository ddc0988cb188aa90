//! `chitchat forget`.

use chitchat_admin::api::Forgotten;
use clap::Args;
use hyper::Method;

use super::node_in_path;
use crate::client::{Client, Target};
use crate::exit::Failure;
use crate::output;

/// Remove a dead node from the whole cluster without waiting for the grace period.
///
/// The grace period is one day by default. Members that can still reach the node keep it, and it
/// rejoins immediately if it restarts.
#[derive(Args)]
pub(crate) struct ForgetArgs {
    /// A node that is dead or has left, or the id or address of a stored peer
    node: String,
    /// Print JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    target: Target,
}

pub(crate) async fn forget(args: &ForgetArgs) -> Result<(), Failure> {
    let path = format!("/v1/forget/{}", node_in_path(&args.node)?);
    let forgotten: Forgotten =
        Client::new(&args.target).request(Method::POST, &path, String::new()).await?;
    if args.json { output::json(&forgotten) } else { Ok(()) }
}
