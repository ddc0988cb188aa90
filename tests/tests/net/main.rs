//! Tests with real sockets and processes. They spend most of their time waiting, so many run in
//! parallel. None of them measures the resources of this process.
//!
//! Tests start in alphabetical order. The names of the longest ones come first, so that nothing has to
//! wait for them in the end.

mod awkward_paths;
mod blocked_workers;
mod broken_tcp;
mod calls;
mod certificate_rotation;
mod dual_stack;
mod fallback;
mod fast_network;
mod http;
mod interfaces;
mod joining;
mod long_link;
mod lossy_links;
mod memory;
mod mixed_limits;
mod namespaces;
mod narrow_link;
mod netns;
mod newcomers;
mod node_process;
mod own_seed;
mod peer_limits;
mod possession;
mod processes;
mod quic_backlog;
mod quic_limits;
mod quic_loss;
mod quic_node;
mod revoked_relay;
mod routers;
mod secure;
mod secure_auto;
mod secure_quic;
mod secure_tcp;

/// Raises the soft limit of open files, which is 256 on a Mac. All tests share it, so each
/// fixture that starts many nodes calls this first.
fn provide_descriptors() {
    rlimit::increase_nofile_limit(8_192).expect("the limit of open files can be raised");
}
