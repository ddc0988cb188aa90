//! Routes that change the node's own keys.

use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::{Path, State};
use axum::http::HeaderMap;
use chitchat::__internal::check_entry;
use chitchat::ChitchatHandle;

use crate::api::{KeyChanges, KeysChanged, WriteResult};
use crate::duration::parse_duration;
use crate::error_response::ErrorResponse;
use crate::headers::Intent;
use crate::health::Checkup;
use crate::leases::{Holder, NoEffect, Outcome};
use crate::routes::query::Parameters;
use crate::writer::Change;

/// Maximum number of keys in one request.
const MAX_KEYS: usize = 1_000;

/// A change of a key. Without a value, a deletion.
struct One {
    key: String,
    value: Option<String>,
    ttl: Option<Duration>,
    holder: Option<Holder>,
    intent: Option<Intent>,
}

async fn apply(checkup: &Checkup, change: One) -> Result<Outcome, ErrorResponse> {
    let One { key, value, ttl, holder, intent } = change;
    let Checkup { writer, leases, .. } = checkup;

    let outcome = match (holder, value, ttl) {
        (Some(holder), Some(value), Some(ttl)) => {
            let intent = intent.ok_or_else(|| {
                ErrorResponse::bad_request("the holder states no intent; upgrade `chitchat hold`")
            })?;
            writer.overtake(&[&key], || leases.renew(&holder, intent, &key, &value, ttl))
        }
        (Some(holder), None, None) => writer.overtake(&[&key], || leases.release(&holder, &key)),
        (_, value, _) => {
            let applied = writer.write(Change::single(key, value, ttl)).await?;
            return Ok(Outcome { version: applied.version, is_held: false });
        }
    };

    match outcome {
        Ok((outcome, _)) => Ok(outcome),
        Err(NoEffect::NotNeeded) => Ok(Outcome { version: None, is_held: false }),
        Err(NoEffect::Displaced) => Ok(Outcome { version: None, is_held: true }),
        Err(NoEffect::Rejected(error)) => Err(error.into()),
    }
}

async fn write_one(checkup: &Checkup, change: One) -> Result<Json<WriteResult>, ErrorResponse> {
    Ok(describe(checkup, &apply(checkup, change).await?))
}

fn describe(checkup: &Checkup, outcome: &Outcome) -> Json<WriteResult> {
    let Outcome { version, is_held: held } = *outcome;
    let LogPosition { generation_id, max_version } = LogPosition::of(&checkup.node);
    let held_back = checkup.held_back();
    Json(WriteResult { version, generation_id, max_version, held, held_back })
}

/// The end of the node's log, which includes all completed writes.
struct LogPosition {
    generation_id: u64,
    max_version: u64,
}

impl LogPosition {
    fn of(node: &ChitchatHandle) -> LogPosition {
        let snapshot = node.snapshot();
        LogPosition {
            generation_id: snapshot.self_id().generation_id,
            max_version: snapshot.self_state().map_or(0, |own| own.max_version()),
        }
    }
}

/// `PUT /v1/keys/{key}?ttl=30s`
pub(crate) async fn set(
    State(checkup): State<Arc<Checkup>>,
    Path(key): Path<String>,
    mut parameters: Parameters,
    headers: HeaderMap,
    value: String,
) -> Result<Json<WriteResult>, ErrorResponse> {
    let holder = Holder::of(&headers);
    // A holder asks whether the node would accept its value.
    if holder.is_some() && parameters.take_bool("check")? == Some(true) {
        check_entry(&checkup.node, &key, &value)?;
        return Ok(describe(&checkup, &Outcome { version: None, is_held: false }));
    }

    let (ttl, intent) = (ttl(parameters)?, Intent::of(&headers));
    write_one(&checkup, One { key, value: Some(value), ttl, holder, intent }).await
}

/// `DELETE /v1/keys/{key}?ttl=30s`
pub(crate) async fn delete(
    State(checkup): State<Arc<Checkup>>,
    Path(key): Path<String>,
    parameters: Parameters,
    headers: HeaderMap,
) -> Result<Json<WriteResult>, ErrorResponse> {
    let holder = Holder::of(&headers);
    write_one(&checkup, One { key, value: None, ttl: ttl(parameters)?, holder, intent: None }).await
}

/// `POST /v1/keys?ttl=30s`. The body is JSON whatever its stated type, so that `curl -d` works.
pub(crate) async fn change(
    State(checkup): State<Arc<Checkup>>,
    parameters: Parameters,
    body: String,
) -> Result<Json<KeysChanged>, ErrorResponse> {
    let ttl = ttl(parameters)?;
    // The node would not notice if no key is set.
    if ttl == Some(Duration::ZERO) {
        return Err(ErrorResponse::bad_request("the ttl is zero; use a duration such as ttl=30s"));
    }
    let KeyChanges { set, delete } = parse(&body).map_err(ErrorResponse::bad_request)?;
    let set = set.into_iter().map(|(key, value)| (key, Some(value)));
    let values = set.chain(delete.into_iter().map(|key| (key, None))).collect();

    let changed = checkup.writer.write(Change::batch(values, ttl)).await?.count;
    let LogPosition { generation_id, max_version } = LogPosition::of(&checkup.node);
    let held_back = checkup.held_back();
    Ok(Json(KeysChanged { changed, generation_id, max_version, held_back }))
}

fn parse(body: &str) -> Result<KeyChanges, String> {
    const FORM: &str = r#"send {"set": {"KEY": "VALUE"}, "delete": ["KEY"]}"#;
    // serde would also read a struct from an array.
    if !body.trim_start().starts_with('{') {
        return Err(format!("the body is not a JSON object; {FORM}"));
    }
    let changes: KeyChanges =
        serde_json::from_str(body).map_err(|error| format!("{error}; {FORM}"))?;
    let count = changes.set.len() + changes.delete.len();
    if count > MAX_KEYS {
        return Err(format!("{count} keys were given; change at most {MAX_KEYS} per request"));
    }
    // No other route could address it.
    if changes.set.keys().chain(&changes.delete).any(String::is_empty) {
        return Err("a key is empty; choose a key".to_owned());
    }
    match changes.delete.iter().find(|key| changes.set.contains_key(*key)) {
        Some(key) => Err(format!("the key {key:?} is both set and deleted; choose one")),
        None => Ok(changes),
    }
}

pub(crate) fn ttl(mut parameters: Parameters) -> Result<Option<Duration>, ErrorResponse> {
    let ttl = parameters.take_one("ttl")?;
    parameters.end("ttl")?;
    ttl.map(|text| {
        parse_duration(&text).ok_or_else(|| {
            ErrorResponse::bad_request(format!(
                "ttl={text} is invalid; use a duration such as ttl=30s"
            ))
        })
    })
    .transpose()
}
