//! Platform-specific code: reading and setting a datagram's local address on a wildcard socket.

cfg_select! {
    target_os = "linux" => {
        mod linux;
        use linux as system;
    }
    _ => {
        mod other;
        use other as system;
    }
}

pub(crate) use system::{receive, report_destinations, send_from};
