//! Error responses.

use axum::Json;
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use chitchat::__internal::explain_value_limit;
use chitchat::{BroadcastError, ChitchatHandle, Error, ForgetError, WriteError};

use crate::api;

/// Why an answer about other nodes would be incomplete.
pub(crate) const NOT_CAUGHT_UP: &str =
    "this node has not caught up with its cluster; try again later, or check its seeds";

/// An error response with an explanation.
#[derive(Debug)]
pub(crate) struct ErrorResponse {
    status: StatusCode,
    error: String,
}

impl ErrorResponse {
    pub(crate) fn new(status: StatusCode, error: impl Into<String>) -> Self {
        Self { status, error: error.into() }
    }

    pub(crate) fn bad_request(error: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, error)
    }

    /// Converts the error of a write. For a value that is too large, names the setting to raise.
    pub(crate) fn of_write(node: &ChitchatHandle, error: Error) -> Self {
        explain_value_limit(node, &error).map_or_else(|| error.into(), Self::bad_request)
    }

    pub(crate) fn internal(error: impl Into<String>) -> Self {
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, error)
    }

    pub(crate) fn not_found(error: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_FOUND, error)
    }
}

/// Gives rejections by extractors and layers the same form as those by routes.
pub(crate) async fn as_json(response: Response) -> Response {
    let is_json =
        response.headers().get(CONTENT_TYPE).is_some_and(|kind| kind == "application/json");
    let error = match response.status() {
        _ if is_json => return response,
        StatusCode::BAD_REQUEST => "cannot read the path or the body; send UTF-8 text".to_owned(),
        StatusCode::REQUEST_TIMEOUT => {
            "the request took too long, and may still take effect; check the result before you \
             retry"
                .to_owned()
        }
        StatusCode::PAYLOAD_TOO_LARGE => {
            format!(
                "the body exceeds the limit of {} MiB; split the value",
                api::MAX_BODY_LEN >> 20
            )
        }
        _ => return response,
    };
    ErrorResponse::new(response.status(), error).into_response()
}

impl IntoResponse for ErrorResponse {
    fn into_response(self) -> Response {
        (self.status, Json(api::Error { error: self.error })).into_response()
    }
}

impl From<Error> for ErrorResponse {
    fn from(error: Error) -> Self {
        let status = match error {
            Error::Rejected(WriteError::NoSuchKey) => StatusCode::NOT_FOUND,
            Error::Broadcast(BroadcastError::TooMany { .. }) => StatusCode::TOO_MANY_REQUESTS,
            Error::Rejected(_) | Error::Broadcast(_) => StatusCode::BAD_REQUEST,
            Error::NotForgotten(ForgetError::Unknown { .. }) => StatusCode::NOT_FOUND,
            Error::NotForgotten(_) => StatusCode::CONFLICT,
            Error::Closed { .. } => StatusCode::SERVICE_UNAVAILABLE,
            _ => StatusCode::INTERNAL_SERVER_ERROR,
        };
        Self::new(status, error.to_string())
    }
}
