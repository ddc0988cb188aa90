//! Threads for blocking work.
//!
//! `spawn_blocking` cannot report that the system has refused a thread: depending on its version,
//! tokio panics or leaves the work queued. A runtime also waits for its blocking tasks when it is
//! dropped, and a DNS lookup can hang for minutes.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{io, thread};

use tokio::sync::oneshot;

/// How long an idle thread is kept. The last one never exits, so that credentials and keys can still
/// be renewed while another process exhausts the limit on threads.
const KEEP_ALIVE: Duration = Duration::from_secs(10);
/// Further work is queued, so that a disk that hangs cannot exhaust the system's threads.
const MAX_THREADS: usize = 512;

type Job = Box<dyn FnOnce() + Send>;

pub(super) struct Pool {
    state: Mutex<State>,
    job_added: Condvar,
    new_thread: fn() -> thread::Builder,
    keep_alive: Duration,
}

struct State {
    queue: VecDeque<Job>,
    /// Jobs that are queued or running.
    unfinished: usize,
    threads: usize,
}

impl Pool {
    pub(super) const fn new(new_thread: fn() -> thread::Builder) -> Pool {
        let state = State { queue: VecDeque::new(), unfinished: 0, threads: 0 };
        Pool {
            state: Mutex::new(state),
            job_added: Condvar::new(),
            new_thread,
            keep_alive: KEEP_ALIVE,
        }
    }

    /// Fails if no thread is idle and the system refuses a new one. `work` then never runs.
    pub(super) fn run<T: Send + 'static>(
        &'static self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<oneshot::Receiver<thread::Result<T>>> {
        let (sender, result) = oneshot::channel();
        self.submit(Box::new(move || {
            let outcome = catch_unwind(AssertUnwindSafe(work));
            // Before the caller wakes up, so that its next job reuses this thread.
            self.state().unfinished -= 1;
            // The caller may have gone.
            let _ = sender.send(outcome);
        }))?;
        Ok(result)
    }

    fn submit(&'static self, job: Job) -> io::Result<()> {
        let mut state = self.state();
        if state.unfinished >= state.threads && state.threads < MAX_THREADS {
            (self.new_thread)().name("chitchat-work".into()).spawn(|| {
                while let Some(job) = self.next_job() {
                    job();
                }
            })?;
            state.threads += 1;
        }
        state.unfinished += 1;
        state.queue.push_back(job);
        self.job_added.notify_one();
        Ok(())
    }

    /// `None` if the calling thread must exit.
    fn next_job(&self) -> Option<Job> {
        let is_empty = |state: &mut State| state.queue.is_empty();
        let waited = self.job_added.wait_timeout_while(self.state(), self.keep_alive, is_empty);
        let (mut state, _) = waited.unwrap_or_else(PoisonError::into_inner);
        if state.threads == 1 {
            state =
                self.job_added.wait_while(state, is_empty).unwrap_or_else(PoisonError::into_inner);
        }
        let job = state.queue.pop_front();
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
    use chitchat_test_support::wait::block_until;

    use super::*;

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
        let run = || pool.run(|| thread::current().id()).unwrap().blocking_recv().unwrap().unwrap();
        run();
        block_until("the second thread exits", || pool.state().threads == 1);
        drop(release);
        hanging.blocking_recv().unwrap().unwrap();
        let last = run();
        assert!((0..20).all(|_| run() == last));
    }

    #[test]
    fn an_idle_thread_is_reused_and_a_busy_one_is_not_waited_for() {
        static POOL: Pool = Pool::new(thread::Builder::new);
        let (_release_on_drop, released) = oneshot::channel::<()>();
        let _hanging = POOL.run(|| released.blocking_recv()).unwrap();
        for number in 0..20 {
            assert_eq!(POOL.run(move || number).unwrap().blocking_recv().unwrap().unwrap(), number);
        }
        assert_eq!(POOL.state().threads, 2);
    }
}
