//! What an application reads from one node: snapshots, events and a subscription.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use chitchat::{
    ChitchatHandle, ChitchatId, ClusterStateSnapshot, Event, EventStream, KeyEvent, NodeState,
    NodeStatus, PrefixSubscription,
};

use super::model::{Model, is_broadcast};

/// The keys of each node.
type Keys = HashMap<ChitchatId, BTreeMap<Arc<str>, Arc<str>>>;

pub(super) struct Failure {
    pub(super) id: ChitchatId,
    /// The node was new, so the verdict is that of the peer which has brought its state.
    pub(super) is_hearsay: bool,
}

/// A node has begun to show a member as alive.
pub(super) enum Appearance {
    Joined(ChitchatId),
    Recovered(ChitchatId),
}

pub(super) struct Reader {
    node: ChitchatHandle,
    /// The last snapshot that was checked.
    checked: Arc<ClusterStateSnapshot>,
    events: EventStream,
    from_events: Keys,
    subscription: PrefixSubscription,
    from_subscription: Keys,
    /// The nodes that events have reported as failed, until [`Reader::take_failed`].
    failed: Vec<Failure>,
    appearances: Vec<Appearance>,
}

impl Reader {
    pub(super) fn new(node: &ChitchatHandle) -> Reader {
        let (checked, events) = node.events();
        Reader {
            node: node.clone(),
            from_events: keys_of(&checked),
            checked,
            events,
            subscription: node.subscribe("").with_existing(),
            from_subscription: Keys::new(),
            failed: Vec::new(),
            appearances: Vec::new(),
        }
    }

    pub(super) fn take_failed(&mut self) -> Vec<Failure> {
        std::mem::take(&mut self.failed)
    }

    pub(super) fn take_appearances(&mut self) -> Vec<Appearance> {
        std::mem::take(&mut self.appearances)
    }

    /// Checks what has changed since the last call.
    pub(super) fn check(&mut self, models: &HashMap<ChitchatId, Model>) -> Result<(), String> {
        let model = |id: &ChitchatId| models.get(id).ok_or_else(|| format!("{id} never ran"));
        while let Some(event) = self.events.try_next() {
            match event {
                Ok(Event::Joined { state }) => {
                    model(state.id())?.check_copy(&state)?;
                    self.from_events.insert(state.id().clone(), keys_of_node(&state));
                    if state.status() == NodeStatus::Alive {
                        self.appearances.push(Appearance::Joined(state.id().clone()));
                    }
                }
                Ok(Event::KeySet { id, key, value, version }) => {
                    if !is_broadcast(&key) {
                        model(&id)?.check_write(version, &key, &value)?;
                    }
                    self.from_events.entry(id).or_default().insert(key, value);
                }
                Ok(Event::KeyDeleted { id, key }) => {
                    let deleted = self.from_events.get_mut(&id).and_then(|keys| keys.remove(&key));
                    deleted.ok_or_else(|| format!("deleted, but never set: {key} of {id}"))?;
                }
                Ok(Event::Removed { id, .. }) => drop(self.from_events.remove(&id)),
                Ok(Event::Failed { id }) => {
                    let is_hearsay =
                        self.checked.node(&id.node_id).is_none_or(|old| *old.id() != id);
                    self.failed.push(Failure { id, is_hearsay });
                }
                Ok(Event::Recovered { id }) => self.appearances.push(Appearance::Recovered(id)),
                Ok(_) => {}
                Err(_lagged) => {
                    let (snapshot, events) = self.node.events();
                    (self.from_events, self.events) = (keys_of(&snapshot), events);
                }
            }
        }
        let snapshot = self.node.snapshot();
        if Arc::ptr_eq(&snapshot, &self.checked) {
            return Ok(());
        }
        for state in snapshot.nodes() {
            let before = self.checked.node(&state.id().node_id);
            if let Some(before) = before {
                check_order(before, state)?;
            }
            if before.is_none_or(|before| !Arc::ptr_eq(before, state)) {
                model(state.id())?.check_copy(state)?;
            }
        }
        self.checked = snapshot;
        Ok(())
    }

    /// Also checks what has not changed, and that events and the subscription lead to the snapshot.
    pub(super) fn check_all(&mut self, models: &HashMap<ChitchatId, Model>) -> Result<(), String> {
        self.check(models)?;
        self.checked.nodes().try_for_each(|state| models[state.id()].check_copy(state))?;
        while let Some(event) = self.subscription.try_next() {
            match event {
                KeyEvent::Set { owner, key, value, .. } => {
                    self.from_subscription.entry(owner).or_default().insert(key, value)
                }
                KeyEvent::Deleted { owner, key } => {
                    self.from_subscription.entry(owner).or_default().remove(&key)
                }
                _ => None,
            };
        }
        let expected = keys_of(&self.checked);
        let mirrors =
            [("events", &mut self.from_events), ("subscription", &mut self.from_subscription)];
        for (name, mirror) in mirrors {
            mirror.retain(|_, keys| !keys.is_empty());
            if *mirror != expected {
                return Err(format!("the {name} did not lead to the snapshot"));
            }
        }
        Ok(())
    }
}

/// A copy never goes back, and a leave is final.
fn check_order(before: &NodeState, after: &NodeState) -> Result<(), String> {
    let position = |state: &NodeState| {
        (state.incarnation(), state.max_version(), state.status() == NodeStatus::Left)
    };
    if position(after) < position(before) {
        return Err(format!("a copy went back: of {}", after.id()));
    }
    Ok(())
}

fn keys_of_node(state: &NodeState) -> BTreeMap<Arc<str>, Arc<str>> {
    state.key_values().map(|(key, value)| (key.into(), value.into())).collect()
}

fn keys_of(snapshot: &ClusterStateSnapshot) -> Keys {
    let keys = snapshot.nodes().map(|state| (state.id().clone(), keys_of_node(state)));
    keys.filter(|(_, keys)| !keys.is_empty()).collect()
}
