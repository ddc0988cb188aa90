use axum::body::{Body, Bytes};
use axum::{BoxError, http::Request, response::Response};
use chitchat::{ChitchatHandle, http};

pub(crate) async fn call_owner(
    node: &ChitchatHandle,
    client: &http::Client,
    key: &str,
    body: Bytes,
) -> Result<Response, BoxError> {
    let snapshot = node.snapshot();
    let mut last_error: BoxError = "no node is alive".into();
    for owner in chitchat::rank(key, snapshot.live_nodes()) {
        let uri = http::uri(&owner.id().node_id, "/jobs")?;
        let request = Request::post(uri).body(Body::from(body.clone()))?;
        match client.request(request).await {
            Err(error) if !error.may_have_run() => last_error = error.into(),
            result => return Ok(result?),
        }
    }
    Err(last_error)
}
