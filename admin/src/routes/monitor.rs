//! Records recent events, so that a page that is opened after an outage can show it.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Weak};
use std::time::{Duration, SystemTime};

use chitchat::protocol::__internal::is_restarting;
use chitchat::protocol::diff_members;
use chitchat::{ClusterStateSnapshot, Event, NodeState, NodeStatus, OperatorNotice};
use tokio::time::{Instant, sleep_until};

use crate::api::{Health, Level, TimelineEntry, Traffic, WatchEvent};
use crate::routes::view::{Brief, View};
use crate::routes::{notice, transfers};

/// How often clients get new figures.
const TICK: Duration = Duration::from_secs(1);
/// Time between the samples of the traffic chart. An idle monitor wakes up only for these.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);
/// Maximum number of kept samples: ten minutes.
const MAX_TRAFFIC: usize = 120;
/// Maximum number of kept member events, and of kept notices. They are limited separately, because
/// peers can cause any number of notices, which must not displace member events.
const MAX_ENTRIES: usize = 300;
/// Maximum number of kept entries with the same cause. Otherwise, a member that restarts ten times a
/// second, or that passes on one bad certificate after another, would soon displace those of others.
const MAX_OF_CAUSE: usize = 30;
/// Maximum number of transfers in a tick. A joining node may have one for each member.
const MAX_TRANSFERS: usize = 10;
/// Maximum number of rejected members in a tick. A node with a wrong secret rejects all of them.
const MAX_REJECTIONS: usize = 100;
/// A notice with the same text is recorded at most once in this time.
const REPEATED_AFTER: Duration = Duration::from_mins(10);

/// Recent events and traffic.
#[derive(Debug)]
pub(crate) struct Records {
    since: SystemTime,
    members: VecDeque<Recorded>,
    notices: VecDeque<Recorded>,
    /// Total number of entries so far.
    entries: u64,
    traffic: VecDeque<Traffic>,
    sample_due: Instant,
    vitals: Option<WatchEvent>,
    ticks: u64,
}

#[derive(Debug)]
struct Recorded {
    number: u64,
    cause: Cause,
    entry: TimelineEntry,
    /// The notice that the entry describes; `None` for a member event.
    notice: Option<OperatorNotice>,
}

/// Who has caused an entry. It need not be about the same node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    ThisNode,
    Member(String),
    /// All peers without a verified name.
    Strangers,
}

/// How far a client has read the records.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Position {
    entries: u64,
    ticks: u64,
}

impl Records {
    pub(crate) fn new() -> Self {
        Self {
            since: SystemTime::now(),
            members: VecDeque::new(),
            notices: VecDeque::new(),
            entries: 0,
            traffic: VecDeque::new(),
            sample_due: Instant::now(),
            vitals: None,
            ticks: 0,
        }
    }

    /// All records, and the position after them.
    pub(crate) fn history(&self) -> (WatchEvent, Position) {
        let history = WatchEvent::History {
            since: self.since,
            timeline: self.entries_since(0),
            traffic: self.traffic.iter().cloned().collect(),
        };
        (history, Position { entries: self.entries, ticks: self.ticks })
    }

    /// Returns records after `position`, and advances it.
    pub(crate) fn read(&self, position: &mut Position) -> Vec<WatchEvent> {
        let entries = self.entries_since(position.entries);
        let mut events: Vec<WatchEvent> = entries.into_iter().map(WatchEvent::Timeline).collect();
        if position.ticks < self.ticks {
            events.extend(self.vitals.clone());
        }
        *position = Position { entries: self.entries, ticks: self.ticks };
        events
    }

    fn entries_since(&self, number: u64) -> Vec<TimelineEntry> {
        let all = self.members.iter().chain(&self.notices);
        let mut entries: Vec<_> = all.filter(|it| it.number >= number).collect();
        entries.sort_by_key(|it| it.number);
        entries.into_iter().map(|it| it.entry.clone()).collect()
    }

    fn add(&mut self, entries: Vec<TimelineEntry>) {
        for entry in entries {
            let cause = entry.node_id.clone().map_or(Cause::ThisNode, Cause::Member);
            keep(&mut self.members, Recorded { number: self.entries, cause, entry, notice: None });
            self.entries += 1;
        }
    }

