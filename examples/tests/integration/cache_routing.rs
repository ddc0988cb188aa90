//! Tests of the caches' filters, in virtual time.

#[path = "../../cache_routing/bloom.rs"]
mod bloom;
#[path = "../../cache_routing/filter.rs"]
mod filter;

use chitchat::testing::{Cluster, ClusterBuilder};

/// Publishes the paths on the first node, and returns the bytes that it sends until all have them.
async fn bytes_to_publish(cluster: &mut Cluster, paths: &[String]) -> u64 {
    let before = cluster.node(0).stats().transport.bytes_sent;
    filter::publish(cluster.node(0), paths).unwrap();
    cluster.until_converged().await;
    cluster.node(0).stats().transport.bytes_sent - before
}

#[tokio::test(start_paused = true)]
async fn a_new_path_sends_only_a_small_part_of_the_filter() {
    let mut cluster = ClusterBuilder::new(1, 2).start().await;
    cluster.until_converged().await;
    let cache = cluster.node(0).id().node_id;
    let mut filters = cluster.node(1).watch_prefix(filter::PREFIX, bloom::Bloom::decode);

    let mut paths: Vec<_> = (0..2_000).map(|number| format!("/{number}.png")).collect();
    let whole = bytes_to_publish(&mut cluster, &paths).await;
    assert!(!filter::may_store(&filters.current(), &cache, "/new.png"));

    paths.push("/new.png".into());
    let update = bytes_to_publish(&mut cluster, &paths).await;
    assert!(update * 10 < whole, "{update} bytes for one path, and {whole} for all");

    let filters = filters.current();
    assert_eq!(filters.len(), 200);
    assert!(paths.iter().all(|path| filter::may_store(&filters, &cache, path)));
}
