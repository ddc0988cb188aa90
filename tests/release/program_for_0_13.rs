//! A program for chitchat 0.13, with the arguments and output of the README's: NAME ADDRESS [SEED...]
//!
//! It counts the live nodes whose key it has read.

use std::error::Error;
use std::net::UdpSocket;
use std::time::Duration;

use chitchat::transport::UdpTransport;
use chitchat::{
    Chitchat, ChitchatConfig, ChitchatId, FailureDetectorConfig, ProtocolVersion, spawn_chitchat,
};

fn count(chitchat: &mut Chitchat) -> usize {
    let states = chitchat.live_nodes().filter_map(|id| chitchat.node_state(id));
    states.filter(|state| state.get("shard/42") == Some("ready")).count()
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let args: Vec<String> = std::env::args().collect();
    let [_, name, listen, seeds @ ..] = &args[..] else {
        return Err("usage: NAME ADDRESS [SEED...]".into());
    };
    // 0.13 cannot be asked for its port.
    let addr = UdpSocket::bind(listen)?.local_addr()?;
    let config = ChitchatConfig {
        chitchat_id: ChitchatId::new(name.as_str(), 1, addr),
        cluster_id: "prod".to_owned(),
        gossip_interval: Duration::from_millis(200),
        listen_addr: addr,
        seed_nodes: seeds.to_vec(),
        failure_detector_config: FailureDetectorConfig::default(),
        marked_for_deletion_grace_period: Duration::from_secs(3_600),
        catchup_callback: None,
        extra_liveness_predicate: None,
        protocol_version: ProtocolVersion::V0,
    };
    let handle = spawn_chitchat(config, Vec::new(), &UdpTransport).await?;
    handle.with_chitchat(|chitchat| chitchat.self_node_state().set("shard/42", "ready")).await;
    loop {
        println!("{name} at {addr}: {} live nodes", handle.with_chitchat(count).await);
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}
