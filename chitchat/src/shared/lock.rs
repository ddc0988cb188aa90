//! The lock on a node's state machine (its *core*), and the scheduling of large writes.
//!
//! A large write is prepared as a *draft* without holding the core, so that gossip and small writes
//! continue. Only the write that has the *turn* may prepare a draft. If small writes keep
//! invalidating the draft, it takes *precedence*, which blocks new writes until it has committed.
//!
//! | who | waits for | where |
//! | --- | --- | --- |
//! | any thread | the holder of the core, and the thread that is next in line | [`CoreLock::lock`] |
//! | a large write | the large write that has the turn | [`CoreLock::take_turn`] |
//! | a new write of any size | a large write that has precedence | [`CoreLock::admit_write`] |
//!
//! No thread begins one of these waits while it holds the core.

use std::sync::{LockResult, Mutex, MutexGuard, PoisonError, RwLock, RwLockWriteGuard};

use super::Core;

/// A fair lock on the [`Core`], which also orders the application's writes.
pub(super) struct CoreLock {
    core: Mutex<Core>,
    /// A thread holds this while it waits for `core`. The driver locks `core` again right after
    /// releasing it, and would otherwise always beat a waiting thread.
    next_in_line: Mutex<()>,
    /// Held by the large write that is being prepared.
    turn: Mutex<()>,
    /// Write-locked by a large write that has precedence, and briefly read-locked by each new
    /// write.
    precedence: RwLock<()>,
}

/// The exclusive right to prepare a large write. Dropping it unblocks the waiting writes.
///
/// It is exclusive because committing one draft would invalidate all others.
pub(super) struct Turn<'a> {
    lock: &'a CoreLock,
    precedence: Option<RwLockWriteGuard<'a, ()>>,
    _turn: MutexGuard<'a, ()>,
}

impl CoreLock {
    pub(super) fn new(core: Core) -> CoreLock {
        CoreLock {
            core: Mutex::new(core),
            next_in_line: Mutex::new(()),
            turn: Mutex::new(()),
            precedence: RwLock::new(()),
        }
    }

    /// Locks the core. Fails if a holder has panicked.
    pub(super) fn lock(&self) -> LockResult<MutexGuard<'_, Core>> {
        let _next = self.get_in_line();
        self.core.lock()
    }

    /// Waits until this thread is the next to get the core.
    pub(super) fn get_in_line(&self) -> MutexGuard<'_, ()> {
        self.next_in_line.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until no large write has precedence. Each write of the application begins with this.
    pub(super) fn admit_write(&self) {
        drop(self.precedence.read());
    }

    /// Waits until no other large write is being prepared.
    pub(super) fn take_turn(&self) -> Turn<'_> {
        let turn = self.turn.lock().unwrap_or_else(PoisonError::into_inner);
        Turn { lock: self, precedence: None, _turn: turn }
    }

    /// Blocks every large write that takes precedence, until the result is dropped.
    #[cfg(test)]
    pub(super) fn forbid_precedence(&self) -> impl Sized + '_ {
        self.precedence.read()
    }
}

impl Turn<'_> {
    /// Blocks new writes until the turn ends, so that the draft can catch up with earlier ones.
    ///
    /// Call this at most once per turn, or it deadlocks.
    pub(super) fn take_precedence(&mut self) {
        let precedence = self.lock.precedence.write();
        self.precedence = Some(precedence.unwrap_or_else(PoisonError::into_inner));
    }
}
