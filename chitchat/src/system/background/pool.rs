//! Threads for blocking work.
//!
//! `spawn_blocking` cannot report that the system has refused a thread: depending on its version,
//! tokio panics or leaves the work queued. A runtime also waits for its blocking tasks when it is
//! dropped, and a DNS lookup can hang for minutes.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{io, thread};

use tokio::sync::oneshot;
use tokio::time::timeout;

/// How long an idle thread is kept. The last one never exits, so that credentials and keys can still
/// be renewed while another process exhausts the limit on threads.
const KEEP_ALIVE: Duration = Duration::from_secs(10);
/// Maximum number of threads. Further work is queued, so that a hung disk cannot exhaust the
/// system's threads.
const MAX_THREADS: usize = 512;
/// How long work waits for a busy thread if the system refuses a new one. That thread may hang.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(10);

type Job = Box<dyn FnOnce() + Send>;

/// A thread pool that grows on demand.
pub(super) struct Pool {
    state: Mutex<State>,
    job_added: Condvar,
    /// Configures each new thread. Tests use it to make spawning fail.
    new_thread: fn() -> thread::Builder,
    keep_alive: Duration,
}

struct State {
    /// Jobs that have not started, by ascending id.
    queue: BTreeMap<u64, Job>,
    next_id: u64,
    /// The number of jobs that are queued or running, so at least `queue.len()`.
    unfinished: usize,
    threads: usize,
}

/// Work that a pool has accepted. Dropping this does not cancel it.
pub(super) struct Task<T> {
    pool: &'static Pool,
    id: u64,
    /// Whether spawning a thread failed, so that the job has to wait for a busy one.
    lacks_thread: bool,
    result: oneshot::Receiver<thread::Result<T>>,
}

impl<T> Task<T> {
    /// Waits for the result. Fails if no thread becomes available in time; the work then never runs.
    pub(super) async fn join(mut self) -> io::Result<thread::Result<T>> {
        if self.lacks_thread {
            if let Ok(result) = timeout(QUEUE_TIMEOUT, &mut self.result).await {
                return result.map_err(io::Error::other);
            }

            // The timeout only applies to queueing. A job that has started may take any time.
            let was_still_queued = self.pool.withdraw(self.id).is_some();
            if was_still_queued {
                return Err(no_thread());
            }
        }

        self.result.await.map_err(io::Error::other)
    }
}

fn no_thread() -> io::Error {
    io::Error::other("cannot start a thread; raise the limit on processes")
}

impl Pool {
    pub(super) const fn new(new_thread: fn() -> thread::Builder) -> Pool {
        let state = State { queue: BTreeMap::new(), next_id: 0, unfinished: 0, threads: 0 };
        Pool {
            state: Mutex::new(state),
            job_added: Condvar::new(),
            new_thread,
            keep_alive: KEEP_ALIVE,
        }
    }

    /// Submits work to the pool.
    ///
    /// Fails if the pool has no thread and cannot spawn one, in which case `work` never runs.
    pub(super) fn run<T: Send + 'static>(
        &'static self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<Task<T>> {
        let (sender, result) = oneshot::channel();
        let job = Box::new(move || {
            let outcome = catch_unwind(AssertUnwindSafe(work));
            // Do this before waking the caller, so that its next job reuses this thread.
            self.state().unfinished -= 1;
            // The caller may have dropped its task.
            let _ = sender.send(outcome);
        });

        let mut state = self.state();
        let lacks_thread = self.add_threads(&mut state).is_err();
        if state.threads == 0 {
            return Err(no_thread());
        }

