//! The one writer of the node's keys, which gives the store and the node the same order of changes.
//!
//! Changes wait in a queue, in the order of their arrival, and stay there if their client gives up.
//! All that are waiting form a *group*, which is stored with one commit and then applied to the node.
//! A change skips the queue only if it affects neither the store nor a waiting change.
//!
//! Holders and reloads must not depend on the disk, so they *overtake* the queue. The waiting changes
//! of their keys are refused, and the stored values are removed afterwards.

mod change;

use std::collections::{BTreeSet, VecDeque};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;
use std::{io, iter, mem};

use axum::http::StatusCode;
use chitchat::__internal::run_blocking;
use chitchat::ChitchatHandle;
use tokio::sync::{Notify, oneshot};
use tokio::task::JoinSet;
use tokio::time::timeout;

pub(crate) use self::change::{Applied, Change};
use crate::error_response::ErrorResponse;
use crate::key_store::{KeyStore, KeyWrite};
use crate::leases::Leases;

/// Maximum number of waiting changes: several for each connection that a server admits.
const MAX_CHANGES: usize = 1_024;
/// Maximum size of their keys and values: four of the largest requests.
const MAX_BYTES: usize = 4 * crate::api::MAX_BODY_LEN;
/// Time until a removal that has failed is repeated.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

type Answer = Result<Applied, ErrorResponse>;

pub(crate) struct Writer {
    node: ChitchatHandle,
    leases: Arc<Leases>,
    store: Option<Arc<dyn KeyStore>>,
    /// The node is changed under this lock. It is never held while the disk is used.
    queue: Mutex<Queue>,
    has_work: Arc<Notify>,
}

#[derive(Default)]
struct Queue {
    /// Oldest first. A change stays here until it is answered.
    waiting: VecDeque<Waiting>,
    bytes: usize,
    /// The overtaken keys whose stored values still have to be removed.
    outdated: BTreeSet<String>,
    task: JoinSet<()>,
}

struct Waiting {
    change: Arc<Change>,
    /// One of its keys that a holder or a reload has written since it arrived.
    overtaken_key: Option<String>,
    /// What the node has done with it.
    answer: Option<Answer>,
    client: oneshot::Sender<Answer>,
}

impl Writer {
    pub(crate) fn new(
        node: ChitchatHandle,
        leases: Arc<Leases>,
        store: Option<Arc<dyn KeyStore>>,
    ) -> Writer {
        Writer { node, leases, store, queue: Mutex::default(), has_work: Arc::default() }
    }

    /// Stores and applies a change. Once polled, this takes effect even if it is dropped.
    pub(crate) async fn write(self: &Arc<Self>, change: Change) -> Answer {
        let answer = {
            let mut queue = self.queue();
            if !change.writes().any(|(key, write)| self.needs_order(&queue, key, write)) {
                return self.apply(&change);
            }

            change.check_sizes(&self.node)?;
            self.leases.check_free(change.keys())?;
            self.enqueue(&mut queue, change)?
        };
        answer.await.unwrap_or_else(|_| Err(ErrorResponse::internal("the writer has stopped")))
    }

    /// Lets `apply` write these keys to the node immediately, in place of their stored values.
    ///
    /// Also returns whether the store has something to remove.
    pub(crate) fn overtake<T, E>(
        self: &Arc<Self>,
        keys: &[&str],
        apply: impl FnOnce() -> Result<T, E>,
    ) -> Result<(T, bool), E> {
        let mut queue = self.queue();
        let applied = apply()?;

        let mut has_removal = false;
        for &key in keys {
            if let Some(store) = &self.store {
                store.record_change(key, None);
            }
            if self.needs_order(&queue, key, KeyWrite::Temporary) {
                queue.mark_overtaken(key);
                has_removal = true;
            }
        }
        if has_removal {
            self.wake(&mut queue);
        }
        Ok((applied, has_removal))
    }

    /// Blocks until the store has tried to remove the values of all overtaken keys.
    pub(crate) fn wait_for_removals(self: &Arc<Self>) {
        let answer = self.enqueue(&mut self.queue(), Change::default());
        if let Ok(answer) = answer {
            // After a failure, the removals are repeated.
            let _ = answer.blocking_recv();
        }
    }

    fn needs_order(&self, queue: &Queue, key: &str, write: KeyWrite<'_>) -> bool {
        self.store.as_ref().is_some_and(|store| store.is_affected_by(key, write))
            || queue.waiting.iter().any(|waiting| waiting.change.names(key))
    }

    fn apply(&self, change: &Change) -> Answer {
        let applied = self.leases.unless_held(change.keys(), || change.apply(&self.node))?;
        if let Some(store) = &self.store {
            change.report(&self.node, &**store);
        }
        Ok(applied)
    }

    fn enqueue(
        self: &Arc<Self>,
        queue: &mut Queue,
        change: Change,
    ) -> Result<oneshot::Receiver<Answer>, ErrorResponse> {
        let bytes = queue.bytes + change.size();
        if queue.waiting.len() >= MAX_CHANGES || bytes > MAX_BYTES {
            return Err(ErrorResponse::unavailable(
                "too many changes are waiting for the disk, so this one has no effect; retry it, and \
                 check the disk of the node",
            ));
        }

        let (client, answer) = oneshot::channel();
        let change = Arc::new(change);
        queue.waiting.push_back(Waiting { change, overtaken_key: None, answer: None, client });
        queue.bytes = bytes;
        self.wake(queue);
        Ok(answer)
    }

