use std::{collections::BTreeMap, time::Duration};

use chitchat::{ChitchatHandle, Error, NodeId};

struct Gossip {
    plain: ChitchatHandle,
    secure: ChitchatHandle,
}

impl Gossip {
    /// Prefers the plain node, which has all members until the second release removes its seeds.
    async fn synced(&self) -> Result<(), Error> {
        let fallback = async {
            tokio::time::sleep(Duration::from_secs(10)).await;
            self.secure.synced().await
        };
        tokio::select! {
            synced = self.plain.synced() => synced,
            synced = fallback => synced,
        }
    }

    fn set(&self, key: &str, value: &str) -> Result<(), Error> {
        self.plain.set(key, value)?;
        self.secure.set(key, value).map(drop)
    }

    /// The value of a key on each live member. The secure node takes precedence.
    fn values(&self, key: &str) -> BTreeMap<NodeId, Option<String>> {
        let mut values = BTreeMap::new();
        for node in [&self.plain, &self.secure] {
            for state in node.snapshot().live_nodes() {
                values.insert(state.id().node_id.clone(), state.get(key).map(str::to_owned));
            }
        }
        values
    }

    /// The live members that this process would lose without the plain node.
    fn plain_only(&self) -> Vec<NodeId> {
        let (plain, secure) = (self.plain.snapshot(), self.secure.snapshot());
        let members = plain.live_nodes().map(|state| state.id().node_id.clone());
        members.filter(|id| secure.live_nodes().all(|state| state.id().node_id != *id)).collect()
    }
}
