//! Tests of the API of 0.13, and of the bridge.

mod both_handles;
mod bridge;
mod catch_up;
mod common;
mod earlier_runs;
mod lifecycle;
mod migration;
mod porting;
mod side_by_side;
mod slow_socket;
mod sockets;
mod state;
