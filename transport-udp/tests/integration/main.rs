//! Plain UDP over real sockets.

mod addresses;
mod conformance;
mod queues;

#[cfg(not(unix))]
#[test]
#[ignore = "needs Unix"]
fn injected_socket_errors() {
    unreachable!("stands for tests that compile only on Unix");
}
