//! Passes a transport's streams to its node.

use std::sync::{Arc, Mutex};

use super::Streams;
use crate::sync::lock;

/// A cell that all clones of an `OpenOptions` share, so that it also passes through wrappers.
#[derive(Debug, Clone, Default)]
pub struct Offer(Arc<Mutex<Option<Arc<Streams>>>>);

impl Offer {
    /// Offers `streams`. If a wrapper opens several transports, the first offer counts.
    pub(crate) fn make(&self, streams: &Arc<Streams>) {
        lock(&self.0).get_or_insert_with(|| Arc::clone(streams));
    }

    /// Takes the streams, if the transport has any.
    #[must_use]
    pub fn take(&self) -> Option<Arc<Streams>> {
        lock(&self.0).take()
    }
}

/// An offer is an output, so it does not distinguish two `OpenOptions`.
impl PartialEq for Offer {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Offer {}
