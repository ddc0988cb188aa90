//! `chitchat watch`, and the commands that it runs.

pub(crate) mod batches;
mod default_file;
mod event_table;
pub(crate) mod handlers;
pub(crate) mod remember;
mod retry;
