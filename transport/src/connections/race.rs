//! Dials the addresses of a peer in parallel, each a little later than the one before (Happy
//! Eyeballs, RFC 8305).

use std::collections::VecDeque;
use std::time::Duration;

use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::connections::tasks::if_any;

/// The delay between two addresses, as recommended in RFC 8305, section 8. A much shorter one would
/// start needless handshakes, and a much longer one would let a broken address hold up the dial.
pub(crate) const ATTEMPT_DELAY: Duration = Duration::from_millis(250);

/// Tries the addresses in order until one succeeds, and cancels the other attempts.
///
/// Calls `failed` for each address that fails. A notification on `hurry` starts the next attempt
/// immediately.
pub(crate) async fn race<A, T, E, F>(
    addrs: Vec<A>,
    hurry: Option<&Notify>,
    attempt: impl Fn(A) -> F,
    mut failed: impl FnMut(A, E),
) -> Option<T>
where
    A: Copy + Send + 'static,
    T: Send + 'static,
    E: Send + 'static,
    F: Future<Output = Result<T, E>> + Send + 'static,
{
    let mut left = VecDeque::from(addrs);
    let mut attempts = JoinSet::new();

    loop {
        if let Some(addr) = left.pop_front() {
            let attempt = attempt(addr);
            attempts.spawn(async move { (addr, attempt.await) });
        }

        let ended = tokio::select! {
            biased;
            ended = attempts.join_next() => ended?,
            () = sleep(ATTEMPT_DELAY), if !left.is_empty() => continue,
            () = if_any(hurry.map(Notify::notified)), if !left.is_empty() => continue,
        };

        match ended {
            Ok((_, Ok(reached))) => return Some(reached),
            Ok((addr, Err(error))) => failed(addr, error),
            // A panic is reported where it happens.
            Err(_) => {}
        }
        if left.is_empty() && attempts.is_empty() {
            return None;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;
    use std::net::SocketAddr;

    use chitchat_test_support::wait::soon;
    use tokio::time::Instant;

    use super::*;

    const V4: &str = "192.0.2.1:1";
    const V6: &str = "[2001:db8::1]:1";

    fn addrs(texts: &[&str]) -> Vec<SocketAddr> {
        texts.iter().map(|text| text.parse().unwrap()).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn an_address_that_does_not_answer_holds_the_next_one_up_for_a_quarter_of_a_second() {
        let start = Instant::now();
        let attempt = |addr: SocketAddr| async move {
            if addr.is_ipv6() { pending::<Result<SocketAddr, ()>>().await } else { Ok(addr) }
        };
        let racing = race(addrs(&[V6, V4]), None, attempt, |addr, ()| panic!("{addr}"));
        let reached = soon("the result of the race", racing).await;
        assert_eq!(reached, Some(V4.parse().unwrap()));
        assert_eq!(start.elapsed(), ATTEMPT_DELAY);
    }

    #[tokio::test(start_paused = true)]
    async fn an_address_that_fails_holds_up_nothing_and_all_failures_are_told() {
        let start = Instant::now();
        let mut told = Vec::new();
        let attempt = |_| async { Err::<(), ()>(()) };
        let racing = race(addrs(&[V6, V4]), None, attempt, |addr, ()| told.push(addr));
        let reached = soon("the result of the race", racing).await;
        assert_eq!(reached, None);
        assert_eq!(told, addrs(&[V6, V4]));
        assert_eq!(start.elapsed(), Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_first_address_wins_if_it_answers_before_the_second() {
        let attempt = |addr: SocketAddr| async move {
            let takes = if addr.is_ipv6() { 300 } else { 100 };
            sleep(Duration::from_millis(takes)).await;
            Ok::<_, ()>(addr)
        };
        let racing = race(addrs(&[V6, V4]), None, attempt, |addr, ()| panic!("{addr}"));
        let reached = soon("the result of the race", racing).await;
        assert_eq!(reached, Some(V6.parse().unwrap()));
    }
}
