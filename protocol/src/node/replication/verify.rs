//! Verifies the credentials and signatures of other nodes (rules A1 to A4).

use std::borrow::Cow;
use std::sync::Arc;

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
use crate::tuning::{BAN, PRICE_OF_UNTRUSTED_CREDENTIAL, PRICE_OF_WRONG_SIGNATURE};

/// Members that are verified in one step, which takes a few milliseconds.
const MEMBERS_PER_STEP: usize = 50;

/// Why this node does not believe that the owner has signed a delta.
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
    /// The signature does not match the credential that is known here. Either the sender lies, or
    /// the owner has issued two credentials with the same version, and the sender knows the other.
    OtherCredential,
    /// A forged credential, or a wrong signature sent together with its credential. The sender
    /// should have noticed.
    Forged,
}

impl<'a> View<'a> {
    pub(in crate::node) fn owner(self, node_id: &'a str, incarnation: Incarnation) -> Owner<'a> {
        Owner { cluster_id: &self.config.cluster_id, node_id, incarnation }
    }

    /// Verifies that the owner has signed a delta. Returns the owner's credential if it is new.
    pub(in crate::node) fn check_owner(
        self,
        delta: &LogDelta<'_>,
        reporter: &str,
        ledger: &Ledger,
    ) -> Result<Option<Arc<Credential>>, ProofError> {
        let Some(notary) = self.own.credentials.notary.clone() else { return Ok(None) };
        let member = self.members.get(&delta.node_id);
        let member = member.filter(|member| member.incarnation == delta.incarnation);
        let Some(signature) = &delta.head.signature else { return Err(ProofError::Unsigned) };
        let version = delta.head.credential_version;
        let known = member.and_then(|member| member.credential_at(version));
        let owner = self.owner(&delta.node_id, delta.incarnation);
        let (credential, is_new) = match (known, &delta.credential) {
            (Some(known), Some(bytes)) if **bytes != *known.bytes => {
                return Err(ProofError::OtherCredential);
            }
            (Some(_), None)
                if ledger.is_in_debt(
                    Account::Signatures { owner: &delta.node_id, peer: reporter },
                    self.now,
                ) =>
            {
                return Err(ProofError::OtherCredential);
            }
            (Some(known), _) => (known.clone(), false),
            (None, Some(bytes)) => {
                if ledger.is_in_debt(Account::Credentials { peer: reporter }, self.now) {
                    return Err(ProofError::TooMany);
                }
                let key = self.admit_credential(&*notary, &owner, bytes)?;
                (Arc::new(Credential { version, bytes: Arc::from(&**bytes), key }), true)
            }
            (None, None) => return Err(ProofError::NoCredential),
        };
        let transfer = member.and_then(|member| member.incoming.transfer());
        if transfer.is_some_and(|transfer| transfer.has_verified(&delta.head, &credential)) {
            return Ok(None);
        }
        let signed = delta.head.to_sign(&owner, &credential.bytes);
        if notary.verify(&credential.key, &signed, signature) {
            Ok(is_new.then_some(credential))
        } else if delta.credential.is_some() {
            Err(ProofError::Forged)
        } else {
            Err(ProofError::OtherCredential)
        }
    }

    fn admit_credential(
        self,
        notary: &dyn Notary,
        owner: &Owner<'_>,
        credential: &[u8],
    ) -> Result<PublicKey, ProofError> {
        let tolerated = self.config.dead_node_grace_period();
        notary.admit(owner.node_id, &owner.claim(), credential, tolerated).map_err(|error| {
            match error {
                NotaryError::Forged => ProofError::Forged,
                error => ProofError::Untrusted(error.to_string()),
            }
        })
    }

    /// Whether a report about this node's own id is proved.
    pub(in crate::node) fn is_proven(self, report: &SelfReport<'_>) -> bool {
        let Some(notary) = &self.own.credentials.notary else { return true };
        let Some(proof) = &report.proof else { return false };
        let Some(signature) = &proof.head.signature else { return false };
        let owner = self.owner(&self.config.node_id, report.incarnation);
        let signed = proof.head.to_sign(&owner, &proof.credential);
        proof.head.version >= report.version
            && self
                .admit_credential(&**notary, &owner, &proof.credential)
                .is_ok_and(|key| notary.verify(&key, &signed, signature))
    }
}

impl Node {
    /// Whether to ignore what a peer says about others (rule A3).
    pub(in crate::node) fn is_forger(&self, peer: &str) -> bool {
        self.ledger.is_in_debt(Account::Hearsay { peer }, self.now)
    }

    /// Counts and reports a delta that is not believed.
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
                // Every node verifies before it passes anything on, so this peer lies (rule A3).
                self.out.counters.forgeries += 1;
                self.ledger.charge(Account::Hearsay { peer: &reporter }, BAN, self.now);
                self.out.notify(Notice::Liar { peer: reporter, about: NodeId::from(node_id) });
            }
        }
    }

    /// Verifies some nodes again after CAs or revocation lists have changed (rule A2).
    pub(in crate::node) fn check_credentials(&mut self) {
        let Some(notary) = self.own.credentials.notary.clone() else { return };
        for _ in 0..MEMBERS_PER_STEP {
            let Some(node_id) = self.own.credentials.unchecked.pop() else { return };
            let Some((incarnation, credentials)) = self.members.credentials(&node_id) else {
                continue;
            };
            let owner = self.view().owner(&node_id, incarnation);
            let untrusted = credentials.iter().find_map(|credential| {
                match self.view().admit_credential(&*notary, &owner, &credential.bytes) {
                    Err(ProofError::Untrusted(reason)) => Some(reason),
                    _ => None,
                }
            });
            if untrusted.is_none() && !credentials.is_empty() {
                continue;
            }
            self.keep_addresses(&node_id);
            // Not even a record may remain: a thief of the certificate can have claimed a
            // later incarnation than the real node has.
            let was_member = self.members.erase(&node_id, self.now);
            if let Some(reason) = untrusted.filter(|_| was_member) {
                self.out.dirty.insert(node_id.clone());
                self.out.counters.credentials_rejected += 1;
                self.out.notify(Notice::NoLongerTrusted { node_id, reason });
            }
        }
        self.timers.set(Timer::Credentials, self.now);
    }
}

/// Proves the incarnation to which a credential belongs.
pub(in crate::node) fn proof<'a>(
    credential: Option<&'a [u8]>,
    head: &'a Head,
) -> Option<Proof<'a>> {
    Some(Proof { credential: Cow::Borrowed(credential?), head: Cow::Borrowed(head) })
}