    /// Records a notice unless it is irrelevant or repeats a recent one. Returns whether it did.
    fn add_notice(&mut self, notice: OperatorNotice) -> bool {
        let Some((cause, entry)) = notice::entry(&notice) else { return false };

        let recent = entry.at.checked_sub(REPEATED_AFTER).unwrap_or(SystemTime::UNIX_EPOCH);
        let is_repeated = |earlier: &Recorded| {
            let says_the_same = earlier.entry.text == entry.text
                || earlier
                    .notice
                    .as_ref()
                    .is_some_and(|earlier| notice::differ_only_in_family(earlier, &notice));
            earlier.entry.at > recent && earlier.entry.node_id == entry.node_id && says_the_same
        };
        if self.notices.iter().any(is_repeated) {
            return false;
        }

        let recorded = Recorded { number: self.entries, cause, entry, notice: Some(notice) };
        keep(&mut self.notices, recorded);
        self.entries += 1;
        true
    }

    fn tick(
        &mut self,
        silent: BTreeMap<String, Health>,
        rejections: BTreeMap<String, String>,
        traffic: Traffic,
    ) {
        let now = Instant::now();
        if self.sample_due <= now {
            self.sample_due = now + SAMPLE_INTERVAL;
            self.traffic.push_back(Traffic { transfers: Vec::new(), ..traffic.clone() });
            self.traffic.drain(..self.traffic.len().saturating_sub(MAX_TRAFFIC));
        }
        self.ticks += 1;
        self.vitals = Some(WatchEvent::Vitals { silent, rejections, traffic });
    }
}

/// Adds an entry, and drops the oldest one of those that are too many.
fn keep(entries: &mut VecDeque<Recorded>, new: Recorded) {
    let same = |other: &Recorded| other.cause == new.cause;
    if entries.iter().filter(|it| same(it)).count() >= MAX_OF_CAUSE
        && let Some(oldest) = entries.iter().position(same)
    {
        entries.remove(oldest);
    }
    entries.push_back(new);
    entries.drain(..entries.len().saturating_sub(MAX_ENTRIES));
}

/// Records events while both the view and the node exist.
pub(crate) async fn run(view: Weak<View>) {
    let Some(strong) = view.upgrade() else { return };
    let mut members = strong.node.live_nodes_watcher();
    let mut changes = strong.node.watcher();
    let mut notices = strong.node.notices();
    let monitored = Arc::clone(&strong.monitored);
    let mut had_caught_up = strong.checkup.update_caught_up();
    drop(strong);

    let mut before = members.current();
    let mut tick_due = Instant::now();
    loop {
        let is_idle = tick_due > Instant::now() + TICK;
        tokio::select! {
            changed = members.changed() => {
                if changed.is_err() {
                    return;
                }
            }
            notice = notices.next() => {
                let (Some(notice), Some(view)) = (notice, view.upgrade()) else { return };
                if let Ok(notice) = notice {
                    view.records.send_if_modified(|records| records.add_notice(notice));
                }
            }
            () = monitored.notified() => tick_due = tick_due.min(Instant::now() + TICK),
            // The ticks release old snapshots, without waking up for every write.
            Ok(_) = changes.changed(), if is_idle => tick_due = tick_due.min(Instant::now() + TICK),
            () = sleep_until(tick_due) => {
                let Some(view) = view.upgrade() else { return };
                tick_due = record_tick(&view);
            }
        }

        let Some(view) = view.upgrade() else { return };
        // Replace the snapshot even if no member has changed, because an old one keeps overwritten
        // values in memory.
        let has_caught_up = view.checkup.update_caught_up();
        let after = members.current();
        let entries = entries(&view, &before, &after, had_caught_up);
        (before, had_caught_up) = (after, has_caught_up);
        view.records.send_if_modified(|records| {
            let modified = !entries.is_empty();
            records.add(entries);
            modified
        });
    }
}

/// Records the current traffic and health, and returns when to do so again.
fn record_tick(view: &View) -> Instant {
    let has_clients = view.records.receiver_count() > 0;
    let silent = if has_clients { silent(view) } else { BTreeMap::new() };
    let rejections =
        view.checkup.rejections.of_members().into_iter().take(MAX_REJECTIONS).collect();
    let traffic = traffic(view);
    view.records.send_modify(|records| records.tick(silent, rejections, traffic));

    let sample_due = view.records.borrow().sample_due;
    if has_clients { Instant::now() + TICK } else { sample_due }
}

