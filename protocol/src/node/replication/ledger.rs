//! Rate-limits the expensive work that members can cause (rules K7 and A3).
//!
//! Most work costs CPU time in proportion to the bytes received, which the transport limits.
//! However, some small messages are expensive to process. Such work has a *price* in
//! [`tuning`](crate::tuning), expressed as a duration, which is added to the *debt* of an
//! [`Account`]. Debt is paid off as time passes. While it exceeds the account's limit, the node
//! does no more of that work.
//!
//! A *log* is the key-value pairs of one node, its *owner*, and any *peer* may relay it. The owner
//! signs a summary of it (the *head*) with a key that its *credential* certifies. The numbered
//! rules are in `docs/internals/algorithm.md`.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::id::NodeId;
use crate::time::Timestamp;
use crate::tuning::{BAN, PRICE_OF_UNTRUSTED_CREDENTIAL};

/// A log is postponed only when its debt exceeds this, so that a single restart or mismatch causes
/// no delay.
const DEBT_LIMIT_OF_LOG: Duration = Duration::from_millis(100);

/// The debt limit that allows a burst of 500 untrusted credentials.
///
/// During a CA rotation, an honest peer forwards hundreds of them together.
const DEBT_LIMIT_OF_CREDENTIALS: Duration = PRICE_OF_UNTRUSTED_CREDENTIAL.saturating_mul(499);

/// Beyond this number of accounts, the smallest debt is forgiven.
const MAX_ACCOUNTS: usize = 8_192;

/// Who is charged, and for which kind of work.
///
/// The owner of a log pays for what it has signed, the sending peer for forgeries, and the pair if
/// either could be responsible. Accounts per peer alone would penalise honest relays.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::node) enum Account<Id> {
    /// Valid updates and restarts of an owner. Excess debt postpones its log from every peer.
    Log { owner: Id },
    /// Work that the owner or the peer may have caused. Excess debt postpones the log from this
    /// peer only.
    Relay { owner: Id, peer: Id },
    /// Heads that do not match the owner's known credential. During any debt, this peer's heads of
    /// the log are only verified if they come with their credential.
    Signatures { owner: Id, peer: Id },
    /// Untrusted credentials. During excess debt, no new credential from this peer is verified.
    Credentials { peer: Id },
    /// Forgeries. During any debt, what this peer reports about other nodes is ignored.
    Hearsay { peer: Id },
}

impl Account<&str> {
    /// Returns the same account with owned node ids.
    fn key(self) -> Account<NodeId> {
        match self {
            Account::Log { owner } => Account::Log { owner: owner.into() },
            Account::Relay { owner, peer } => {
                Account::Relay { owner: owner.into(), peer: peer.into() }
            }
            Account::Signatures { owner, peer } => {
                Account::Signatures { owner: owner.into(), peer: peer.into() }
            }
            Account::Credentials { peer } => Account::Credentials { peer: peer.into() },
            Account::Hearsay { peer } => Account::Hearsay { peer: peer.into() },
        }
    }

    /// Returns the debt up to which the account's work is still done.
    fn debt_limit(self) -> Duration {
        match self {
            Account::Log { .. } | Account::Relay { .. } => DEBT_LIMIT_OF_LOG,
            Account::Credentials { .. } => DEBT_LIMIT_OF_CREDENTIALS,
            Account::Signatures { .. } | Account::Hearsay { .. } => Duration::ZERO,
        }
    }
}

/// The debts of at most [`MAX_ACCOUNTS`] accounts, none of which exceeds [`BAN`].
#[derive(Clone, Debug, Default)]
pub(in crate::node) struct Ledger {
    /// When each account's debt will be paid off. The debt is the time remaining until then.
    paid_at: BTreeMap<Account<NodeId>, Timestamp>,
}

impl Ledger {
    /// Adds a price to an account's debt.
    pub(in crate::node) fn charge(
        &mut self,
        account: Account<&str>,
        price: Duration,
        now: Timestamp,
    ) {
        if price.is_zero() {
            return;
        }

        let paid_at = self.paid_at.entry(account.key()).or_insert(now);
        *paid_at = (now.max(*paid_at) + price).min(now + BAN);

        if self.paid_at.len() > MAX_ACCOUNTS
            && let Some((smallest, _)) = self.paid_at.iter().min_by_key(|(_, paid_at)| **paid_at)
        {
            self.paid_at.remove(&smallest.clone());
        }
    }

    /// Returns the time from which an account's debt is within its limit.
    fn open_at(&self, account: Account<&str>) -> Timestamp {
        // This is the common case, and avoids allocating a key.
        if self.paid_at.is_empty() {
            return Timestamp::MIN;
        }

        self.paid_at.get(&account.key()).map_or(Timestamp::MIN, |at| *at - account.debt_limit())
    }

    /// Returns whether an account's debt exceeds its limit.
    pub(in crate::node) fn is_in_debt(&self, account: Account<&str>, now: Timestamp) -> bool {
        self.open_at(account) > now
    }

    /// Returns the time from which this node accepts the log of `owner` from `peer` again.
    pub(in crate::node) fn accepts_log_at(&self, owner: &str, peer: &str) -> Timestamp {
        self.open_at(Account::Log { owner }).max(self.open_at(Account::Relay { owner, peer }))
    }

    /// Closes the accounts whose debts are paid.
    pub(in crate::node) fn settle(&mut self, now: Timestamp) {
        self.paid_at.retain(|_, paid_at| *paid_at > now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_waits_for_the_debts_of_its_owner_and_of_its_sender_only() {
        let (mut ledger, now, second) =
            (Ledger::default(), Timestamp::ZERO, Duration::from_secs(1));
        ledger.charge(Account::Log { owner: "a" }, DEBT_LIMIT_OF_LOG, now);
        ledger.charge(
            Account::Relay { owner: "a", peer: "forger" },
            DEBT_LIMIT_OF_LOG + second,
            now,
        );
        assert_eq!(ledger.accepts_log_at("a", "honest"), now);
        assert_eq!(ledger.accepts_log_at("a", "forger"), now + second);
        assert!(ledger.accepts_log_at("b", "forger") < now);
        ledger.charge(Account::Log { owner: "a" }, BAN * 9, now);
        assert_eq!(ledger.accepts_log_at("a", "honest"), now + BAN - DEBT_LIMIT_OF_LOG);
        ledger.settle(now + BAN);
        assert!(ledger.paid_at.is_empty());
    }

    #[test]
    fn many_small_debts_do_not_lift_a_ban() {
        let (mut ledger, now) = (Ledger::default(), Timestamp::ZERO);
        ledger.charge(Account::Hearsay { peer: "forger" }, BAN, now);
        for owner in 0..MAX_ACCOUNTS + 10 {
            ledger.charge(Account::Log { owner: &owner.to_string() }, DEBT_LIMIT_OF_LOG, now);
        }
        assert_eq!(ledger.paid_at.len(), MAX_ACCOUNTS);
        assert!(ledger.is_in_debt(Account::Hearsay { peer: "forger" }, now));
    }
}
