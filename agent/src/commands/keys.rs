//! `chitchat get`, `set` and `delete`.

use std::io::{IsTerminal as _, Read as _};
use std::time::Duration;

use chitchat_admin::__internal::{MAX_KEY_LEN, format_duration};
use chitchat_admin::api::{
    KeyChanges, KeysChanged, MAX_BODY_LEN, Node, NodeCondition, ProblemKind, Status, WriteResult,
};
use clap::Args;
use hyper::Method;
use rustix::fs::{FileType, fstat};
use serde::Serialize;

use super::node_in_path;
use crate::client::{Client, Target, View, encoded};
use crate::config::parse::duration;
use crate::exit::Failure;
use crate::output;

/// Print the value of a key.
///
/// Exits with code 4 if the node or key does not exist. An agent that has not caught up with its
/// cluster cannot tell that, so the command waits briefly for it, and then exits with code 1.
#[derive(Args)]
#[command(override_usage = "chitchat get [OPTIONS] [NODE] <KEY>")]
pub(crate) struct GetArgs {
    /// The key, optionally preceded by the node that owns it [default: the connected node]
    #[arg(required = true, num_args = 1..=2, value_name = "KEY")]
    node_and_key: Vec<String>,
    /// Do not wait for the agent to catch up. A node that it has not seen yet counts as missing.
    #[arg(long)]
    no_wait: bool,
    /// Print the value as JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    target: Target,
}

/// Set keys on the connected node and replicate them to the cluster.
///
/// Multi-key updates are atomic: no node sees a partial update, and if one key is rejected, nothing
/// changes. A key is rejected while `hold` holds it.
#[derive(Args)]
#[command(override_usage = "chitchat set [OPTIONS] <KEY> [VALUE]\n       \
                            chitchat set [OPTIONS] <KEY=VALUE>...")]
pub(crate) struct SetArgs {
    /// A key and its value [default: read from standard input], or one or more KEY=VALUE
    #[arg(required = true, value_name = "KEY")]
    words: Vec<String>,
    /// Read the value from standard input, even if the key contains `=`.
    #[arg(long)]
    stdin: bool,
    /// Also delete this key in the same atomic update.
    #[arg(long, value_name = "KEY")]
    delete: Vec<String>,
    /// Delete the key after this time, unless it is set again.
    #[arg(long, value_name = "TIME", value_parser = duration)]
    ttl: Option<Duration>,
    /// Print JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    target: Target,
}

/// Delete keys from the connected node in one atomic update.
///
/// Fails and changes nothing if `hold` holds one of the keys.
#[derive(Args)]
pub(crate) struct DeleteArgs {
    /// The keys to delete
    #[arg(required = true, value_name = "KEY")]
    keys: Vec<String>,
    /// Delete a single key after this time instead of immediately.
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
    let (path, key, view) = match &args.node_and_key[..] {
        [node, key] => {
            (format!("/v1/nodes/{}", node_in_path(node)?), key, View::of_flag(args.no_wait))
        }
        [key, ..] => ("/v1/self".to_owned(), key, View::Complete),
        [] => return Err(Failure::usage("the key is missing; pass it as an argument")),
    };
    let client = Client::new(&args.target).with_header(MAX_KEY_LEN, key.len() as u64);
    let node: Node = client.get_members(&format!("{path}?prefix={}", encoded(key)), view).await?;
    let Some(value) = node.keys.get(key) else {
        let node = &node.node_id;
        return Err(if args.target.is_http() {
            Failure::failed(format!(
                "node {node:?} has no key {key:?}, or it is hidden over HTTP; run this on the \
                 node's host, without --url"
            ))
        } else {
            Failure::not_found(format!(
                "node {node:?} has no key {key:?}; `chitchat members {node}` lists its keys"
            ))
        });
    };
    let doubt = match node.status {
        Status::Alive => None,
        Status::Left => Some("has left"),
        Status::Duplicate => Some("is a duplicate of another process with the same id"),
        Status::Dead => Some("is dead"),
        _ => Some("is dead or has left"),
    };
    if let Some(doubt) = doubt {
        output::notice(&format!(
            "note: node {:?} {doubt}; the value may be outdated",
            node.node_id
        ));
    }
    if args.json {
        output::json(&Value { node_id: &node.node_id, key, value })
    } else {
        output::value(value)
    }
}

pub(crate) async fn set(args: &SetArgs) -> Result<(), Failure> {
    let mut key_values = match &args.words[..] {
        [key] if args.stdin => vec![with_input(key)?],
        _ if args.stdin => {
            return Err(Failure::usage("--stdin takes one key; remove the other arguments"));
        }
        words => key_values(words)?,
    };
    if let ([(key, value)], []) = (&mut key_values[..], &args.delete[..]) {
        return write(&args.target, Method::PUT, key, args.ttl, std::mem::take(value), args.json)
            .await;
    }
    let mut changes = KeyChanges::default();
    changes.delete.clone_from(&args.delete);
    for (key, value) in key_values {
        if changes.set.insert(key.to_owned(), value).is_some() {
            return Err(Failure::usage(format!(
                "the key {key:?} is given twice; choose one value"
            )));
        }
    }
    write_all(&args.target, &changes, args.ttl, args.json).await
}

