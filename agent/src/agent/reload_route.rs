//! Lets a client of the socket request a reload, and receive its result.

use std::time::Duration;

use axum::http::StatusCode;
use axum::routing::post;
use axum::{Json, Router};
use chitchat::{ChitchatHandle, ClusterStateSnapshot};
use serde_json::json;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

use super::reload::Reloaded;

pub(crate) const RELOAD_PATH: &str = "/v1/reload";

/// A node that cannot sign, such as one whose certificate has expired, announces nothing.
const ANNOUNCEMENT_TIMEOUT: Duration = Duration::from_secs(2);

/// A request for a reload, as the channel for its result.
pub(super) type Request = oneshot::Sender<Result<Reloaded, String>>;

/// Returns the route, and the requests that arrive through it.
pub(super) fn router(node: ChitchatHandle) -> (Router, mpsc::Receiver<Request>) {
    let (sender, requests) = mpsc::channel(1);
    let reload = async move || {
        let failure = |status, error: String| (status, Json(json!({ "error": error })));

        let (request, outcome) = oneshot::channel();
        // If this fails, so does the wait for the outcome.
        let _ = sender.send(request).await;

        match outcome.await {
            Ok(Ok(reloaded)) => {
                await_announcement(&node).await;
                Ok(Json(reloaded))
            }
            Ok(Err(error)) => Err(failure(StatusCode::UNPROCESSABLE_ENTITY, error)),
            Err(_) => {
                let error = "the agent is stopping; start it again to apply the change";
                Err(failure(StatusCode::SERVICE_UNAVAILABLE, error.to_owned()))
            }
        }
    };
    (Router::new().route(RELOAD_PATH, post(reload)), requests)
}

/// Waits until the node's own state shows its new credentials, so that a following `chitchat trust`
/// does too.
async fn await_announcement(node: &ChitchatHandle) {
    let transport = node.stats().transport;
    let is_announced = |snapshot: &ClusterStateSnapshot| {
        let announced = snapshot.self_state().and_then(|own| own.certificate());
        announced.is_none_or(|announced| {
            announced.issuer == transport.certificate_issuer
                && announced.trust_anchors.keys().eq(transport.trust_anchors.keys())
        })
    };

    let _ = timeout(ANNOUNCEMENT_TIMEOUT, node.watcher().wait_for(is_announced)).await;
}
