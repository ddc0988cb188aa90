//! Tests the HTTP API in virtual time, with nodes in memory and without sockets.

mod access;
mod bounds;
mod broadcasts;
mod catching_up;
mod common;
mod condition;
mod confirmation;
mod control;
mod door;
mod holders;
mod join;
mod languages;
mod nodes;
mod page;
mod probe;
mod prometheus;
mod schema;
mod serve;
mod staleness;
mod stored_peers;
mod taken_address;
mod targets;
mod transfers;
mod values;
mod watch;
mod writer;
