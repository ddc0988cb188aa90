//! Routes that change the membership.

use axum::Json;
use axum::extract::{Path, State};
use chitchat::ChitchatHandle;
use tokio::task::JoinSet;

use crate::api::{Contact, Forgotten, Left};
use crate::error_response::ErrorResponse;
use crate::routes::query::Parameters;

/// Maximum number of addresses in one join. Each name takes a thread to resolve.
const MAX_CONTACTS: usize = 64;

/// `POST /v1/join?address=10.0.0.7:7280`
pub(crate) async fn join(
    State(node): State<ChitchatHandle>,
    mut parameters: Parameters,
) -> Result<Json<Vec<Contact>>, ErrorResponse> {
    let addresses = parameters.take("address");
    parameters.end("address")?;
    if !(1..=MAX_CONTACTS).contains(&addresses.len()) {
        return Err(ErrorResponse::bad_request(format!(
            "{} addresses were given; specify 1 to {MAX_CONTACTS}",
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
        Ok(node_id) if node_id == node.id().node_id => (
            None,
            Some(format!("{address} leads to this node's own id; use the address of another node")),
        ),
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