        let id = state.next_id;
        state.next_id += 1;
        state.unfinished += 1;
        state.queue.insert(id, job);
        debug_assert!(state.queue.len() <= state.unfinished);
        self.job_added.notify_one();
        Ok(Task { pool: self, id, lacks_thread, result })
    }

    /// Starts threads until there is one for each unfinished job, and one for the next.
    fn add_threads(&'static self, state: &mut State) -> io::Result<()> {
        while state.unfinished >= state.threads && state.threads < MAX_THREADS {
            (self.new_thread)().name("chitchat-work".into()).spawn(|| {
                while let Some(job) = self.next_job() {
                    job();
                }
            })?;
            state.threads += 1;
        }
        Ok(())
    }

    /// Removes a job from the queue, or returns `None` if it has already started.
    fn withdraw(&self, id: u64) -> Option<Job> {
        let mut state = self.state();
        let job = state.queue.remove(&id)?;
        state.unfinished -= 1;
        Some(job)
    }

    /// Waits for a job, or returns `None` if the calling thread has been idle and must exit.
    fn next_job(&self) -> Option<Job> {
        let is_empty = |state: &mut State| state.queue.is_empty();
        let waited = self.job_added.wait_timeout_while(self.state(), self.keep_alive, is_empty);
        let (mut state, _) = waited.unwrap_or_else(PoisonError::into_inner);

        // The last thread waits indefinitely.
        if state.threads == 1 {
            state =
                self.job_added.wait_while(state, is_empty).unwrap_or_else(PoisonError::into_inner);
        }

        let job = state.queue.pop_first().map(|(_, job)| job);
        if job.is_none() {
            state.threads -= 1;
        }
        job
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use chitchat_test_support::wait::block_until;

    use super::*;

    thread_local!(static IS_AT_LIMIT: Cell<bool> = const { Cell::new(false) });

    /// A pool that gets no second thread. Its first is busy until the sender is dropped.
    fn busy_at_the_limit() -> (&'static Pool, oneshot::Sender<()>) {
        let pool: &Pool = Box::leak(Box::new(Pool::new(|| {
            let stack_size = if IS_AT_LIMIT.get() { usize::MAX / 2 } else { 1 << 20 };
            thread::Builder::new().stack_size(stack_size)
        })));
        let (release, released) = oneshot::channel();
        pool.run(|| released.blocking_recv()).unwrap();
        IS_AT_LIMIT.set(true);
        (pool, release)
    }

    fn wait<T>(task: Task<T>) -> T {
        task.result.blocking_recv().unwrap().unwrap()
    }

    #[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
    #[test]
    fn at_the_thread_limit_work_waits_for_a_busy_thread() {
        let (pool, release) = busy_at_the_limit();
        let tasks = [1, 2, 3].map(|number| pool.run(move || number).unwrap());
        drop(release);
        assert_eq!(tasks.map(wait), [1, 2, 3]);
    }

    #[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
    #[tokio::test(start_paused = true)]
    async fn work_behind_a_thread_that_hangs_times_out_and_never_runs() {
        let (pool, _release_on_drop) = busy_at_the_limit();
        let (sender, receiver) = oneshot::channel();
        assert!(pool.run(move || sender.send(())).unwrap().join().await.is_err());
        assert!(receiver.await.is_err());
        assert_eq!(pool.state().unfinished, 1);
    }

    #[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
    #[tokio::test(start_paused = true)]
    async fn queued_work_gets_a_thread_when_the_limit_is_lifted_and_then_has_no_timeout() {
        let (pool, _release_on_drop) = busy_at_the_limit();
        let (_release_on_drop, released) = oneshot::channel::<()>();
        let slow = pool.run(|| released.blocking_recv()).unwrap();
        IS_AT_LIMIT.set(false);
        pool.run(|| ()).unwrap().join().await.unwrap().unwrap();
        assert!(timeout(QUEUE_TIMEOUT * 2, slow.join()).await.is_err());
    }

    #[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
    #[test]
    fn work_that_gets_no_thread_fails_and_is_not_kept_for_later() {
        static POOL: Pool = Pool::new(|| thread::Builder::new().stack_size(usize::MAX / 2));
        let (sender, mut receiver) = oneshot::channel();
        assert!(POOL.run(move || sender.send(())).is_err());
        assert_eq!(receiver.try_recv(), Err(oneshot::error::TryRecvError::Closed));
    }

    #[test]
    fn idle_threads_exit_except_for_the_last() {
        let pool = Pool { keep_alive: Duration::ZERO, ..Pool::new(thread::Builder::new) };
        let pool: &Pool = Box::leak(Box::new(pool));
        let (release, released) = oneshot::channel::<()>();
        let hanging = pool.run(|| released.blocking_recv().is_err()).unwrap();
        let run = || wait(pool.run(|| thread::current().id()).unwrap());
        run();
        block_until("the second thread exits", || pool.state().threads == 1);
        drop(release);
        wait(hanging);
        let last = run();
        assert!((0..20).all(|_| run() == last));
    }

    #[test]
    fn an_idle_thread_is_reused_and_a_busy_one_is_not_waited_for() {
        static POOL: Pool = Pool::new(thread::Builder::new);
        let (_release_on_drop, released) = oneshot::channel::<()>();
        let _hanging = POOL.run(|| released.blocking_recv()).unwrap();
        for number in 0..20 {
            assert_eq!(wait(POOL.run(move || number).unwrap()), number);
        }
        assert_eq!(POOL.state().threads, 2);
    }
}
