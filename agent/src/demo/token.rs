//! The token of a run, without which a request can neither read nor control the demo.

use std::fmt::Write as _;
use std::sync::Arc;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::http::header::AUTHORIZATION;
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse as _, Response};

use super::routes::ErrorResponse;
use crate::exit::Failure;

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
    routes.layer(from_fn_with_state(expected, check_token))
}

/// Other users of this machine, and pages of other servers, do not know the token.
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
