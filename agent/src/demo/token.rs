//! The token of a run, without which a request cannot control the demo.

use std::fmt::Write as _;
use std::sync::Arc;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::http::header::AUTHORIZATION;
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse as _, Redirect, Response};
use axum::routing::get;
use tokio::sync::Mutex;

use super::routes::ErrorResponse;
use crate::exit::Failure;

/// A route that leads to `page`, but only once. The browser gets its address as an argument, which
/// all users of this machine can see, and so it must not contain the token.
pub(super) fn one_time_redirect(path: &str, page: String) -> Router {
    let page = Arc::new(Mutex::new(Some(page)));
    let open = async move || match page.lock().await.take() {
        Some(page) => Redirect::to(&page).into_response(),
        None => ErrorResponse::new(
            StatusCode::GONE,
            "this address works once: open the one that was printed",
        )
        .into_response(),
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

pub(super) fn require_token(routes: Router, token: &str) -> Router {
    let expected: Arc<str> = format!("Bearer {token}").into();
    routes.route_layer(from_fn_with_state(expected, check_token))
}

/// Pages of other servers do not know the token, so they cannot use the buttons.
async fn check_token(State(expected): State<Arc<str>>, request: Request, next: Next) -> Response {
    let given = request.headers().get(AUTHORIZATION).map(|value| value.as_bytes());
    if given == Some(expected.as_bytes()) {
        next.run(request).await
    } else {
        ErrorResponse::new(
            StatusCode::UNAUTHORIZED,
            "open the address that the demo printed, including the token",
        )
        .into_response()
    }
}
