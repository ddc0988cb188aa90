//! The views of all nodes side by side. The page draws this, and `--check` examines it.

use std::collections::{BTreeSet, HashMap};

use serde::Serialize;

use super::links::Links;
use super::messages::{Entry, View, now_ms};
use super::process::Condition;

#[derive(Debug, Serialize)]
pub(super) struct Overview {
    /// The members.
    pub(super) nodes: Vec<Node>,
    /// `None` unless it runs.
    pub(super) stranger: Option<Stranger>,
    /// On the clock of the entries, which a browser on another machine does not share.
    now_ms: f64,
    is_split: bool,
    is_udp_blocked: bool,
    /// 1 if the responsive nodes agree on who is alive, and on the keys of those members.
    pub(super) distinct_views: usize,
}

#[derive(Debug, Serialize)]
pub(super) struct Node {
    pub(super) name: &'static str,
    pub(super) condition: Condition,
    /// The last one that it has reported.
    pub(super) view: View,
    /// For each member, whether any traffic passes between the two.
    pub(super) links: Vec<bool>,
}

#[derive(Debug, Serialize)]
pub(super) struct Stranger {
    /// The members that have rejected a certificate since its start.
    pub(super) rejected_by: Vec<&'static str>,
    /// The number of members in its own view.
    pub(super) known_members: usize,
}

impl Stranger {
    pub(super) fn new(view: &View, started_at_ms: f64, members: &[Node]) -> Stranger {
        let has_rejected = |node: &&Node| node.view.rejected_at_ms > Some(started_at_ms);
        let is_known = |node: &&Node| view.members.contains_key(node.name);
        Stranger {
            rejected_by: members.iter().filter(has_rejected).map(|node| node.name).collect(),
            known_members: members.iter().filter(is_known).count(),
        }
    }
}

/// When entries reached the ended processes of each node. A restarted node fetches them again, which
/// says nothing about how fast they spread.
#[derive(Default)]
pub(super) struct FirstArrivals {
    seen_at: HashMap<&'static str, HashMap<String, f64>>,
    /// When each broadcast was sent. Its sender may end, or list newer ones instead.
    sent_at: HashMap<String, f64>,
}

impl FirstArrivals {
    /// Keeps the times in the last view of a process.
    pub(super) fn record(&mut self, name: &'static str, view: &View) {
        let seen_at = self.seen_at.entry(name).or_default();
        for entry in view.entries() {
            seen_at.entry(entry.id.clone()).or_insert(entry.seen_at_ms);
        }
        self.record_sent(view);
    }

    fn record_sent(&mut self, view: &View) {
        let sent = view.broadcasts.iter().filter(|entry| entry.written_here);
        self.sent_at.extend(sent.map(|entry| (entry.id.clone(), entry.seen_at_ms)));
    }

    pub(super) fn restore(&mut self, nodes: &mut [Node]) {
        for node in &*nodes {
            self.record_sent(&node.view);
        }

        for node in nodes {
            for entry in &mut node.view.broadcasts {
                entry.written_at_ms = self.sent_at.get(&entry.id).copied();
                entry.written_here |= entry.written_at_ms.is_some() && entry.owner == node.name;
            }

            let Some(seen_at) = self.seen_at.get(node.name) else { continue };
            for entry in node.view.entries_mut() {
                entry.seen_at_ms = seen_at.get(&entry.id).copied().unwrap_or(entry.seen_at_ms);
            }
        }
    }
}

impl Overview {
    pub(super) fn new(mut nodes: Vec<Node>, stranger: Option<Stranger>, links: &Links) -> Self {
        add_delays(&mut nodes);
        sort_broadcasts(&mut nodes);
        Overview {
            distinct_views: count_distinct_views(&nodes),
            nodes,
            stranger,
            now_ms: now_ms(),
            is_split: links.is_split(),
            is_udp_blocked: links.is_udp_blocked(),
        }
    }

    /// How often any node has marked another one dead.
    pub(super) fn failures(&self) -> u64 {
        self.nodes.iter().map(|node| node.view.failures).sum()
    }
}

fn add_delays(nodes: &mut [Node]) {
    let written_at: HashMap<String, f64> = nodes
        .iter()
        .flat_map(|node| node.view.entries())
        .filter(|entry| entry.written_here)
        .map(|entry| (entry.id.clone(), entry.seen_at_ms))
        .collect();
    for entry in nodes.iter_mut().flat_map(|node| node.view.entries_mut()) {
        entry.written_at_ms = entry.written_at_ms.or(written_at.get(&entry.id).copied());
        // The owner may notice a write through its socket later than a peer does.
        entry.delay_ms = entry.written_at_ms.map(|at| (entry.seen_at_ms - at).max(0.0));
    }
}

/// A node can only estimate when a broadcast was sent, so their orders may differ. This sorts them
/// by their senders' times, newest first.
fn sort_broadcasts(nodes: &mut [Node]) {
    let sent_at = |entry: &Entry| entry.written_at_ms.unwrap_or(entry.seen_at_ms);
    for node in nodes {
        node.view.broadcasts.sort_by(|a, b| sent_at(b).total_cmp(&sent_at(a)));
    }
}

fn count_distinct_views(nodes: &[Node]) -> usize {
    let mut views = BTreeSet::<Vec<_>>::new();
    for node in nodes.iter().filter(|node| node.condition.is_responsive()) {
        let members = node.view.live_members();
        views.insert(members.map(|(name, member)| (name, &member.checksum)).collect());
    }
    views.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A node with these broadcasts: the text, the sender, and when the node first had it.
    fn node(name: &'static str, broadcasts: &[(&str, &str, f64)]) -> Node {
        let entry = |&(text, sender, seen_at_ms): &(&str, &str, f64)| Entry {
            id: text.to_owned(),
            owner: sender.to_owned(),
            key: None,
            value: text.to_owned(),
            value_len: text.len(),
            seen_at_ms,
            written_here: sender == name,
            written_at_ms: None,
            delay_ms: None,
        };
        let view = View { broadcasts: broadcasts.iter().map(entry).collect(), ..View::default() };
        Node { name, condition: Condition::Running, view, links: Default::default() }
    }

    #[test]
    fn a_broadcast_that_its_sender_no_longer_lists_keeps_its_age() {
        let mut arrivals = FirstArrivals::default();
        arrivals.restore(&mut [node("a", &[("old", "a", 1.0)]), node("b", &[("new", "b", 2.0)])]);

        let mut healed =
            [node("a", &[("new", "b", 3.0)]), node("b", &[("new", "b", 2.0), ("old", "a", 3.0)])];
        arrivals.restore(&mut healed);
        add_delays(&mut healed);
        sort_broadcasts(&mut healed);

        let texts: Vec<_> = healed[1].view.broadcasts.iter().map(|entry| &entry.value).collect();
        assert_eq!(texts, ["new", "old"]);
    }
}
