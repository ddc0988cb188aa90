//! Failure detection.

mod full_queues;
mod liveness;
mod outages;
mod overload;
mod refusals;
mod routers;
mod shared_silence;
pub(crate) mod verdicts;
