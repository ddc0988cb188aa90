//! The routes for the buttons of the live page, described in `chitchat_admin::api`.
//!
//! They exist only in the demo, only on this machine, and need the token of this run.

use std::fmt::Write as _;
use std::sync::Arc;

use axum::extract::{Path, Request, State};
use axum::http::StatusCode;
use axum::http::header::AUTHORIZATION;
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse as _, Redirect, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use chitchat_admin::api;
use tokio::sync::Mutex;

use super::cluster::{Action, Cluster, Condition, name};
use super::story::Story;
use crate::exit::Failure;
use crate::output::Style;

/// The cluster, locked for one request at a time.
#[derive(Clone)]
pub(super) struct Buttons {
    pub(super) cluster: Arc<Mutex<Cluster>>,
    pub(super) story: Story,
}

/// A route that leads to `page`, but only once. The browser gets its address as an argument, which
/// all users of this machine can see, and so it must not contain the token.
pub(super) fn one_time_redirect(path: &str, page: String) -> Router {
    let page = Arc::new(Mutex::new(Some(page)));
    let open = async move || match page.lock().await.take() {
        Some(page) => Redirect::to(&page).into_response(),
        None => error(StatusCode::GONE, "this address works once: open the one that was printed"),
    };
    Router::new().route(path, get(open))
}

/// A random secret for an address.
pub(super) fn new_token() -> Result<String, Failure> {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes).map_err(Failure::failed)?;
    Ok(bytes.iter().fold(String::new(), |mut token, byte| {
        // Writing to a string cannot fail.
        let _ = write!(token, "{byte:02x}");
        token
    }))
}

impl Action {
    fn describe(self) -> api::Action {
        let (action, label, title) = match self {
            Self::Kill => ("kill", "Kill", "Kill its process: its port closes"),
            Self::Pause => ("pause", "Pause", "Suspend its process, as on an overloaded machine"),
            Self::CutOff => ("cut_off", "Cut off", "Drop all its traffic: it falls silent"),
            Self::BringBack => ("bring_back", "Bring back", "Restart, resume and reconnect it"),
        };
        api::Action { action: action.into(), label: label.into(), title: title.into() }
    }
}

/// The possible actions for each node.
fn actions(cluster: &mut Cluster) -> api::Actions {
    let mut of = |node| {
        let possible: &[Action] = match cluster.condition(node) {
            Condition::Running => &[Action::Kill, Action::Pause, Action::CutOff],
            Condition::Paused | Condition::CutOff => &[Action::Kill, Action::BringBack],
            Condition::Killed => &[Action::BringBack],
        };
        possible.iter().map(|action| action.describe()).collect()
    };
    (0..Cluster::SIZE).map(|node| (name(node), of(node))).collect()
}

fn error(status: StatusCode, text: impl ToString) -> Response {
    (status, Json(serde_json::json!({ "error": text.to_string() }))).into_response()
}

async fn list(State(buttons): State<Buttons>) -> Json<api::Actions> {
    Json(actions(&mut *buttons.cluster.lock().await))
}

async fn press(
    State(buttons): State<Buttons>,
    Path((victim, action)): Path<(String, Action)>,
) -> Response {
    let Some(node) = (0..Cluster::SIZE).find(|node| name(*node) == victim) else {
        return error(StatusCode::NOT_FOUND, format!("the demo has no node {victim:?}"));
    };
    let done = match action {
        Action::Kill => "you killed it",
        Action::Pause => "you paused it",
        Action::CutOff => "you cut it off from the others",
        Action::BringBack => "you brought it back",
    };
    let mut cluster = buttons.cluster.lock().await;
    // The action succeeds even if standard output is closed.
    let _ = buttons.story.say(Style::Bold, &format!("{victim}: {done}"));
    match cluster.act(node, action).await {
        Ok(()) => Json(actions(&mut cluster)).into_response(),
        Err(failure) => error(StatusCode::INTERNAL_SERVER_ERROR, failure),
    }
}

/// Pages of other servers do not know the token, so they cannot use the buttons.
async fn check_token(State(expected): State<Arc<str>>, request: Request, next: Next) -> Response {
    let given = request.headers().get(AUTHORIZATION).map(|value| value.as_bytes());
    if given == Some(expected.as_bytes()) {
        next.run(request).await
    } else {
        error(
            StatusCode::UNAUTHORIZED,
            "open the address that the demo printed, including the token",
        )
    }
}

impl Buttons {
    pub(super) fn router(self, token: &str) -> Router {
        let expected: Arc<str> = format!("Bearer {token}").into();
        Router::new()
            .route("/demo/actions", get(list))
            .route("/demo/actions/{node_id}/{action}", post(press))
            .route_layer(from_fn_with_state(expected, check_token))
            .with_state(self)
    }
}
