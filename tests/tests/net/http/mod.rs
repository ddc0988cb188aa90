//! One service with HTTP, gRPC and a raw stream, on every transport that has streams.

mod members;
mod rotation;
mod service;
mod simulated;
mod sockets;
#[path = "../../../src/documents/calls/who_am_i.rs"]
mod who_am_i;

/// Defines a module with one test of `check` for each transport.
macro_rules! on_each_transport {
    ($check:ident) => {
        mod $check {
            use chitchat_test_support::clock::in_virtual_time;

            use $crate::http::members::Kind;

            #[test]
            fn quic() {
                in_virtual_time(Box::pin(super::$check(Kind::Quic)));
            }

            #[test]
            fn tcp_tls() {
                in_virtual_time(Box::pin(super::$check(Kind::TcpTls)));
            }

            #[test]
            fn auto() {
                in_virtual_time(Box::pin(super::$check(Kind::Auto)));
            }

            #[test]
            fn tunnel() {
                in_virtual_time(Box::pin(super::$check(Kind::Tunnel)));
            }
        }
    };
}
use on_each_transport;
