//! Runs the long tests for the rotation and expiry of certificates with each secure transport.

mod over_auto {
    use chitchat_tests::net::{Auto, Quic};

    crate::secure_suite!(@long Auto(Quic));
}

mod over_quic {
    use chitchat_tests::net::Quic;

    crate::secure_suite!(@long Quic);
}

mod over_tcp {
    use chitchat_tests::net::TlsTcp;

    crate::secure_suite!(@long TlsTcp);
}
