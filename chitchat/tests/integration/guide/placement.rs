//! The guide's placement of shards.

pub(crate) async fn follow_own_shards(
    node: chitchat::ChitchatHandle,
    shards: Vec<String>,
    mut serve: impl FnMut(Vec<&String>),
) -> Result<(), chitchat::Error> {
    let own_id = node.id().node_id;
    let mut watcher = node.watch_key("ready", str::parse::<bool>);
    let mut ready = watcher.current();
    loop {
        let is_own = |shard: &&String| {
            let first = chitchat::rank(shard, ready.iter()).next();
            first.is_some_and(|first| first.owner.node_id == own_id)
        };
        serve(shards.iter().filter(is_own).collect());
        ready = watcher.changed().await?;
    }
}
