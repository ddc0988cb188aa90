//! Conditions that tests wait for.

use chitchat_protocol::{ChitchatId, Event, NodeStatus, Timestamp};

use crate::{HostId, Sim};

/// Text of this length that does not compress.
pub fn text_of(len: usize, seed: u64) -> String {
    let mut state = seed.wrapping_mul(0x9E37_79B9_7F4A_7C15) | 1;
    let mut text = vec![0; len];
    for part in text.chunks_mut(8) {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        // Eight letters from '0' to 'o' at once.
        let letters = (state & 0x3F3F_3F3F_3F3F_3F3F) + 0x3030_3030_3030_3030;
        part.copy_from_slice(&letters.to_le_bytes()[..part.len()]);
    }
    String::from_utf8(text).expect("it is ASCII")
}

impl Sim {
    /// Whether the live nodes of every running node are exactly the running nodes.
    pub fn all_see_all(&self) -> bool {
        let count = self.running().count();
        self.running().all(|(_, host)| host.live() == count)
    }

    /// Whether all running nodes agree on the incarnation, keys, versions and watermark of each
    /// other.
    pub fn all_equal(&self) -> bool {
        self.are_equal(self.running().map(|(host, _)| host))
    }

    /// Like [`Sim::all_equal`], but only among these hosts, which must be running.
    pub fn are_equal(&self, hosts: impl IntoIterator<Item = HostId>) -> bool {
        let states: Vec<_> = hosts.into_iter().map(|host| self.host(host).snapshot()).collect();
        let own: Vec<_> = states.iter().filter_map(|state| state.self_state()).collect();
        own.len() == states.len()
            && own.iter().all(|own| {
                states.iter().all(|state| {
                    state.node(&own.id().node_id).is_some_and(|theirs| {
                        theirs.incarnation() == own.incarnation()
                            && theirs.max_version() == own.max_version()
                            && theirs.last_gc_version() == own.last_gc_version()
                            && theirs.key_values().eq(own.key_values())
                    })
                })
            })
    }

    /// Whether each of these hosts has this value of the key. `None` means no value.
    pub fn all_have(
        &self,
        hosts: impl IntoIterator<Item = HostId>,
        node_id: &str,
        key: &str,
        value: Option<&str>,
    ) -> bool {
        hosts.into_iter().all(|host| self.host(host).get(node_id, key) == value)
    }

    /// Whether all other running nodes show this status of a node. `None` means unknown.
    pub fn all_give(&self, node_id: &str, status: Option<NodeStatus>) -> bool {
        self.running()
            .filter(|(_, host)| host.node_id() != node_id)
            .all(|(_, host)| host.status_of(node_id) == status)
    }

    /// Whether any other running node lists a node as live.
    pub fn anybody_lists_live(&self, node_id: &str) -> bool {
        self.running()
            .filter(|(_, host)| host.node_id() != node_id)
            .any(|(_, host)| host.lists_live(node_id))
    }

    /// How often running nodes have marked others dead since their start. If no node has died, all
    /// of these are false.
    pub fn false_deaths(&self) -> usize {
        self.deaths().count()
    }

    /// The running nodes that marked others dead since a time, and when. For nodes that are really
    /// dead, this can be late.
    pub fn false_deaths_since(&self, since: Timestamp) -> Vec<(Timestamp, &str, &ChitchatId)> {
        let runs = |id: &ChitchatId| self.running().any(|(_, host)| host.running().id() == *id);
        self.deaths().filter(|(at, _, id)| *at >= since && runs(id)).collect()
    }

    /// When running nodes marked others dead, with the names of both.
    fn deaths(&self) -> impl Iterator<Item = (Timestamp, &str, &ChitchatId)> {
        self.running().flat_map(|(_, host)| {
            host.events.iter().filter_map(|(at, event)| match event {
                Event::Failed { id } => Some((*at, host.node_id(), id)),
                _ => None,
            })
        })
    }

    /// A table of how each node sees the others, for messages of failed assertions.
    pub fn describe(&self) -> String {
        let mut text = format!("seed {} at {}\n", self.seed(), self.now());
        for (id, host) in self.running() {
            let own = host.running().incarnation();
            text += &format!("host {id} ({}, {own}):", host.node_id());
            for node in host.snapshot().nodes() {
                text += &format!(
                    " {}={:?} {} m{} g{} n{};",
                    node.id().node_id,
                    node.status(),
                    node.incarnation(),
                    node.max_version(),
                    node.last_gc_version(),
                    node.num_key_values(),
                );
            }
            text += "\n";
        }
        text + "what was done last:" + &self.trace()
    }
}
