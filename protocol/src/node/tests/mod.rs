//! Complete nodes with different wire versions, colliding hashes, or delays, which need access to
//! internals of this crate.

mod busy;
mod digests;
mod join;
mod negotiation;
mod net;
mod proxies;
mod pushes;
mod rejections;
mod rounds;
mod upgrade;
mod zones;
