//! The routes behind the page's controls. They exist only in the demo, and change with its page.

use std::sync::Arc;

use axum::extract::rejection::JsonRejection;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use serde::Deserialize;
use tokio::sync::Mutex;

use super::cluster::{Action, Cluster};
use super::messages::Request;
use super::overview::Overview;
use super::settings::{EMBEDDED, MEMBERS, NAMES, STRANGER};
use super::story::Story;
use crate::exit::Failure;
use crate::output::Style;

pub(super) fn router(cluster: Cluster, story: Story) -> Router {
    Router::new()
        .route("/demo/actions/{node_id}/{action}", post(press))
        .route("/demo/overview", get(overview))
        .route("/demo/commands", post(command))
        .with_state(Demo { cluster: Arc::new(Mutex::new(cluster)), story })
}

/// The cluster, locked for one request at a time.
#[derive(Clone)]
struct Demo {
    cluster: Arc<Mutex<Cluster>>,
    story: Story,
}

/// The body of `POST /demo/commands`.
#[derive(Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
enum Command {
    Write { node: String, key: String, value: String },
    WriteLarge { node: String },
    Broadcast { node: String, text: String },
    Split,
    Heal,
    BlockUdp,
    UnblockUdp,
    StartStranger,
    StopStranger,
}

pub(super) struct ErrorResponse {
    status: StatusCode,
    text: String,
}

impl ErrorResponse {
    pub(super) fn new(status: StatusCode, text: impl ToString) -> Self {
        Self { status, text: text.to_string() }
    }
}

impl From<Failure> for ErrorResponse {
    fn from(failure: Failure) -> Self {
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, failure)
    }
}

impl IntoResponse for ErrorResponse {
    fn into_response(self) -> Response {
        (self.status, Json(serde_json::json!({ "error": self.text }))).into_response()
    }
}

impl Demo {
    fn say(&self, text: &str) {
        // The action succeeds even if standard output is closed.
        let _ = self.story.say(Style::Bold, text);
    }

    /// Does not lock the cluster while it waits for the reply.
    async fn call(&self, name: &str, request: Request) -> Result<(), ErrorResponse> {
        let node = find(name, &NAMES[..MEMBERS])?;
        let remote = self.cluster.lock().await.responsive(node);
        let remote = remote.map_err(|error| ErrorResponse::new(StatusCode::CONFLICT, error))?;
        let reply = remote.call(request).await;
        reply.map_err(|error| ErrorResponse::new(StatusCode::BAD_REQUEST, error))
    }
}

fn find(name: &str, names: &[&str]) -> Result<usize, ErrorResponse> {
    names.iter().position(|other| *other == name).ok_or_else(|| {
        ErrorResponse::new(StatusCode::NOT_FOUND, format!("the demo has no node {name:?}"))
    })
}

async fn press(
    State(demo): State<Demo>,
    Path((name, action)): Path<(String, Action)>,
) -> Result<StatusCode, ErrorResponse> {
    let node = find(&name, &NAMES[..EMBEDDED])?;
    let done = match action {
        Action::Kill => "you killed it",
        Action::Pause => "you paused it",
        Action::CutOff => "you cut it off from the others",
        Action::Leave => "you made it leave",
        Action::BringBack => "you brought it back",
    };
    let mut cluster = demo.cluster.lock().await;
    demo.say(&format!("{name}: {done}"));
    cluster.act(node, action).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn overview(State(demo): State<Demo>) -> Json<Overview> {
    Json(demo.cluster.lock().await.overview())
}

async fn command(
    State(demo): State<Demo>,
    body: Result<Json<Command>, JsonRejection>,
) -> Result<StatusCode, ErrorResponse> {
    let Json(command) = body.map_err(|error| ErrorResponse::new(error.status(), error))?;
    match command {
        Command::Write { node, key, value } => {
            demo.call(&node, Request::Write { key, value }).await?;
            demo.say(&format!("{node}: you wrote a key"));
        }
        Command::WriteLarge { node } => {
            demo.call(&node, Request::large_write()?).await?;
            demo.say(&format!("{node}: you wrote 1 MB"));
        }
        Command::Broadcast { node, text } => {
            demo.call(&node, Request::Broadcast { text }).await?;
            demo.say(&format!("{node}: you sent a broadcast"));
        }
        Command::Split => {
            demo.cluster.lock().await.links.set_split(true);
            demo.say("you split the network");
        }
        Command::Heal => {
            demo.cluster.lock().await.links.set_split(false);
            demo.say("you healed the network");
        }
        Command::BlockUdp => {
            demo.cluster.lock().await.links.set_udp_blocked(true);
            demo.say("you blocked UDP");
        }
        Command::UnblockUdp => {
            demo.cluster.lock().await.links.set_udp_blocked(false);
            demo.say("you unblocked UDP");
        }
        Command::StartStranger => {
            demo.cluster.lock().await.act(STRANGER, Action::BringBack).await?;
            demo.say("you started an untrusted node");
        }
        Command::StopStranger => {
            demo.cluster.lock().await.act(STRANGER, Action::Kill).await?;
            demo.say("you stopped the untrusted node");
        }
    }
    Ok(StatusCode::NO_CONTENT)
}
