//! One node's entries in a list, which are updated key by key.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use chitchat::__internal::last_value;
use chitchat::{Incarnation, NodeState};

use super::selection::{Selection, Standing};

pub(super) struct Listed {
    incarnation: Incarnation,
    standing: Standing,
    pub(super) entries: BTreeMap<Arc<str>, Arc<str>>,
    /// The keys of the entries that have expired or whose node is lost, but were not withdrawn.
    lost: BTreeSet<Arc<str>>,
}

impl Listed {
    pub(super) fn empty(state: &NodeState) -> Listed {
        Listed {
            incarnation: state.incarnation(),
            standing: Standing::Excluded,
            entries: BTreeMap::new(),
            lost: BTreeSet::new(),
        }
    }

    /// As if all the node's last known keys had been listed. It still needs an update.
    pub(super) fn recalled(selection: &Selection, state: &NodeState) -> Listed {
        let entries =
            selection.last_known(state).map(|(key, value)| (key.into(), Arc::clone(value)));
        Listed { entries: entries.collect(), ..Listed::empty(state) }
    }

    /// Applies a node's state, and returns whether the entries have changed. If they reflect the
    /// state `before`, that spares a visit to the unchanged keys.
    pub(super) fn update(
        &mut self,
        selection: &Selection,
        before: Option<&NodeState>,
        state: &NodeState,
    ) -> bool {
        let standing = selection.standing(state);
        let has_restarted = self.incarnation != state.incarnation();
        let before = before.filter(|_| standing == self.standing && !has_restarted);
        (self.incarnation, self.standing) = (state.incarnation(), standing);

        let mut has_changed = false;
        if let Some(before) = before {
            for key in selection.changed_keys(before, state) {
                has_changed |= self.update_key(key, state);
            }
            return has_changed;
        }

        for key in Vec::from_iter(self.entries.keys().cloned()) {
            has_changed |= self.update_key(&key, state);
        }
        if standing == Standing::Included {
            for (key, _) in selection.last_known(state) {
                has_changed |= self.update_key(key, state);
            }
        }
        if has_restarted {
            has_changed |= self.release_lost();
        }
        has_changed
    }

    fn update_key(&mut self, key: &str, state: &NodeState) -> bool {
        let is_current = self.standing == Standing::Included && state.get(key).is_some();
        let may_be_kept = self.standing != Standing::Excluded && self.entries.contains_key(key);
        let Some(value) = last_value(state, key).filter(|_| is_current || may_be_kept) else {
            self.lost.remove(key);
            return self.entries.remove(key).is_some();
        };

        if is_current {
            self.lost.remove(key);
        } else {
            self.lost.insert(key.into());
        }

        match self.entries.get_mut(key) {
            // Even an equal value is replaced, so that the old one can be freed.
            Some(listed) => std::mem::replace(listed, Arc::clone(value)) != *value,
            None => {
                self.entries.insert(key.into(), Arc::clone(value));
                true
            }
        }
    }

    pub(super) fn has_lost_entries(&self) -> bool {
        !self.lost.is_empty()
    }

    /// Removes the lost entries, and returns whether there were any.
    pub(super) fn release_lost(&mut self) -> bool {
        let lost = std::mem::take(&mut self.lost);
        for key in &lost {
            self.entries.remove(key);
        }
        !lost.is_empty()
    }
}
