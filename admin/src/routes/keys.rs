//! Routes that change the node's own keys.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::{Path, State};
use axum::http::{HeaderMap, StatusCode};
use chitchat::__internal::run_blocking;
use chitchat::{Batch, ChitchatHandle};

use crate::api::{KeyChanges, KeysChanged, WriteResult};
use crate::duration::{format_duration, parse_duration};
use crate::error_response::ErrorResponse;
use crate::health::Checkup;
use crate::key_store::{KeyWrite, Persistence};
use crate::leases::{Holder, Leases, Outcome, Refusal};
use crate::routes::query::Parameters;

/// Maximum number of keys in one request. A store may need a write to the disk for each.
const MAX_KEYS: usize = 1_000;

/// A change of the node, which a store has to know of.
trait Change: Send + 'static {
    type Outcome: Send;

    fn apply(&self, node: &ChitchatHandle, leases: &Arc<Leases>) -> Result<Self::Outcome, Refusal>;

    /// Returns what a store has to know of each key.
    fn writes(&self) -> Vec<(&str, KeyWrite<'_>)>;
}

/// A change of a key. Without a value, a deletion.
struct One {
    key: String,
    value: Option<String>,
    ttl: Option<Duration>,
    holder: Option<Holder>,
}

impl Change for One {
    type Outcome = Outcome;

    fn apply(&self, node: &ChitchatHandle, leases: &Arc<Leases>) -> Result<Outcome, Refusal> {
        let One { key, value, ttl, holder } = self;
        let change = || match (value, *ttl) {
            (Some(value), Some(ttl)) => node.set_with_ttl(key, value, ttl),
            (Some(value), None) => node.set(key, value),
            (None, Some(ttl)) => node.delete_after_ttl(key, ttl),
            (None, None) => node.delete(key),
        };

        match (holder, value, *ttl) {
            (Some(holder), Some(value), Some(ttl)) => {
                leases.renew(holder, key, value, ttl).map_err(Refusal::ByNode)
            }
            (Some(holder), None, None) => leases.release(holder, key).map_err(Refusal::ByNode),
            _ => Ok(Outcome { version: leases.unless_held([key], change)?, is_held: false }),
        }
    }

    fn writes(&self) -> Vec<(&str, KeyWrite<'_>)> {
        let write = match (&self.value, self.ttl, &self.holder) {
            (Some(value), None, _) => KeyWrite::Set(value),
            (Some(_), Some(_), _) | (None, None, Some(_)) => KeyWrite::Temporary,
            (None, ..) => KeyWrite::Delete,
        };
        vec![(&self.key, write)]
    }
}

struct Several {
    changes: KeyChanges,
    ttl: Option<Duration>,
}

impl Change for Several {
    /// How many keys have changed.
    type Outcome = u64;

    fn apply(&self, node: &ChitchatHandle, leases: &Arc<Leases>) -> Result<u64, Refusal> {
        let mut batch = Batch::new();
        for (key, value) in &self.changes.set {
            match self.ttl {
                Some(ttl) => batch.set_with_ttl(key, value, ttl),
                None => batch.set(key, value),
            };
        }
        for key in &self.changes.delete {
            batch.delete(key);
        }

        let keys = self.changes.set.keys().chain(&self.changes.delete);
        leases.unless_held(keys, || node.apply_batch(&batch))
    }

    fn writes(&self) -> Vec<(&str, KeyWrite<'_>)> {
        let set = self.changes.set.iter().map(|(key, value)| match self.ttl {
            Some(_) => (&**key, KeyWrite::Temporary),
            None => (&**key, KeyWrite::Set(value)),
        });
        let deleted: BTreeSet<&str> = self.changes.delete.iter().map(String::as_str).collect();
        set.chain(deleted.into_iter().map(|key| (key, KeyWrite::Delete))).collect()
    }
}

/// Applies a change, through the store if there is one.
async fn write<C: Change>(
    checkup: &Checkup,
    change: C,
) -> Result<(C::Outcome, Persistence), ErrorResponse> {
    let node = checkup.node.clone();
    let leases = Arc::clone(&checkup.leases);
    let apply = move |change: &C| {
        let outcome = change.apply(&node, &leases);
        outcome.map_err(|refusal| match refusal {
            Refusal::Held { key, free_in } => held(&key, free_in),
            Refusal::ByNode(error) => error.into(),
        })
    };

    let Some(store) = checkup.store.clone() else {
        return Ok((apply(&change)?, Persistence::Stored));
    };
    let through_store = move || {
        let mut applied = Err(ErrorResponse::internal("the key store did not apply the change"));
        let stored = store.write(&change.writes(), &mut || {
            applied = apply(&change);
            applied.is_ok()
        });
        let persistence = stored.map_err(|error| {
            ErrorResponse::new(StatusCode::INSUFFICIENT_STORAGE, error.to_string())
        })?;
        Ok((applied?, persistence))
    };
    run_blocking(through_store).await.map_err(|error| ErrorResponse::internal(error.to_string()))?
}

fn held(key: &str, free_in: Duration) -> ErrorResponse {
    let seconds = free_in.as_secs() + u64::from(free_in.subsec_nanos() > 0);
    let error = format!(
        "the key {key:?} is held by `chitchat hold`; stop that process first, or if it was killed, \
         try again in {}",
        format_duration(Duration::from_secs(seconds))
    );
    ErrorResponse::new(StatusCode::CONFLICT, error)
}

async fn write_one(checkup: &Checkup, change: One) -> Result<Json<WriteResult>, ErrorResponse> {
    let (Outcome { version, is_held: held }, persistence) = write(checkup, change).await?;
    let LogPosition { generation_id, max_version } = LogPosition::of(&checkup.node);
    let held_back = checkup.held_back();
    let not_stored = persistence.into_reason();
    Ok(Json(WriteResult { version, generation_id, max_version, held, held_back, not_stored }))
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
    parameters: Parameters,
    headers: HeaderMap,
    value: String,
) -> Result<Json<WriteResult>, ErrorResponse> {
    let holder = Holder::of(&headers);
    write_one(&checkup, One { key, value: Some(value), ttl: ttl(parameters)?, holder }).await
}

/// `DELETE /v1/keys/{key}?ttl=30s`
pub(crate) async fn delete(
    State(checkup): State<Arc<Checkup>>,
    Path(key): Path<String>,
    parameters: Parameters,
    headers: HeaderMap,
) -> Result<Json<WriteResult>, ErrorResponse> {
    let holder = Holder::of(&headers);
    write_one(&checkup, One { key, value: None, ttl: ttl(parameters)?, holder }).await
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
    let changes = parse(&body).map_err(ErrorResponse::bad_request)?;

    let (changed, persistence) = write(&checkup, Several { changes, ttl }).await?;
    let LogPosition { generation_id, max_version } = LogPosition::of(&checkup.node);
    let held_back = checkup.held_back();
    let not_stored = persistence.into_reason();
    Ok(Json(KeysChanged { changed, generation_id, max_version, held_back, not_stored }))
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
