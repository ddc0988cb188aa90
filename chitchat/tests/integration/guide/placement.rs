//! The guide's placement of shards.

pub(crate) async fn follow_own_shards(
    node: chitchat::ChitchatHandle,
    shards: Vec<String>,
    mut serve: impl FnMut(Vec<&String>),
) -> Result<(), chitchat::Error> {
    let own_id = node.id().node_id;
    let mut ports = node.watch_key("port", str::parse::<u16>);
    let mut ready = ports.current();
    loop {
        let is_own = |shard: &&String| {
            let first = chitchat::rank(shard, ready.iter()).next();
            first.is_some_and(|first| first.owner.node_id == own_id)
        };
        serve(shards.iter().filter(is_own).collect());
        ready = ports.changed().await?;
    }
}
