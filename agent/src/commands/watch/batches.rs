//! Groups events into the input for one run of `watch --exec`.
//!
//! A *batch* is the snapshot, or the changes between two states of the node. The command must get
//! all of it or nothing: half a snapshot looks like a smaller cluster, and half an update is a state
//! that never existed.

use std::time::Duration;

use tokio::time::{Instant, timeout};

use crate::commands::follow::RUN_SPACING;
use crate::exit::Failure;

// These are compared as text, which saves parsing every value.
const SNAPSHOT_END: &str = r#"{"type":"snapshot_end"}"#;
const BATCH_END: &str = r#"{"type":"batch_end"}"#;

/// The batches of one connection.
pub(super) struct Batches<F> {
    /// Returns the next event. Must be cancel-safe.
    next_line: F,
}

impl<F: AsyncFnMut() -> Result<String, Failure>> Batches<F> {
    pub(super) fn new(next_line: F) -> Self {
        Batches { next_line }
    }

    /// Waits for changes, and adds complete batches to `input`. An error means that the node is gone.
    ///
    /// The first batch after a quiet time is returned immediately. Otherwise, this waits for further
    /// ones, and reads a backlog to its end. The stream may never pause, so it stops once it has
    /// taken longer than the `last_run` of the command, during which the backlog built up.
    pub(super) async fn collect(
        &mut self,
        input: &mut String,
        last_run: Option<Duration>,
    ) -> Result<(), Failure> {
        let idle_since = Instant::now();
        *input = self.next().await?;
        let was_quiet = idle_since.elapsed() >= RUN_SPACING;
        let Some(last_run) = last_run.filter(|_| !was_quiet) else { return Ok(()) };

        let deadline = Instant::now() + RUN_SPACING + last_run;
        let mut waited = Duration::ZERO;
        while waited < RUN_SPACING && Instant::now() < deadline {
            let since = Instant::now();
            let Ok(first) = timeout(RUN_SPACING - waited, (self.next_line)()).await else {
                break;
            };
            waited += since.elapsed();
            input.push_str(&self.complete(first?).await?);
        }
        Ok(())
    }

    /// Waits for a batch with changes. One is empty if it had only renewals, and those are skipped.
    pub(super) async fn next(&mut self) -> Result<String, Failure> {
        loop {
            let first = (self.next_line)().await?;
            let batch = self.complete(first).await?;
            if !batch.is_empty() {
                return Ok(batch);
            }
        }
    }

    /// Reads the batch that starts with `line`, however long that takes.
    async fn complete(&mut self, mut line: String) -> Result<String, Failure> {
        let mut batch = String::new();
        while line != BATCH_END {
            batch.extend([&*line, "\n"]);
            if line == SNAPSHOT_END {
                break;
            }
            line = (self.next_line)().await?;
        }
        Ok(batch)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    /// The number of events in a run, if each line arrives after its delay in milliseconds.
    async fn collected(lines: impl IntoIterator<Item = (u64, &str)>, last_run: u64) -> usize {
        let mut lines = lines.into_iter();
        let next_line = async || {
            let (delay, line) = lines.next().expect("a line");
            sleep(Duration::from_millis(delay)).await;
            Ok(line.to_owned())
        };
        let (mut input, last_run) = (String::new(), Some(Duration::from_millis(last_run)));
        Batches::new(next_line).collect(&mut input, last_run).await.unwrap();
        input.lines().count()
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_command_gets_its_whole_backlog() {
        let backlog = [(0, "change"), (20, BATCH_END)].repeat(50);
        assert_eq!(collected(backlog.into_iter().chain([(200, "later")]), 2_000).await, 50);
    }

    #[tokio::test(start_paused = true)]
    async fn continuous_changes_do_not_keep_the_command_from_running() {
        let flood = [(0, "change"), (30, BATCH_END)].into_iter().cycle();
        assert_eq!(collected(flood, 0).await, 5);
        let steady = [(30, "change"), (0, BATCH_END)].into_iter().cycle();
        assert_eq!(collected(steady, 20_000).await, 4);
    }

    #[tokio::test(start_paused = true)]
    async fn the_first_change_after_a_quiet_time_waits_for_no_other() {
        let start = Instant::now();
        let lines = [(100, "change"), (0, BATCH_END), (1, "later"), (0, BATCH_END), (500, "last")];
        assert_eq!(collected(lines, 2_000).await, 1);
        assert_eq!(start.elapsed(), Duration::from_millis(100));
    }

    #[tokio::test(start_paused = true)]
    async fn an_empty_batch_does_not_run_the_command() {
        let lines = [(0, BATCH_END), (500, "change"), (0, BATCH_END), (500, "later")];
        assert_eq!(collected(lines, 0).await, 1);
    }
}
