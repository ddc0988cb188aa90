//! Runs the guide's sample for binary values.

mod sample;

use chitchat::testing::ClusterBuilder;

#[tokio::test(start_paused = true)]
async fn the_guides_sample_carries_every_byte_to_another_node() {
    let code = include_str!("sample.rs").replace("pub(crate) ", "");
    assert!(include_str!("../../../../docs/guide.md").contains(&code), "the guide lacks:\n{code}");

    let mut cluster = ClusterBuilder::new(1, 2).start().await;
    let filter: Vec<u8> = (0..=255).collect();
    sample::publish_filter(cluster.node(0), &filter).unwrap();
    cluster.until_converged().await;

    let filters = sample::watch_filters(cluster.node(1)).current();
    assert_eq!(filters.get("node-0", "filter"), Some(&filter));
}
