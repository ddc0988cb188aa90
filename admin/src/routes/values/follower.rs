//! The client's part in keeping a list, which has to outlast the streams of a node that restarts.

use crate::api::Values;

/// Joins the streams that a client reads, one after the other, into one sequence of lists.
#[derive(Debug)]
pub struct Follower {
    has_handler: bool,
    previous: Option<Values>,
    /// A stream that begins in isolation may lack the entries that the previous one had.
    restores_entries: bool,
}

/// What a client should do about a list that it has received.
#[derive(Debug)]
pub enum Update<'a> {
    /// Use this list.
    Changed(&'a Values),
    /// Keep using the previous one.
    Unchanged,
    /// Wait for a first list, because this one is stale and empty.
    Skipped,
}

impl Follower {
    /// A handler may still have the list of an earlier client, which is better than none.
    #[must_use]
    pub fn new(has_handler: bool) -> Follower {
        Follower { has_handler, previous: None, restores_entries: false }
    }

    /// Records that the next list comes from a new stream.
    pub fn reconnected(&mut self) {
        self.restores_entries = true;
    }

    /// Applies the next list of the stream.
    pub fn receive(&mut self, mut list: Values) -> Update<'_> {
        if self.has_handler && self.previous.is_none() && list.stale && list.values.is_empty() {
            return Update::Skipped;
        }

        self.restores_entries &= list.stale && self.previous.is_some();
        if let Some(previous) = self.previous.as_ref().filter(|_| self.restores_entries) {
            list.values.clone_from(&previous.values);
        }

        if self.previous.as_ref() == Some(&list) {
            return Update::Unchanged;
        }
        Update::Changed(self.previous.insert(list))
    }
}
