//! Counts bytes against a limit for each member, and one for all of them.

use std::collections::HashMap;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, Weak};

use crate::NodeId;
use crate::http::lock;

#[derive(Debug)]
pub(in crate::http) struct Budget {
    per_member: usize,
    total: usize,
    used: AtomicUsize,
    accounts: Mutex<HashMap<NodeId, Weak<Account>>>,
}

/// One member's share of a budget, for all its connections.
#[derive(Debug)]
pub(in crate::http) struct Account {
    budget: Arc<Budget>,
    used: AtomicUsize,
}

/// Bytes that count against an account until this is dropped.
pub(in crate::http) struct Charge {
    account: Arc<Account>,
    bytes: usize,
}

impl Budget {
    pub(in crate::http) fn new(per_member: usize, total: usize) -> Arc<Budget> {
        Arc::new(Budget { per_member, total, used: 0.into(), accounts: Mutex::default() })
    }

    pub(in crate::http) fn account(self: &Arc<Self>, node_id: &NodeId) -> Arc<Account> {
        let mut accounts = lock(&self.accounts);
        if let Some(account) = accounts.get(node_id).and_then(Weak::upgrade) {
            return account;
        }

        let account = Arc::new(Account { budget: Arc::clone(self), used: 0.into() });
        accounts.retain(|_, account| account.strong_count() > 0);
        accounts.insert(node_id.clone(), Arc::downgrade(&account));
        account
    }
}

impl Account {
    pub(super) fn percent_of_share(&self) -> usize {
        self.used.load(Relaxed) / (self.budget.per_member / 100)
    }

    /// Returns how full the whole budget is.
    pub(super) fn percent_of_total(&self) -> usize {
        self.budget.used.load(Relaxed) / (self.budget.total / 100)
    }

    pub(in crate::http) fn percent_used(&self) -> usize {
        self.percent_of_share().max(self.percent_of_total())
    }

    pub(in crate::http) fn is_exhausted(&self) -> bool {
        self.percent_used() >= 100
    }

    pub(in crate::http) fn charge(self: &Arc<Self>, bytes: usize) -> Charge {
        let mut charge = Charge { account: Arc::clone(self), bytes: 0 };
        charge.add(bytes);
        charge
    }
}

impl Charge {
    pub(super) fn account(&self) -> &Account {
        &self.account
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn add(&mut self, bytes: usize) {
        self.bytes += bytes;
        self.account.used.fetch_add(bytes, Relaxed);
        self.account.budget.used.fetch_add(bytes, Relaxed);
    }

    pub(super) fn remove(&mut self, bytes: usize) {
        self.bytes -= bytes;
        self.account.used.fetch_sub(bytes, Relaxed);
        self.account.budget.used.fetch_sub(bytes, Relaxed);
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.remove(self.bytes);
    }
}