/// Converts the changes between two snapshots to entries.
///
/// A node that starts discovers members that have joined, died or left long ago. Only their deaths
/// and leaves have a known time.
fn entries(
    view: &View,
    before: &ClusterStateSnapshot,
    after: &ClusterStateSnapshot,
    had_caught_up: bool,
) -> Vec<TimelineEntry> {
    let has_just_joined = |state: &NodeState| {
        // By default, a generation is the time of the start.
        let is_younger = state.id().generation_id >= after.self_id().generation_id;
        state.status() == NodeStatus::Alive && (had_caught_up || is_younger)
    };

    let events = diff_members(before, after);
    let entry = |event: &Event| {
        let (id, level, text) = match event {
            Event::Joined { state } if before.node(&state.id().node_id).is_some() => {
                (state.id(), Level::Good, "restarted".to_owned())
            }
            // A large state takes a while to arrive, during which the node is not listed. The
            // page looks for this text, and for those that begin with "removed".
            Event::Removed { id, .. } if is_restarting(after, &id.node_id) => {
                (id, Level::Good, "restarted".to_owned())
            }
            Event::Joined { state } if is_restarting(before, &state.id().node_id) => return None,
            Event::Joined { state } if has_just_joined(state) => {
                (state.id(), Level::Good, "joined".to_owned())
            }
            // The node has restarted, which its `Joined` event reports.
            Event::Removed { id, .. } if after.node(&id.node_id).is_some() => return None,
            Event::Removed { id, forgotten_by: Some(by) } => {
                (id, Level::Info, format!("removed: {by} was asked to forget it"))
            }
            Event::Removed { id, .. } => (id, Level::Info, "removed".to_owned()),
            Event::Left { id } => (id, Level::Info, "left gracefully".to_owned()),
            Event::Recovered { id } => {
                let dead = before.node(&id.node_id).filter(|it| it.status() == NodeStatus::Dead);
                let silence = dead.and_then(|state| state.status_since().elapsed().ok());
                let text = silence.map(|silence| format!("alive again after {}", Brief(silence)));
                (id, Level::Good, text.unwrap_or_else(|| "alive again".to_owned()))
            }
            Event::Failed { id } => {
                let reason = view.absence_of(after.node(&id.node_id)?)?.reason;
                (id, Level::Bad, format!("dead: {reason}"))
            }
            Event::Duplicate { id } => {
                (id, Level::Bad, view.absence_of(after.node(&id.node_id)?)?.reason)
            }
            Event::AddressesChanged { id, addrs } => {
                let addrs: Vec<String> = addrs.iter().map(ToString::to_string).collect();
                (id, Level::Info, format!("address changed to {}", addrs.join(" and ")))
            }
            _ => return None,
        };

        let at = match event {
            Event::Joined { .. } | Event::Failed { .. } | Event::Left { .. } => {
                after.node(&id.node_id)?.status_since()
            }
            _ => SystemTime::now(),
        };
        Some(TimelineEntry { at, level, node_id: Some(id.node_id.to_string()), text })
    };

    events.iter().filter_map(entry).collect()
}

/// Nodes that may soon be dead. Sending all nodes would cost 100 kB/s per client in a cluster of
/// 1000.
fn silent(view: &View) -> BTreeMap<String, Health> {
    let snapshot = view.node.snapshot();
    let health = |state: &Arc<NodeState>| {
        let health = view.health_of(state)?;
        let is_silent = health.silence * 2 > health.tolerated_silence;
        is_silent.then(|| (state.id().node_id.to_string(), health.into()))
    };
    snapshot.live_nodes().filter_map(health).collect()
}

