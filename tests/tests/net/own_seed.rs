//! A node that dials its own address, as it does if all nodes share one list of seeds.

use std::time::Duration;

use chitchat::auto::AutoTransport;
use chitchat::quic::{QuicConfig, QuicTransport};
use chitchat::tcp::{PlainTcpTransport, TlsTcpTransport};
use chitchat::tls::{ClusterCa, TlsConfig};
use chitchat::transport::Transport;
use chitchat::udp::PlainUdpTransport;
use chitchat_test_support::clock::in_virtual_time;
use chitchat_test_support::ports::reserved_addr;
use tokio::time::sleep;

use crate::secure::harness::{CLUSTER, config, identity};

/// The minimum that is allowed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// The node asks such a seed again after at least ten intervals, which must exceed the idle timeout.
const INTERVAL: Duration = Duration::from_secs(2);

fn settings() -> QuicConfig {
    let mut settings = QuicConfig::default();
    settings.connections.idle_timeout = IDLE_TIMEOUT;
    settings
}

fn tls() -> TlsConfig {
    identity(&ClusterCa::generate(CLUSTER).unwrap(), "alone")
}

async fn reports_nothing(name: &str, transport: impl Transport) {
    // On a wildcard address, only a request shows that the seed is this node.
    let seed = reserved_addr();
    let config = config("alone").listen([format!("0.0.0.0:{}", seed.port())]).seeds([seed]);
    let config = config.gossip_interval(INTERVAL).build().unwrap();
    let node = chitchat::spawn(config, transport).await.unwrap();

    sleep(IDLE_TIMEOUT + Duration::from_secs(3)).await;

    let stats = node.stats();
    assert!(stats.transport.messages_received > 0, "{name}: it has not reached itself");
    assert_eq!(stats.transport.connections, 0, "{name}");
    assert_eq!(stats.transport.failures, [].into(), "{name}");
    assert_eq!(stats.reports.unreachable, 0, "{name}");
}

#[test]
fn the_end_of_a_connection_to_the_node_itself_is_no_failure() {
    in_virtual_time(async {
        let connections = || settings().connections;
        tokio::join!(
            reports_nothing("quic", QuicTransport::with_config(tls(), settings()).unwrap()),
            reports_nothing("auto", AutoTransport::with_config(tls(), settings()).unwrap()),
            reports_nothing("tcp-tls", TlsTcpTransport::with_config(tls(), connections()).unwrap()),
            reports_nothing("tcp", PlainTcpTransport::with_config(connections()).unwrap()),
            reports_nothing("udp", PlainUdpTransport::new()),
        );
    });
}