    /// The task starts on demand, because a writer can be created outside a runtime.
    fn wake(self: &Arc<Self>, queue: &mut Queue) {
        queue.task.try_join_next();
        if queue.task.is_empty() {
            queue.task.spawn(keep_writing(Arc::downgrade(self), Arc::clone(&self.has_work)));
        }
        self.has_work.notify_one();
    }

    /// Writes groups until no change is waiting. Blocks.
    fn drain(&self) {
        let Some(store) = &self.store else { return };
        loop {
            let (count, error) = self.write_group(&**store, MAX_CHANGES);
            let has_fault = error.is_some() && store.fault().is_some();
            if has_fault && self.queue().is_divisible(count) {
                self.write_separately(&**store, count);
            } else {
                self.queue().answer(count, error.as_ref());
            }

            if self.queue().waiting.is_empty() {
                return;
            }
        }
    }

    /// Repeats the removals of a failed group, and then each of its `count` changes. On a full disk,
    /// a deletion must not fail together with a change that needs room.
    fn write_separately(&self, store: &dyn KeyStore, count: usize) {
        for max_changes in iter::once(0).chain(iter::repeat_n(1, count)) {
            let (count, error) = self.write_group(store, max_changes);
            self.queue().answer(count, error.as_ref());
        }
    }

    /// Returns how many changes the group has, which still have to be answered, and the store's error.
    fn write_group(&self, store: &dyn KeyStore, max_changes: usize) -> (usize, Option<io::Error>) {
        let (outdated, group) = self.queue().take_group(max_changes);

        // The removals come first, because all earlier changes of their keys are refused.
        let removals = outdated.iter().map(|key| (&**key, KeyWrite::Temporary));
        let changes = group.iter().flatten().flat_map(|change| change.writes());
        let writes: Vec<_> = removals.chain(changes).collect();

        let mut apply = || [vec![true; outdated.len()], self.apply_group(&group)].concat();
        let stored = if writes.is_empty() {
            apply();
            Ok(())
        } else {
            let stored = catch_unwind(AssertUnwindSafe(|| store.write(&writes, &mut apply)));
            stored.unwrap_or_else(|_| Err(io::Error::other("the key store has panicked")))
        };

        if stored.is_err() {
            self.queue().outdated.extend(outdated);
        }
        (group.len(), stored.err())
    }

    /// Applies the stored changes to the node, and returns for each write whether it was accepted.
    fn apply_group(&self, group: &[Option<Arc<Change>>]) -> Vec<bool> {
        let mut accepted = Vec::new();
        for (index, change) in group.iter().enumerate() {
            let Some(change) = change else { continue };
            let waiting = &mut self.queue().waiting[index];
            if waiting.overtaken_key.is_none() {
                waiting.answer = Some(self.apply(change));
            }

            let is_accepted = matches!(waiting.answer, Some(Ok(_)));
            accepted.extend(change.keys().map(|_| is_accepted));
        }
        accepted
    }

    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Queue {
    fn mark_overtaken(&mut self, key: &str) {
        for waiting in self.waiting.iter_mut().filter(|waiting| waiting.change.names(key)) {
            waiting.overtaken_key = Some(key.to_owned());
        }
        self.outdated.insert(key.to_owned());
    }

    /// Returns the keys to remove, and the waiting changes, with `None` for an overtaken one.
    fn take_group(&mut self, max_changes: usize) -> (BTreeSet<String>, Vec<Option<Arc<Change>>>) {
        let unless_overtaken = |waiting: &Waiting| {
            waiting.overtaken_key.is_none().then(|| Arc::clone(&waiting.change))
        };
        let changes = self.waiting.iter().take(max_changes).map(unless_overtaken).collect();
        (mem::take(&mut self.outdated), changes)
    }

    /// Whether a failed group of `count` changes has several parts, and the node has seen none of them.
    fn is_divisible(&self, count: usize) -> bool {
        let parts = count + usize::from(!self.outdated.is_empty());
        parts > 1 && self.waiting.iter().take(count).all(|waiting| waiting.answer.is_none())
    }

    /// Removes the oldest `count` changes, and answers their clients.
    fn answer(&mut self, count: usize, store_error: Option<&io::Error>) {
        for Waiting { change, overtaken_key, answer, client } in self.waiting.drain(..count) {
            self.bytes -= change.size();
            let answer = match (answer, overtaken_key, store_error) {
                (Some(answer), ..) => answer,
                (None, Some(key), _) => Err(overtaken(&key)),
                (None, None, Some(error)) => {
                    Err(ErrorResponse::new(StatusCode::INSUFFICIENT_STORAGE, error.to_string()))
                }
                (None, None, None) => {
                    Err(ErrorResponse::internal("the key store did not apply the change"))
                }
            };
            // The client may have given up.
            let _ = client.send(answer);
        }
    }
}

async fn keep_writing(weak: Weak<Writer>, has_work: Arc<Notify>) {
    while let Some(writer) = weak.upgrade() {
        let drained = run_blocking(move || {
            writer.drain();
            writer.queue().outdated.is_empty()
        });

        if drained.await.unwrap_or(false) {
            has_work.notified().await;
        } else {
            // Either outcome leads to another attempt.
            let _ = timeout(RETRY_INTERVAL, has_work.notified()).await;
        }
    }
}

fn overtaken(key: &str) -> ErrorResponse {
    let error = format!(
        "`chitchat hold` or a reload has written the key {key:?} while this change was waiting for \
         the disk, so it has no effect; check the key, and retry"
    );
    ErrorResponse::new(StatusCode::CONFLICT, error)
}
