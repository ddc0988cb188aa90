//! `chitchat join`.

use chitchat_admin::api::Contact;
use clap::Args;
use hyper::Method;

use crate::client::{Client, Target, encoded};
use crate::config::parse;
use crate::exit::Failure;
use crate::output;

/// Join a cluster by contacting the given addresses, and report which nodes replied.
///
/// Succeeds if at least one node replies. The addresses do not become seeds, but the agent finds
/// the cluster again after a restart through the peers that it stores.
#[derive(Args)]
pub(crate) struct JoinArgs {
    /// HOST or HOST:PORT of a node [default port: 7280]
    #[arg(required = true, value_name = "ADDRESS")]
    addresses: Vec<String>,
    /// Print JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    target: Target,
}

pub(crate) async fn join(args: &JoinArgs) -> Result<(), Failure> {
    let mut parameters = Vec::new();
    for address in args.addresses.iter().flat_map(|text| parse::split_addresses(text)) {
        let address = parse::seed(&parse::with_port(address)).map_err(Failure::usage)?;
        parameters.push(format!("address={}", encoded(&address)));
    }
    let path = format!("/v1/join?{}", parameters.join("&"));
    let contacts: Vec<Contact> =
        Client::new(&args.target).request_with_lookups(Method::POST, &path).await?;
    if args.json {
        output::json(&contacts)?;
    } else {
        for Contact { address, node_id, error, .. } in &contacts {
            let replied = node_id.as_ref().map(|node_id| format!("{node_id} replied at {address}"));
            output::line(&output::printable(
                replied.as_ref().or(error.as_ref()).unwrap_or(address),
            ))?;
        }
    }
    if contacts.iter().all(|contact| contact.node_id.is_none()) {
        return Err(Failure::failed("no other node has replied"));
    }
    Ok(())
}
