//! A link with a limited rate for the original, which has a memory network of its own.
//!
//! It follows the rule of [`Conditions::rate`], so that both libraries face the same limit.

use std::collections::VecDeque;
use std::time::Duration;

use chitchat::transport::memory::Conditions;
use tokio::time::{Instant, sleep_until};

/// Messages on their way to one receiver, each with its arrival time.
pub(super) struct LinkQueue<T>(VecDeque<(Instant, T)>);

impl<T> LinkQueue<T> {
    pub(super) fn new() -> Self {
        Self(VecDeque::new())
    }

    /// Queues a message of `len` bytes, or drops it if it would wait too long.
    pub(super) fn push(&mut self, message: T, len: usize, bytes_per_second: u64) {
        let now = Instant::now();
        let start = self.0.back().map_or(now, |(arrival, _)| now.max(*arrival));
        if start - now <= Conditions::default().max_queue_delay {
            let transit = Duration::from_nanos(len as u64 * 1_000_000_000 / bytes_per_second);
            self.0.push_back((start + transit, message));
        }
    }

    /// Waits for the next arrival; `None` if the queue is empty. Cancel-safe.
    pub(super) async fn pop(&mut self) -> Option<T> {
        sleep_until(self.0.front()?.0).await;
        self.0.pop_front().map(|(_, message)| message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn messages_arrive_at_the_rate_and_a_full_queue_drops_the_newest() {
        let (mut link, begin) = (LinkQueue::new(), Instant::now());
        for number in 0..5 {
            link.push(number, 125, 1_000);
        }
        let mut arrivals = Vec::new();
        while let Some(number) = link.pop().await {
            arrivals.push((number, begin.elapsed().as_millis()));
        }
        assert_eq!(arrivals, [(0, 125), (1, 250), (2, 375)]);
    }
}
