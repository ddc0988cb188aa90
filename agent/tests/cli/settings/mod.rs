//! The configuration, and its reloads.

pub(crate) mod config;
mod host_names;
mod permissions;
mod reload;
mod reload_command;
