//! `chitchat broadcast`.

use std::io::{IsTerminal as _, Read as _};
use std::time::Duration;

use chitchat_admin::api::BroadcastSent;
use clap::Args;
use hyper::Method;

use super::keys::{ttl_query, warn_if_held_back};
use crate::client::{Client, Target, encoded};
use crate::config::parse::duration;
use crate::exit::Failure;
use crate::output;

/// Broadcast a message to all nodes. Use `watch --topic` to receive it.
///
/// Once the message has reached one node that stays up, it is delivered to every node that is
/// connected before it expires, even if the sender crashes, leaves or restarts.
#[derive(Args)]
pub(crate) struct BroadcastArgs {
    /// The topic, up to 255 bytes
    topic: String,
    /// The message text, up to 32 KiB [default: read from standard input]
    text: Option<String>,
    /// How long the message remains available for delivery, up to 1h [default: 1min]
    #[arg(long, value_name = "TIME", value_parser = duration)]
    ttl: Option<Duration>,
    /// Print JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    target: Target,
}

pub(crate) async fn broadcast(args: &BroadcastArgs) -> Result<(), Failure> {
    let path = topic_path(&args.topic)? + &ttl_query(args.ttl);
    let text = args.text.clone().map_or_else(read_text, Ok)?;
    let client = Client::new(&args.target);
    let sent: BroadcastSent = client.request(Method::POST, &path, text).await?;
    warn_if_held_back(&client, sent.held_back).await;
    if args.json { output::json(&sent) } else { Ok(()) }
}

pub(super) fn topic_path(topic: &str) -> Result<String, Failure> {
    let limit = chitchat::Broadcast::MAX_TOPIC_LEN;
    if !(1..=limit).contains(&topic.len()) {
        let len = topic.len();
        return Err(Failure::usage(format!(
            "the topic is {len} bytes; choose one of 1 to {limit} bytes"
        )));
    }
    Ok(format!("/v1/broadcasts/{}", encoded(topic)))
}

fn read_text() -> Result<String, Failure> {
    let (input, limit) = (std::io::stdin(), chitchat::Broadcast::MAX_TEXT_LEN);
    if input.is_terminal() {
        return Err(Failure::usage("the text is missing; pass it after the topic, or pipe it in"));
    }
    let mut text = Vec::new();
    input.take(limit as u64 + 1).read_to_end(&mut text).map_err(|error| {
        Failure::usage(format!("cannot read the text from standard input: {error}"))
    })?;
    if text.len() > limit {
        return Err(Failure::failed(format!(
            "the input exceeds the limit of {limit} bytes; store it in a key, and broadcast the \
             key's name"
        )));
    }
    String::from_utf8(text)
        .map_err(|_| Failure::usage("the text is not UTF-8; encode it, for example in Base64"))
}
