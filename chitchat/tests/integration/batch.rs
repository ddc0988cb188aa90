//! Batches of writes.

use std::assert_matches;
use std::time::Duration;

use chitchat::transport::memory::{Conditions, MemoryNetwork};
use chitchat::{Batch, Error, Limits, WriteError};
use chitchat_test_support::size::quick_or_full;
use chitchat_test_support::text::incompressible;

use crate::common::{soon, spawn_at, until, value, virtual_node};

const MINUTE: Duration = Duration::from_mins(1);

#[tokio::test(start_paused = true)]
async fn a_peer_sees_all_of_a_batch_or_none_of_it() {
    let network = MemoryNetwork::new(1);
    let mut conditions = Conditions::default();
    conditions.loss = 0.2;
    network.set_conditions(conditions);
    let writer = spawn_at(&network, "10.0.0.1", virtual_node("a")).await;
    let reader =
        spawn_at(&network, "10.0.0.2", virtual_node("b").seeds(writer.local_addrs())).await;
    let ttl = quick_or_full(3, 60) * MINUTE;
    let mut watcher = reader.watcher();
    for round in 1..=10 {
        // Several messages long.
        let mut batch = Batch::new();
        for shard in 0..200 {
            batch.delete(format!("{}/{shard}", round - 1)).set(format!("{round}/{shard}"), "ready");
        }
        batch.set_with_ttl("round", round.to_string(), ttl);
        assert_eq!(writer.apply_batch(&batch).unwrap(), if round == 1 { 201 } else { 401 });
        let arrived = watcher.wait_for(|snapshot| {
            let Some(state) = snapshot.node("a") else { return false };
            let shown = state.get("round").unwrap_or("0");
            let shards = state.iter_prefix(&format!("{shown}/")).count();
            let expected = if shown == "0" { (0, 0) } else { (200, 201) };
            assert_eq!((shards, state.num_key_values()), expected, "in round {shown}");
            shown == round.to_string()
        });
        soon("the batch arrives", arrived).await.unwrap();
    }
    tokio::time::sleep(ttl).await;
    until(&reader, "the key expires", |snapshot| value(snapshot, "a", "round").is_none()).await;
}

#[tokio::test(start_paused = true)]
async fn a_batch_with_a_rejected_write_changes_nothing() {
    let mut limits = Limits::default();
    limits.max_bytes_per_node = 10_000;
    let network = MemoryNetwork::new(1);
    let node = spawn_at(&network, "10.0.0.1", virtual_node("a").limits(limits)).await;
    let large = incompressible(6_000);
    node.set("old", &large).unwrap();
    let mut valid = Batch::new();
    valid.delete("old").delete("never set").set("new", "replaced").set("new", &large);
    let rejections = [
        (valid.clone().set("", "v").clone(), WriteError::EmptyKey),
        (valid.clone().delete("\0").clone(), WriteError::ReservedKey),
        (valid.clone().set_with_ttl("z", "v", Duration::ZERO).clone(), WriteError::ZeroTtl),
        (
            valid.clone().set("z", &large).clone(),
            WriteError::StateTooLarge { limit: 10_000, cause: chitchat::NoRoom::WriteTooLarge },
        ),
    ];
    for (batch, expected) in rejections {
        let error = node.apply_batch(&batch).unwrap_err();
        assert_matches!(&error, Error::Rejected(error) if *error == expected);
        assert_eq!((node.get("old").is_some(), node.get("new")), (true, None));
    }
    // The delete makes room for the new value.
    assert_eq!(node.apply_batch(&valid).unwrap(), 2);
    assert_eq!((node.get("old"), node.get("new")), (None, Some(large.into())));
    assert_eq!(node.apply_batch(&valid).unwrap(), 0);
}
