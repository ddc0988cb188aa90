//! Verifies the credentials and signatures of other nodes (rules A1 to A4).
//!
//! Each delta carries a *head*, a summary of the log that its *owner* has signed. The signing key
//! is bound to the owner's incarnation by a *credential*, which in turn is signed with the key of
//! the owner's certificate. A delta can therefore be verified regardless of which peer (the
//! *reporter*) sent it.
//!
//! The transport's [`Notary`] does the cryptography. Without one, nothing is signed or verified.
//! Failed checks are charged to the [`Ledger`], which limits how many of them a peer can cause.
//!
//! A *log* is one node's key-value pairs, a *delta* carries some of its entries, and an
//! *incarnation* is one run of a node. The numbered rules are in `docs/internals/algorithm.md`.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use chitchat_notary::{Notary, NotaryError, PublicKey};

use crate::event::Notice;
use crate::id::{Incarnation, NodeId};
use crate::log::{Head, LogDelta, Owner};
use crate::members::Credential;
use crate::message::{Proof, SelfReport};
use crate::node::receive::Context;
use crate::node::replication::ledger::{Account, Ledger};
use crate::node::timers::Timer;
use crate::node::{Node, View};
use crate::tuning::{BAN, PRICE_OF_UNTRUSTED_CREDENTIAL};

/// The price of a wrong signature that came without its credential. Asking the same peer sooner
/// would only bring the same signature again.
const PRICE_OF_WRONG_SIGNATURE: Duration = Duration::from_mins(1);

/// The number of members to verify again in one step, which takes a few milliseconds.
const MEMBERS_PER_STEP: usize = 50;

/// Why the owner's signature on a delta could not be verified.
#[derive(Debug)]
pub(in crate::node) enum ProofError {
    /// The owner's credential is missing. The next request will fetch it.
    NoCredential,
    /// The head has no signature.
    Unsigned,
    /// The credential is not trusted, for this reason.
    Untrusted(String),
    /// Too many credentials from this peer were not trusted.
    TooMany,
    /// The delta does not match the credential that is known here. Either the reporter is
    /// malicious, or the owner has issued two credentials with the same version, and the reporter
    /// has the other.
    OtherCredential,
    /// The credential is forged, or an invalid signature arrived together with its credential. An
    /// honest reporter would have detected this.
    Forged,
}

impl<'a> View<'a> {
    /// Returns the identity that a node's credentials and signatures are bound to.
    pub(in crate::node) fn owner(self, node_id: &'a str, incarnation: Incarnation) -> Owner<'a> {
        Owner { cluster_id: &self.config.cluster_id, node_id, incarnation }
    }

    /// Verifies that the owner has signed a delta, and returns the owner's credential if it is new.
    pub(in crate::node) fn check_owner(
        self,
        delta: &LogDelta<'_>,
        reporter: &str,
        ledger: &Ledger,
    ) -> Result<Option<Arc<Credential>>, ProofError> {
        let Some(notary) = self.own.credentials.notary.clone() else { return Ok(None) };
        let Some(signature) = &delta.head.signature else { return Err(ProofError::Unsigned) };

        let owner = self.owner(&delta.node_id, delta.incarnation);
        let member = self.members.get(&delta.node_id);
        let member = member.filter(|member| member.incarnation == delta.incarnation);
        let version = delta.head.credential_version;
        let known = member.and_then(|member| member.credential_at(version));

        // Choose the credential to verify with: the stored one, or else the one in the delta. A
        // reporter that is in debt has failed this check recently, and is rejected without the cost
        // of another one.
        let credential = match (known, &delta.credential) {
            (Some(known), Some(bytes)) => {
                if **bytes != *known.bytes {
                    return Err(ProofError::OtherCredential);
                }
                known.clone()
            }
            (Some(known), None) => {
                let account = Account::Signatures { owner: &*delta.node_id, peer: reporter };
                if ledger.is_in_debt(account, self.now) {
                    return Err(ProofError::OtherCredential);
                }
                known.clone()
            }
            (None, Some(bytes)) => {
                if ledger.is_in_debt(Account::Credentials { peer: reporter }, self.now) {
                    return Err(ProofError::TooMany);
                }
                let key = self.admit_credential(&*notary, &owner, bytes)?;
                Arc::new(Credential { version, bytes: Arc::from(&**bytes), key })
            }
            (None, None) => return Err(ProofError::NoCredential),
        };

        // All messages of a transfer repeat the same head, which only has to be verified once.
        let transfer = member.and_then(|member| member.incoming.transfer());
        if transfer.is_some_and(|transfer| transfer.has_verified(&delta.head, &credential)) {
            return Ok(None);
        }

        let signed = delta.head.to_sign(&owner, &credential.bytes);
        if notary.verify(&credential.key, &signed, signature) {
            Ok(known.is_none().then_some(credential))
        } else if delta.credential.is_some() {
            Err(ProofError::Forged)
        } else {
            Err(ProofError::OtherCredential)
        }
    }

    /// Verifies a credential, and returns the key with which its owner signs heads.
    fn admit_credential(
        self,
        notary: &dyn Notary,
        owner: &Owner<'_>,
        credential: &[u8],
    ) -> Result<PublicKey, ProofError> {
        // A dead node cannot renew its certificate, so expiry is tolerated for as long as it may
        // stay a member.
        let tolerated = self.config.dead_node_grace_period();
        notary.admit(owner.node_id, &owner.claim(), credential, tolerated).map_err(|error| {
            match error {
                NotaryError::Forged => ProofError::Forged,
                error => ProofError::Untrusted(error.to_string()),
            }
        })
    }

    /// Returns whether a report about this node's own id is backed by a credential and a signed
    /// head (rule A4).
    pub(in crate::node) fn is_proven(self, report: &SelfReport<'_>) -> bool {
        let Some(notary) = &self.own.credentials.notary else { return true };
        let Some(proof) = &report.proof else { return false };
        let Some(signature) = &proof.head.signature else { return false };

        if proof.head.version < report.version {
            return false;
        }

        let owner = self.owner(&self.config.node_id, report.incarnation);
        let Ok(key) = self.admit_credential(&**notary, &owner, &proof.credential) else {
            return false;
        };

        let signed = proof.head.to_sign(&owner, &proof.credential);
        notary.verify(&key, &signed, signature)
    }
}

impl Node {
    /// Returns whether a peer has recently sent a forgery, so that its reports about others are
    /// ignored (rule A3).
    pub(in crate::node) fn is_forger(&self, peer: &str) -> bool {
        self.ledger.is_in_debt(Account::Hearsay { peer }, self.now)
    }

