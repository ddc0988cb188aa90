//! This node's notary, and the credential that it issues (rule A1).

use std::sync::Arc;

use chitchat_notary::{Notary, NotaryError};

use crate::event::Notice;
use crate::id::NodeId;
use crate::node::Node;
use crate::node::timers::Timer;
use crate::time::Timestamp;

/// This node's notary and credential.
#[derive(Debug, Default)]
pub(in crate::node) struct Credentials {
    pub(in crate::node) notary: Option<Arc<dyn Notary>>,
    /// The credential of the current incarnation.
    pub(in crate::node) own: Option<Arc<[u8]>>,
    wanted: Wanted,
    /// Members and removed nodes that have to be verified again.
    pub(in crate::node) unchecked: Vec<NodeId>,
}

/// Whether the notary should issue a credential.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Wanted {
    #[default]
    No,
    Now,
    /// The last attempt failed.
    NextRound,
}

impl Credentials {
    /// Whether members need credentials.
    pub(in crate::node) fn is_on(&self) -> bool {
        self.notary.is_some()
    }

    /// Tries again to get a credential, once per round.
    pub(in crate::node) fn retry(&mut self) {
        if self.wanted == Wanted::NextRound {
            self.wanted = Wanted::Now;
        }
    }

    /// The incarnation has changed, so it needs a new credential.
    pub(in crate::node) fn drop_own(&mut self) {
        self.own = None;
        if self.notary.is_some() {
            self.wanted = Wanted::Now;
        }
    }
}

impl Node {
    /// Makes this node sign its log, and believe only signed ones. Call it before anything else,
    /// and again when the notary's certificate, CAs or revocation lists have changed. All members
    /// are then verified again, and removed if they are no longer trusted.
    ///
    /// After this and every other call, see [`Node::poll_claim`].
    pub fn set_notary(&mut self, notary: Arc<dyn Notary>, now: Timestamp) {
        self.advance(now);
        self.own.credentials.notary = Some(notary);
        self.own.credentials.wanted = Wanted::Now;
        self.own.credentials.unchecked = self.members.known_ids();
        self.timers.set(Timer::Credentials, now);
    }

    /// Returns a claim for which this node needs a credential, once. Pass it to [`Notary::issue`],
    /// and the result to [`Node::set_credential`]. Until then, a new incarnation only observes the
    /// cluster.
    pub fn poll_claim(&mut self) -> Option<Vec<u8>> {
        if self.own.credentials.wanted != Wanted::Now {
            return None;
        }
        self.own.credentials.wanted = Wanted::No;
        Some(self.view().owner(&self.config.node_id, self.own.identity.incarnation).claim())
    }

    /// Sets the result of [`Notary::issue`]. After an error, the node asks for a credential again
    /// in the next round.
    pub fn set_credential(
        &mut self,
        claim: &[u8],
        issued: Result<Vec<u8>, NotaryError>,
        now: Timestamp,
    ) {
        self.advance(now);
        if self.view().owner(&self.config.node_id, self.own.identity.incarnation).claim() != claim {
            // The incarnation has changed since, and has its own claim.
            return;
        }
        match issued {
            Ok(credential) => {
                self.own.credentials.own = Some(credential.into());
                let before = self.own.log.version();
                self.own.log.renew_credential();
                self.out.dirty.insert(self.config.node_id.clone());
                self.push_own(before);
            }
            Err(error) => {
                self.own.credentials.wanted = Wanted::NextRound;
                self.out.notify(Notice::NoCredential { reason: error.to_string() });
            }
        }
    }
}