/// Words are pairs if all of them can be. Only a single word without `=` reads the input, which
/// may otherwise be the rest of a script.
fn key_values(words: &[String]) -> Result<Vec<(&str, String)>, Failure> {
    let pairs = words.iter().map(|word| word.split_once('=').filter(|(key, _)| !key.is_empty()));
    let pairs = pairs.map(|pair| pair.map(|(key, value)| (key, value.to_owned())));
    match (words, pairs.collect::<Option<Vec<_>>>()) {
        (_, Some(pairs)) => {
            if let [(key, _)] = pairs[..]
                && is_input_redirected()
            {
                output::notice(&format!(
                    "note: this sets the key {key:?}, and reads no input; to use the whole \
                     argument as the key and read its value from the input, add --stdin"
                ));
            }
            Ok(pairs)
        }
        ([word], None) if word.starts_with('=') => Err(Failure::usage(
            "the key before `=` is empty; choose a key, or add --stdin if the whole argument is \
             the key",
        )),
        ([_], None) if std::io::stdin().is_terminal() => {
            Err(Failure::usage("the value is missing; pass it after the key, or pipe it in"))
        }
        ([key], None) => Ok(vec![with_input(key)?]),
        ([key, value], None) => {
            if key.contains('=') {
                output::notice(&format!(
                    "warning: this sets the single key {key:?}; for several keys, write each as \
                     KEY=VALUE"
                ));
            }
            Ok(vec![(key, value.clone())])
        }
        _ => Err(Failure::usage(
            "too many arguments; quote a value with spaces, or write each key as KEY=VALUE",
        )),
    }
}

/// Whether the input may hold data: it is no terminal, and no other device such as `/dev/null`.
fn is_input_redirected() -> bool {
    fstat(std::io::stdin())
        .is_ok_and(|input| FileType::from_raw_mode(input.st_mode) != FileType::CharacterDevice)
}

/// The key, and the input as its value.
fn with_input(key: &str) -> Result<(&str, String), Failure> {
    check_key(key)?;
    Ok((key, read_value()?))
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
    if let [key] = &args.keys[..] {
        return write(&args.target, Method::DELETE, key, args.ttl, String::new(), args.json).await;
    }
    if args.ttl.is_some() {
        return Err(Failure::usage("--ttl works with one key; delete them one by one"));
    }
    let mut changes = KeyChanges::default();
    changes.delete.clone_from(&args.keys);
    write_all(&args.target, &changes, None, args.json).await
}

pub(super) fn ttl_query(ttl: Option<Duration>) -> String {
    let text = ttl.map(format_duration);
    text.map(|text| format!("?ttl={}", encoded(&text))).unwrap_or_default()
}

fn check_key(key: &str) -> Result<(), Failure> {
    if key.is_empty() { Err(Failure::usage("the key is empty; choose a key")) } else { Ok(()) }
}

pub(super) fn key_path(key: &str, ttl: Option<Duration>) -> Result<String, Failure> {
    check_key(key)?;
    Ok(format!("/v1/keys/{}{}", encoded(key), ttl_query(ttl)))
}

/// Says why no other node gets a write.
pub(super) async fn warn_if_held_back(client: &Client, held_back: Option<ProblemKind>) {
    let Some(kind) = held_back else { return };
    let condition = client.get::<NodeCondition>("/v1/condition").await;
    let mut problems = condition.into_iter().flat_map(|condition| condition.problems);
    let problem = problems.find(|problem| problem.kind == kind).map(|problem| problem.to_string());
    output::notice(&match problem {
        Some(problem) => format!("warning: not replicated yet: {problem}"),
        None => "warning: not replicated yet; run `chitchat doctor`".to_owned(),
    });
}

async fn write_all(
    target: &Target,
    changes: &KeyChanges,
    ttl: Option<Duration>,
    json: bool,
) -> Result<(), Failure> {
    let (client, path) = (Client::new(target), format!("/v1/keys{}", ttl_query(ttl)));
    let body = serde_json::to_string(changes).map_err(Failure::failed)?;
    let written: KeysChanged = client.request(Method::POST, &path, body).await?;
    warn_if_held_back(&client, written.held_back).await;

    match written.changed {
        _ if json => output::json(&written),
        0 if changes.set.is_empty() => Err(Failure::not_found("this node has none of these keys")),
        _ => Ok(()),
    }
}

async fn write(
    target: &Target,
    method: Method,
    key: &str,
    ttl: Option<Duration>,
    value: String,
    json: bool,
) -> Result<(), Failure> {
    let (client, path) = (Client::new(target), key_path(key, ttl)?);
    let deletes = method == Method::DELETE;
    let written: WriteResult = client.request(method, &path, value).await?;
    warn_if_held_back(&client, written.held_back).await;

    if json {
        return output::json(&written);
    }
    match written.version {
        None if deletes => Err(Failure::not_found(format!("this node has no key {key:?}"))),
        _ => Ok(()),
    }
}
