//! The handlers of the routes, and what they share.

pub(crate) mod broadcasts;
pub(crate) mod control;
pub(crate) mod json_parts;
pub(crate) mod keys;
pub(crate) mod leases;
pub(crate) mod list;
pub(crate) mod monitor;
pub(crate) mod nodes;
pub(crate) mod notice;
pub(crate) mod page;
pub(crate) mod probe;
pub(crate) mod prometheus;
pub(crate) mod query;
pub(crate) mod transfers;
pub(crate) mod view;
pub(crate) mod watch;
