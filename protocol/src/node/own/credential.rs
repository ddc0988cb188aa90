//! Obtains this node's credential (rule A1).
//!
//! A *credential* binds the key that signs this node's log to its certificate and its current
//! incarnation. The node hands the driver a *claim* to be signed, and the driver has the [`Notary`]
//! issue the credential for it.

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

/// When to request a new credential from the driver.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Wanted {
    #[default]
    No,
    Now,
    /// The last attempt failed.
    NextRound,
}

impl Credentials {
    /// Returns whether members need credentials.
    pub(in crate::node) fn are_required(&self) -> bool {
        self.notary.is_some()
    }

    /// Requests a credential again if the last attempt failed. Called in each round.
    pub(in crate::node) fn retry(&mut self) {
        if self.wanted == Wanted::NextRound {
            self.wanted = Wanted::Now;
        }
    }

    /// Discards the credential and requests a new one, because the incarnation has changed.
    pub(in crate::node) fn drop_own(&mut self) {
        self.own = None;
        if self.notary.is_some() {
            self.wanted = Wanted::Now;
        }
    }
}

impl Node {
    /// Makes this node sign its state, and accept only signed states from authenticated peers.
    ///
    /// Call this directly after [`Node::new`], and again whenever the notary's certificate, CAs or
    /// revocation lists change. All members are then verified again, and removed if they are no
    /// longer trusted.
    ///
    /// From now on, the driver must also call [`Node::poll_claim`] when it collects the outputs.
    pub fn set_notary(&mut self, notary: Arc<dyn Notary>, now: Timestamp) {
        self.advance(now);
        self.own.credentials.notary = Some(notary);
        self.own.credentials.wanted = Wanted::Now;
        self.own.credentials.unchecked = self.members.known_ids();
        self.timers.set(Timer::Credentials, now);
    }

    /// Returns a claim if this node needs a new credential. Each request is returned only once.
    ///
    /// Pass the claim to [`Notary::issue`], and the result to [`Node::set_credential`]. Until its
    /// current incarnation has a credential, the node reads the cluster's state, but does not
    /// announce itself.
    ///
    /// A credential is needed after [`Node::set_notary`], after a change of generation, and after a
    /// failed attempt. Without a notary, this always returns `None`.
    pub fn poll_claim(&mut self) -> Option<Vec<u8>> {
        if self.own.credentials.wanted != Wanted::Now {
            return None;
        }

        self.own.credentials.wanted = Wanted::No;
        Some(self.view().owner(&self.config.node_id, self.own.identity.incarnation).claim())
    }

    /// Supplies the result of [`Notary::issue`] for a claim from [`Node::poll_claim`].
    ///
    /// An error is reported as [`Notice::NoCredential`], and the node requests a credential again
    /// in its next round. The call is ignored if the generation has changed since the claim was
    /// made.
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
