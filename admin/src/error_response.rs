//! Error responses.

use std::time::Duration;

use axum::Json;
use axum::http::StatusCode;
use axum::http::header::{CONTENT_TYPE, RETRY_AFTER};
use axum::response::{IntoResponse, Response};
use chitchat::{BroadcastError, Error, ForgetError, NoRoom, WriteError};

use crate::api;

/// Why an answer about other nodes would be incomplete.
pub(crate) const NOT_CAUGHT_UP: &str = "this node has not caught up with its cluster";

/// When to retry after status 503. It replaces the exponential backoff of some clients, such as curl,
/// whose few attempts should still outlast a restart.
const RETRY_WHEN_UNAVAILABLE: Duration = Duration::from_secs(3);

/// An error response with an explanation.
#[derive(Debug)]
pub(crate) struct ErrorResponse {
    status: StatusCode,
    error: String,
    retry_after: Option<Duration>,
}

impl ErrorResponse {
    pub(crate) fn new(status: StatusCode, error: impl Into<String>) -> Self {
        let is_unavailable = status == StatusCode::SERVICE_UNAVAILABLE;
        let retry_after = is_unavailable.then_some(RETRY_WHEN_UNAVAILABLE);
        Self { status, error: error.into(), retry_after }
    }

    /// Status 503 is the answer to a probe, so its client is not asked to retry.
    pub(crate) fn failed_probe(error: String) -> Self {
        Self { retry_after: None, ..Self::unavailable(error) }
    }

    pub(crate) fn bad_request(error: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, error)
    }

    pub(crate) fn internal(error: impl Into<String>) -> Self {
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, error)
    }

    pub(crate) fn unavailable(error: impl Into<String>) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, error)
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
        let seconds = self.retry_after.map(|time| time.as_millis().div_ceil(1_000));
        let retry_after = seconds.map(|seconds| [(RETRY_AFTER, seconds.to_string())]);
        (self.status, retry_after, Json(api::Error { error: self.error })).into_response()
    }
}

impl From<Error> for ErrorResponse {
    fn from(error: Error) -> Self {
        let mut response = Self::new(status_of(&error), error.to_string());
        if let Error::Broadcast(BroadcastError::TooMany { retry_after, max_count: 1.., .. }) = error
        {
            response.retry_after = Some(retry_after);
        }
        response
    }
}

/// Clients retry after 429 and 5xx, so those are for requests that can succeed later as they are:
/// after a restart of the node, or once something has expired.
fn status_of(error: &Error) -> StatusCode {
    match error {
        Error::Rejected(error) | Error::NotForgotten(ForgetError::NoRoom { error }) => {
            status_of_write(error)
        }
        Error::Closed { .. } | Error::NotForgotten(ForgetError::NotGossiping) => {
            StatusCode::SERVICE_UNAVAILABLE
        }
        // Very low limits leave no room for even one.
        Error::Broadcast(BroadcastError::TooMany { max_count: 1.., .. }) => {
            StatusCode::TOO_MANY_REQUESTS
        }
        Error::NotForgotten(ForgetError::TooMany { .. }) => StatusCode::INSUFFICIENT_STORAGE,
        Error::Broadcast(_) => StatusCode::BAD_REQUEST,
        Error::NotForgotten(ForgetError::Unknown { .. }) => StatusCode::NOT_FOUND,
        Error::NotForgotten(_) => StatusCode::CONFLICT,
        _ => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

fn status_of_write(error: &WriteError) -> StatusCode {
    match error {
        WriteError::Left => StatusCode::SERVICE_UNAVAILABLE,
        WriteError::TooManyKeys { cause: NoRoom::StateFull { .. }, .. }
        | WriteError::StateTooLarge { cause: NoRoom::StateFull { .. }, .. } => {
            StatusCode::INSUFFICIENT_STORAGE
        }
        WriteError::NoSuchKey => StatusCode::NOT_FOUND,
        _ => StatusCode::BAD_REQUEST,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_without_room_to_forget_another_asks_for_a_retry() {
        let too_many = ForgetError::TooMany { limit: 1 };
        assert_eq!(status_of(&too_many.into()), StatusCode::INSUFFICIENT_STORAGE);

        let cause = NoRoom::StateFull { tombstone_percent: 0, grace_period: Default::default() };
        let no_room = ForgetError::NoRoom { error: WriteError::TooManyKeys { limit: 1, cause } };
        assert_eq!(status_of(&no_room.into()), StatusCode::INSUFFICIENT_STORAGE);
    }
}
