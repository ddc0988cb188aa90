//! What remains of a node's earlier run, where this crate differs from 0.13.

use chitchat_compat::transport::ChannelTransport;
use chitchat_compat::{ChitchatHandle, ChitchatId};
use tokio::time::sleep;

use crate::common::{GRACE_PERIOD, INTERVAL, addr, config, pair, start, until, value};

async fn restart(node: ChitchatHandle, network: &ChannelTransport) -> (ChitchatId, ChitchatHandle) {
    let (old_id, mut config) = (node.chitchat_id().clone(), config(2));
    config.chitchat_id.generation_id = old_id.generation_id + 1;
    node.shutdown().await.unwrap();
    (old_id, start(config, network).await)
}

async fn keys(node: &ChitchatHandle, id: &ChitchatId) -> Option<Vec<String>> {
    let view = node.chitchat().lock_owned().await;
    Some(view.node_state(id)?.key_values().map(|(key, _)| key.to_owned()).collect())
}

#[tokio::test(start_paused = true)]
async fn only_expiring_keys_remain_until_their_own_deadline_or_until_the_node_is_forgotten() {
    let network = ChannelTransport::default();
    let (reader, owner) = pair(&network).await;
    owner.native().set("lasting", "").unwrap();
    owner.native().set_with_ttl("brief", "", INTERVAL * 10).unwrap();
    owner.native().set_with_ttl("two\nlines", "", GRACE_PERIOD).unwrap();
    until(&reader, "they arrive", |view| value(view, &owner, "two\nlines").is_some()).await;
    let (old_id, owner) = restart(owner, &network).await;
    sleep(INTERVAL * 15).await;
    for node in [&reader, &owner] {
        assert_eq!(keys(node, &old_id).await.unwrap(), ["two\nlines"]);
    }

    owner.shutdown().await.unwrap();
    until(&reader, "it is dead", |view| view.live_nodes().count() == 1).await;
    reader.native().forget("node-2").unwrap();
    sleep(INTERVAL).await;
    assert_eq!(keys(&reader, &old_id).await, None);
}

#[tokio::test(start_paused = true)]
async fn an_outdated_relay_does_not_restore_a_key_where_its_deletion_was_seen() {
    let network = ChannelTransport::default();
    let (reader, owner) = pair(&network).await;
    let outdated = start(config(3), &network).await;
    owner.with_chitchat(|view| view.self_node_state().set_with_ttl("job", "running")).await;
    until(&outdated, "it arrives", |view| value(view, &owner, "job").is_some()).await;
    for host in [1, 2] {
        network.remove_link(addr(host), addr(3)).await;
    }
    owner.with_chitchat(|view| view.self_node_state().delete("job")).await;
    sleep(INTERVAL * 5).await;
    let (old_id, _owner) = restart(owner, &network).await;
    sleep(INTERVAL * 5).await;
    network.add_link(addr(1), addr(3)).await;
    sleep(INTERVAL * 60).await;
    assert_eq!(keys(&outdated, &old_id).await.unwrap(), ["job"]);
    assert_eq!(keys(&reader, &old_id).await, None);
}

#[tokio::test(start_paused = true)]
async fn a_member_cannot_relay_keys_into_the_current_run_or_a_later_one() {
    let network = ChannelTransport::default();
    let (reader, owner) = pair(&network).await;
    let forger = start(config(3), &network).await;
    for generation in 0..3 {
        let value =
            format!("1 1 1 1 node-2\nchitchat-compat:key\n{generation} {}\n9 1\nkv", addr(2));
        let key = format!("chitchat:broadcast/relayed/{generation}");
        forger.native().set_with_ttl(key, value, GRACE_PERIOD).unwrap();
    }
    sleep(INTERVAL * 10).await;
    let id = |generation| ChitchatId::new("node-2", generation, addr(2));
    assert_eq!(keys(&reader, &id(0)).await.unwrap(), ["k"]);
    assert_eq!(keys(&reader, owner.chitchat_id()).await, Some(Vec::new()));
    assert_eq!(keys(&reader, &id(2)).await, None);
}
