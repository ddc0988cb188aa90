//! How operators find out what is wrong: `doctor`, readiness, the log and error messages.

mod advice;
mod agreement;
pub(crate) mod condition;
pub(crate) mod doctor;
mod fallback;
mod fallback_port;
mod log;
mod readiness_peers;
mod ready;
mod value_limit;
