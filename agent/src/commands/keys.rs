//! `chitchat get`, `set` and `delete`.

use std::io::{IsTerminal as _, Read as _};
use std::time::Duration;

use chitchat_admin::api::{MAX_BODY_LEN, Node, WriteResult};
use clap::Args;
use hyper::Method;
use serde::Serialize;

use super::node_in_path;
use crate::client::{Client, Target, encoded};
use crate::config::parse::duration;
use crate::exit::Failure;
use crate::output;

/// Print the value of a key.
#[derive(Args)]
#[command(override_usage = "chitchat get [OPTIONS] [NODE] <KEY>")]
pub(crate) struct GetArgs {
    /// The key, optionally after the node that owns it [default: the connected node]
    #[arg(required = true, num_args = 1..=2, value_name = "KEY")]
    node_and_key: Vec<String>,
    /// Print the value as JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    target: Target,
}

/// Set a key of the connected node. It is replicated to all others.
#[derive(Args)]
pub(crate) struct SetArgs {
    /// The key
    key: String,
    /// The value [default: read from standard input]
    value: Option<String>,
    /// Delete the key after this time, unless it is set again.
    #[arg(long, value_name = "TIME", value_parser = duration)]
    ttl: Option<Duration>,
    /// Print JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    target: Target,
}

/// Delete a key of the connected node.
#[derive(Args)]
pub(crate) struct DeleteArgs {
    /// The key
    key: String,
    /// Delete it after this time instead of now.
    #[arg(long, value_name = "TIME", value_parser = duration)]
    ttl: Option<Duration>,
    /// Print JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    target: Target,
}

#[derive(Serialize)]
struct Value<'a> {
    node_id: &'a str,
    key: &'a str,
    value: &'a str,
}

pub(crate) async fn get(args: &GetArgs) -> Result<(), Failure> {
    let (path, key) = match &args.node_and_key[..] {
        [node, key] => (format!("/v1/nodes/{}", node_in_path(node)?), key),
        [key, ..] => ("/v1/self".to_owned(), key),
        [] => return Err(Failure::usage("name a key")),
    };
    let client = Client::new(&args.target);
    let node: Node = client.get(&format!("{path}?prefix={}", encoded(key))).await?;
    let Some(value) = node.keys.get(key) else {
        let node = &node.node_id;
        return Err(if args.target.is_http() {
            Failure::failed(format!(
                "{node} has no key {key:?}, or it is hidden over HTTP; run this on the node's \
                 host, without --url"
            ))
        } else {
            Failure::not_found(format!(
                "{node} has no key {key:?}; `chitchat members {node}` lists its keys"
            ))
        });
    };
    if args.json {
        output::json(&Value { node_id: &node.node_id, key, value })
    } else if std::io::stdout().is_terminal() {
        output::line(&output::printable(value))
    } else {
        output::line(value)
    }
}

pub(crate) async fn set(args: &SetArgs) -> Result<(), Failure> {
    let value = match &args.value {
        Some(value) => value.clone(),
        None if std::io::stdin().is_terminal() => {
            return Err(Failure::usage(
                "the value is missing; write it after the key, or pipe it in",
            ));
        }
        None => read_value()?,
    };
    if let Some((key, meant)) = args.key.split_once('=')
        && args.value.is_none()
        && value.is_empty()
    {
        output::notice(&format!(
            "warning: this sets the key {:?} to an empty value; for the key {key:?}, write `set \
             {key} {meant}`",
            args.key
        ));
    }
    write(&args.target, Method::PUT, &args.key, args.ttl, value, args.json).await
}

fn read_value() -> Result<String, Failure> {
    let mut value = Vec::new();
    std::io::stdin().take(MAX_BODY_LEN as u64 + 1).read_to_end(&mut value).map_err(|error| {
        Failure::usage(format!("cannot read the value from standard input: {error}"))
    })?;
    if value.len() > MAX_BODY_LEN {
        return Err(Failure::failed(format!(
            "the input exceeds the limit of {} MiB; split it into values within \
             `limits.max_value_len`",
            MAX_BODY_LEN >> 20
        )));
    }
    String::from_utf8(value).map_err(|_| {
        Failure::usage("the value is not UTF-8 text; encode it, for example in Base64")
    })
}

pub(crate) async fn delete(args: &DeleteArgs) -> Result<(), Failure> {
    write(&args.target, Method::DELETE, &args.key, args.ttl, String::new(), args.json).await
}

async fn write(
    target: &Target,
    method: Method,
    key: &str,
    ttl: Option<Duration>,
    value: String,
    json: bool,
) -> Result<(), Failure> {
    if key.is_empty() {
        return Err(Failure::usage("the key is empty; choose a key"));
    }
    let ttl =
        ttl.map(|ttl| format!("?ttl={}", encoded(&humantime::format_duration(ttl).to_string())));
    let path = format!("/v1/keys/{}{}", encoded(key), ttl.unwrap_or_default());
    let deletes = method == Method::DELETE;
    let written: WriteResult = Client::new(target).request(method, &path, value).await?;
    if json {
        return output::json(&written);
    }
    match written.version {
        None if deletes => Err(Failure::not_found(format!("this node has no key {key:?}"))),
        _ => Ok(()),
    }
}