    /// Counts and reports a delta of `node_id` that failed verification, and charges its reporter.
    pub(in crate::node) fn distrust(
        &mut self,
        error: ProofError,
        node_id: &str,
        context: &Context<'_>,
    ) {
        let reporter = NodeId::from(&*context.header.sender.node_id);

        match error {
            ProofError::Unsigned if *reporter == *node_id => {
                self.out.counters.deltas_unsigned += 1;
                self.out.counters.unsigned_states += 1;
                self.out.notify(Notice::UnsignedState { peer: reporter });
            }
            ProofError::NoCredential | ProofError::Unsigned => {
                self.out.counters.deltas_unsigned += 1
            }
            ProofError::OtherCredential => {
                self.out.counters.deltas_unsigned += 1;
                let account = Account::Signatures { owner: node_id, peer: &*reporter };
                self.ledger.charge(account, PRICE_OF_WRONG_SIGNATURE, self.now);
            }
            ProofError::TooMany => self.out.counters.deltas_distrusted += 1,
            ProofError::Untrusted(reason) => {
                self.out.counters.credentials_rejected += 1;
                let account = Account::Credentials { peer: &*reporter };
                self.ledger.charge(account, PRICE_OF_UNTRUSTED_CREDENTIAL, self.now);
                let node_id = NodeId::from(node_id);
                self.out.notify(Notice::CredentialRejected { node_id, from: reporter, reason });
            }
            ProofError::Forged => {
                // Honest nodes verify everything before forwarding it, so this peer is malicious
                // (rule A3).
                self.out.counters.forgeries += 1;
                self.ledger.charge(Account::Hearsay { peer: &reporter }, BAN, self.now);
                self.out.notify(Notice::Liar { peer: reporter, about: NodeId::from(node_id) });
            }
        }
    }

    /// Verifies the next batch of members after the CAs or revocation lists have changed (rule A2).
    ///
    /// Members that are no longer trusted are removed. A timer continues with the next batch.
    pub(in crate::node) fn check_credentials(&mut self) {
        let Some(notary) = self.own.credentials.notary.clone() else { return };

        for _ in 0..MEMBERS_PER_STEP {
            let Some(node_id) = self.own.credentials.unchecked.pop() else { return };
            // A record may be of another run, whose credential is the one that was revoked.
            if let Some(member) = self.members.get_mut(&node_id) {
                member.record = None;
            }
            let Some((incarnation, credentials)) = self.members.credentials(&node_id) else {
                continue;
            };

            let owner = self.view().owner(&node_id, incarnation);
            let rejection = credentials.iter().find_map(|credential| {
                match self.view().admit_credential(&*notary, &owner, &credential.bytes) {
                    Err(ProofError::Untrusted(reason)) => Some(reason),
                    _ => None,
                }
            });
            let is_trusted = rejection.is_none() && !credentials.is_empty();
            if is_trusted {
                continue;
            }

            // Not even a record of the member may remain. A stolen key may have been used to claim
            // a later incarnation, which would lock out the real node.
            let (join, inputs, _) = self.split_join();
            join.contacts.keep_untrusted(&node_id, inputs);
            let was_member = self.members.erase(&node_id, self.now);
            if was_member && let Some(reason) = rejection {
                self.out.dirty.insert(node_id.clone());
                self.out.counters.credentials_rejected += 1;
                self.out.notify(Notice::NoLongerTrusted { node_id, reason });
            }
        }

        self.timers.set(Timer::Credentials, self.now);
    }
}

/// Returns the proof that an incarnation exists and has reached this head, or `None` without a
/// credential.
pub(in crate::node) fn proof<'a>(
    credential: Option<&'a [u8]>,
    head: &'a Head,
) -> Option<Proof<'a>> {
    Some(Proof { credential: Cow::Borrowed(credential?), head: Cow::Borrowed(head) })
}
