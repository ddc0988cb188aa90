//! Runs the example of a shared map.

#[path = "../../tenant_limits/cluster.rs"]
mod cluster;

#[tokio::test]
async fn the_limits_survive_a_restart_of_all_three_nodes() {
    let directory = tempfile::tempdir().unwrap();
    let restored = cluster::write_and_restart(directory.path()).await.unwrap();

    assert_eq!(restored.len(), 3);
    for (node_id, limits) in restored {
        let limits: Vec<_> = limits.iter().collect();
        assert_eq!(limits, [("acme", &250), ("globex", &20)], "{node_id}");
    }
}
