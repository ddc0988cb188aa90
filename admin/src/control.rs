//! Routes that change state.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::{Extension, Json};
use chitchat::{ChitchatHandle, Error};
use tokio::task::{JoinSet, spawn_blocking};

use crate::api::{Contact, Forgotten, Left, WriteResult};
use crate::error_response::ErrorResponse;
use crate::key_store::KeyStore;
use crate::query::Parameters;

/// Maximum number of addresses in one join. Each name takes a thread to resolve.
const MAX_CONTACTS: usize = 64;

type Store = Option<Extension<Arc<dyn KeyStore>>>;

/// A change of a key. Without a value, a deletion.
struct Write {
    key: String,
    value: Option<String>,
    ttl: Option<Duration>,
}

impl Write {
    fn apply(&self, node: &ChitchatHandle) -> Result<Option<u64>, Error> {
        match (&self.value, self.ttl) {
            (Some(value), Some(ttl)) => node.set_with_ttl(&self.key, value, ttl),
            (Some(value), None) => node.set(&self.key, value),
            (None, Some(ttl)) => node.delete_after_ttl(&self.key, ttl),
            (None, None) => node.delete(&self.key),
        }
    }

    fn apply_through(
        &self,
        store: &dyn KeyStore,
        node: &ChitchatHandle,
    ) -> Result<Option<u64>, ErrorResponse> {
        let lasting = self.value.as_deref().filter(|_| self.ttl.is_none());
        let mut applied = Err(ErrorResponse::internal("the key store did not apply the change"));
        let stored = store.write(&self.key, lasting, &mut || {
            applied = self.apply(node).map_err(Into::into);
            applied.is_ok()
        });
        stored.map_err(|error| {
            ErrorResponse::new(StatusCode::INSUFFICIENT_STORAGE, error.to_string())
        })?;
        applied
    }

    async fn respond(
        self,
        node: ChitchatHandle,
        store: Store,
    ) -> Result<Json<WriteResult>, ErrorResponse> {
        let version = match store {
            None => self.apply(&node)?,
            Some(Extension(store)) => spawn_blocking(move || self.apply_through(&*store, &node))
                .await
                .map_err(|error| ErrorResponse::internal(error.to_string()))??,
        };
        Ok(Json(WriteResult { version }))
    }
}

/// `PUT /v1/keys/{key}?ttl=30s`
pub(crate) async fn set(
    State(node): State<ChitchatHandle>,
    store: Store,
    Path(key): Path<String>,
    parameters: Parameters,
    value: String,
) -> Result<Json<WriteResult>, ErrorResponse> {
    Write { key, value: Some(value), ttl: ttl(parameters)? }.respond(node, store).await
}

/// `DELETE /v1/keys/{key}?ttl=30s`
pub(crate) async fn delete(
    State(node): State<ChitchatHandle>,
    store: Store,
    Path(key): Path<String>,
    parameters: Parameters,
) -> Result<Json<WriteResult>, ErrorResponse> {
    Write { key, value: None, ttl: ttl(parameters)? }.respond(node, store).await
}

/// `POST /v1/join?address=10.0.0.7:7280`
pub(crate) async fn join(
    State(node): State<ChitchatHandle>,
    mut parameters: Parameters,
) -> Result<Json<Vec<Contact>>, ErrorResponse> {
    let addresses = parameters.take("address");
    parameters.end("address")?;
    if !(1..=MAX_CONTACTS).contains(&addresses.len()) {
        return Err(ErrorResponse::bad_request(format!(
            "{} addresses were given; give 1 to {MAX_CONTACTS}",
            addresses.len()
        )));
    }
    let mut tasks = JoinSet::new();
    for (index, address) in addresses.into_iter().enumerate() {
        let node = node.clone();
        tasks.spawn(async move { (index, contact(&node, address).await) });
    }
    let mut contacts = tasks.join_all().await;
    contacts.sort_by_key(|(index, _)| *index);
    Ok(Json(contacts.into_iter().map(|(_, contact)| contact).collect()))
}

async fn contact(node: &ChitchatHandle, address: String) -> Contact {
    let (node_id, error) = match node.contact(&address).await {
        Ok(node_id) if node_id == node.id().node_id => {
            (None, Some(format!("{address} leads to this node's own id; name another node")))
        }
        Ok(node_id) => (Some(node_id.to_string()), None),
        Err(error) => (None, Some(error.to_string())),
    };
    Contact { address, node_id, error }
}

/// `POST /v1/leave`
pub(crate) async fn leave(State(node): State<ChitchatHandle>) -> Result<Json<Left>, ErrorResponse> {
    let outcome = node.leave().await?;
    Ok(Json(Left { confirmed: outcome.confirmed, needed: outcome.needed }))
}

/// `POST /v1/forget/{node_id}`
pub(crate) async fn forget(
    State(node): State<ChitchatHandle>,
    Path(node_id): Path<String>,
) -> Result<Json<Forgotten>, ErrorResponse> {
    node.forget(&node_id)?;
    Ok(Json(Forgotten { node_id }))
}

fn ttl(mut parameters: Parameters) -> Result<Option<Duration>, ErrorResponse> {
    let ttl = parameters.take_one("ttl")?;
    parameters.end("ttl")?;
    ttl.map(|text| {
        let duration = humantime::parse_duration(&text);
        duration.map_err(|error| {
            ErrorResponse::bad_request(format!("ttl={text}: {error}; write for example ttl=30s"))
        })
    })
    .transpose()
}
