//! A test suite for any transport, which you run with one macro call.
//!
//! Implement [`ConformanceFactory`] for your transport, and call
//! [`conformance_suite!`](crate::conformance_suite) in a test file. It creates a `#[test]` for each
//! check, whose failure describes the observed and the expected behaviour.
//!
//! ```
//! use chitchat_transport::conformance::ConformanceFactory;
//! use chitchat_transport::memory::{MemoryNetwork, MemoryTransport};
//!
//! struct OverMemory(MemoryNetwork);
//!
//! impl ConformanceFactory for OverMemory {
//!     type Transport = MemoryTransport;
//!
//!     fn transport(&self, _node_id: &str) -> MemoryTransport {
//!         self.0.transport()
//!     }
//! }
//!
//! chitchat_transport::conformance_suite!(|| async { OverMemory(MemoryNetwork::new(1)) });
//! # fn main() {}
//! ```
//!
//! The checks tolerate loss, duplicates and reordering, and assert nothing about durations:
//! [`ConformanceFactory::patience`] is only a timeout against hangs. Checks that do not apply are
//! skipped, and print the reason to standard error.

pub(crate) mod delivery;
mod factory;
mod harness;
pub(crate) mod host;
pub(crate) mod lifecycle;
pub(crate) mod limits;
pub(crate) mod robustness;
pub(crate) mod runner;

pub use factory::{ConformanceFactory, inject_datagram};
use runner::{ConformanceFailure, Outcome};

/// Creates a `#[test]` for every check in [`conformance`](crate::conformance).
///
/// The argument is a closure without parameters that returns a future of a
/// [`ConformanceFactory`](crate::conformance::ConformanceFactory). Every test calls it once.
///
/// To run the suite more than once in a file, for example with two configurations, put each call
/// into its own module.
#[macro_export]
macro_rules! conformance_suite {
    ($factory:expr) => {
        $crate::conformance_suite!(@tests $factory;
            delivers_both_ways
            answers_by_the_reply_path
            hands_out_what_is_ready_without_waiting
            loses_nothing_when_recv_is_cancelled
            works_on_ipv4_and_ipv6
            keeps_message_boundaries
            rejects_a_message_that_is_too_large
            delivers_a_message_of_maximum_length
            bounds_its_queues
            is_not_blocked_by_a_dead_peer
            survives_garbage
            reports_an_unreachable_peer
            reports_every_refusal
            opens_all_addresses_or_none
            ends_when_closed
            ends_when_the_sender_is_dropped
            releases_its_port_when_closed
            releases_its_port_when_dropped
        );
    };
    (@tests $factory:expr; $($check:ident)+) => {
        $(
            #[test]
            fn $check() {
                $crate::__internal::checks::run_check(stringify!($check), async {
                    let factory = ($factory)().await;
                    match $crate::__internal::checks::cannot_run(&factory) {
                        Some(reason) => Ok($crate::__internal::checks::Outcome::Skipped(reason)),
                        None => $crate::__internal::checks::$check(&factory).await,
                    }
                });
            }
        )+
    };
}
