//! Tests the `chitchat` command in its own processes.

mod agent;
mod cert;
mod commands;
mod config;
mod demo;
mod doctor;
mod document;
mod inputs;
mod join;
mod log;
mod node;
mod process;
mod secret;
mod state;
mod unsigned;
