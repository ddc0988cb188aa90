//! Runs the tests for secure transports with `auto`.

use chitchat_tests::net::{Auto, Quic};

crate::secure_suite!(Auto(Quic));

mod with_hostile_peers_on_tcp {
    use chitchat_tests::net::{Auto, TlsTcp};

    crate::secure_suite!(@unauthenticated Auto(TlsTcp));
}
