//! HTTP and gRPC calls between members, in the virtual time of `chitchat::testing`. The tests `net`
//! have those on real sockets.

mod drains;
mod grpc;
mod isolation;
mod limits;
mod messages;
mod paths;
mod quic;
mod random;
mod raw;
mod retry;
mod service;
#[path = "../../src/documents/calls/who_am_i.rs"]
#[allow(dead_code, reason = "only its codec is used")]
mod who_am_i;