fn traffic(view: &View) -> Traffic {
    let stats = view.node.stats();
    let counters = stats.protocol;
    let mut rejected: BTreeMap<String, u64> = [
        ("malformed messages", counters.rejected_malformed),
        ("unsupported wire versions", counters.no_common_version),
        ("messages from other clusters", counters.rejected_cluster),
        ("unsolicited replies", counters.rejected_unsolicited),
        ("impersonation attempts", counters.rejected_identity),
        ("generations in the future", counters.rejected_future),
        ("nodes over the limit", counters.rejected_nodes),
        ("writes to this node's keys", counters.rejected_foreign_writes),
        // The page looks for these words.
        ("pushes from unknown nodes", counters.rejected_pushes),
        ("untrusted credentials", counters.credentials_rejected),
        ("forged statements", counters.forgeries),
    ]
    .map(|(reason, count)| (reason.to_owned(), count))
    .into();

    let identities = stats.transport.identities_rejected.iter();
    rejected.extend(identities.map(|(reason, count)| (format!("certificates: {reason}"), *count)));
    rejected.retain(|_, count| *count > 0);

    Traffic {
        at: SystemTime::now(),
        messages_sent: counters.messages_sent,
        messages_received: counters.messages_received,
        bytes_sent: counters.bytes_sent,
        bytes_received: counters.bytes_received,
        rejected,
        transfers: transfers::by_urgency(stats.transfers).take(MAX_TRANSFERS).collect(),
    }
}

#[cfg(test)]
mod tests {
    use chitchat::Notice;
    use chitchat::transport::Report;

    use super::*;

    fn joined(node_id: &str) -> TimelineEntry {
        let (at, text) = (SystemTime::now(), "joined".to_owned());
        TimelineEntry { at, level: Level::Good, node_id: Some(node_id.to_owned()), text }
    }

    #[test]
    fn a_rejected_peer_is_named_once_even_if_it_tries_both_families() {
        let mut records = Records::new();
        for (addr, name, reason) in [
            ("192.0.2.1:1", "node-x", "node-x is revoked"),
            ("[2001:db8::1]:1", "node-x", "node-x is revoked"),
            ("192.0.2.2:1", "node-x", "node-x is revoked"),
            ("[2001:db8::1]:1", "node-y", "expired"),
        ] {
            records.add_notice(OperatorNotice::Transport(Report::IdentityRejected {
                addr: addr.parse().expect("an address"),
                expected: None,
                presented: Some(name.into()),
                reason: reason.into(),
            }));
        }

        let texts: Vec<_> = records.entries_since(0).into_iter().map(|entry| entry.text).collect();
        let expected = [
            "rejected a peer at 192.0.2.1: node-x is revoked",
            "rejected a peer at 192.0.2.2: node-x is revoked",
            "rejected node-y at 2001:db8::1: expired",
        ];
        assert_eq!(texts, expected);
    }

    #[test]
    fn one_member_cannot_displace_the_history_of_others() {
        let mut records = Records::new();
        records.add((0..200).map(|number| joined(&format!("node-{number}"))).collect());
        for _ in 0..1_000 {
            records.add(vec![joined("restless")]);
        }
        let restless = |entry: &TimelineEntry| entry.node_id.as_deref() == Some("restless");
        let (own, others): (Vec<_>, Vec<_>) =
            records.entries_since(0).into_iter().partition(restless);
        assert_eq!((own.len(), others.len()), (MAX_OF_CAUSE, 200));
        assert!(records.entries_since(1_199).iter().all(restless), "its newest is kept");
        // Of many nodes, the latest events are kept.
        records.add((0..1_000).map(|number| joined(&format!("new-{number}"))).collect());
        let kept = records.entries_since(0);
        assert_eq!((kept.len(), kept[0].node_id.as_deref()), (MAX_ENTRIES, Some("new-700")));
    }

    #[test]
    fn one_member_cannot_displace_notices_about_others_with_names_that_it_invents() {
        let mut records = Records::new();
        let mut add = |node_id: String, from: &str| {
            let (from, reason) = (from.into(), "expired".to_owned());
            let notice = Notice::CredentialRejected { node_id: node_id.into(), from, reason };
            assert!(records.add_notice(OperatorNotice::Node(notice)));
        };
        add("honest".to_owned(), "b");
        (0..1_000).for_each(|number| add(number.to_string(), "mallory"));
        let kept = records.entries_since(0);
        assert_eq!(kept.len(), 1 + MAX_OF_CAUSE);
        assert_eq!(kept[0].node_id.as_deref(), Some("honest"));
    }
}
