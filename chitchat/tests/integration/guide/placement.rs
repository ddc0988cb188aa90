//! The guide's placement of shards.

pub(crate) async fn follow_own_shards(
    node: chitchat::ChitchatHandle,
    shards: Vec<String>,
    mut serve: impl FnMut(Vec<&String>),
) -> Result<(), chitchat::Error> {
    let own_id = node.id().node_id;
    let mut endpoints = node.watch_key("endpoint", str::parse::<std::net::SocketAddr>);
    let mut ready = endpoints.current();
    loop {
        let is_own = |shard: &&String| {
            let first = chitchat::rank(shard, ready.iter()).next();
            first.is_some_and(|first| first.owner.node_id == own_id)
        };
        serve(shards.iter().filter(is_own).collect());
        ready = endpoints.changed().await?;
    }
}
