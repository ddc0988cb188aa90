//! The applications' byte streams, over real TLS and QUIC, in virtual time.

mod buffers;
mod crowds;
mod delivery;
mod endings;
pub(crate) mod harness;
mod lifecycle;
mod links;
mod trust;
mod windows;

/// Defines a test for each check and each transport that has streams.
macro_rules! on_each_transport {
    ($($check:ident)+) => {
        $(
            mod $check {
                $crate::calls::on_each_transport!(@one $check quic Quic);
                $crate::calls::on_each_transport!(@one $check tcp_tls Tcp);
                $crate::calls::on_each_transport!(@one $check auto Auto);
                $crate::calls::on_each_transport!(@one $check tunnel Tunnel);
            }
        )+
    };
    (@one $check:ident $name:ident $kind:ident) => {
        #[tokio::test(start_paused = true)]
        async fn $name() {
            tokio::spawn(chitchat_test_support::clock::pace());
            let check = super::$check($crate::calls::harness::Kind::$kind);
            chitchat_test_support::wait::soon("the end of the test", check).await;
        }
    };
}
use on_each_transport;
