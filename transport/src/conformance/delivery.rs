//! Checks that messages and replies arrive.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::harness::{Harness, RESEND_AFTER, ended_early, pattern};
use super::{ConformanceFactory, ConformanceFailure, Outcome};
use crate::addr::canonical;
use crate::contract::{TransportReceiver, TransportSender};
use crate::destination::Destination;
use crate::inbound::Inbound;
use crate::stats::TransportStats;

/// Checks that two nodes reach each other, and count what they sent and received.
pub async fn delivers_both_ways<F: ConformanceFactory>(
    factory: &F,
) -> Result<Outcome, ConformanceFailure> {
    let mut harness = Harness::new(factory);
    let mut one = harness.open("node-1").await?;
    let mut other = harness.open("node-2").await?;

    harness.exchange(&mut one, &mut other).await?;
    for sender in [&one.sender, &other.sender] {
        harness.until_counted(|| check_counters(&sender.stats())).await?;
    }
    Ok(Outcome::Passed)
}

fn check_counters(stats: &TransportStats) -> Result<(), ConformanceFailure> {
    if stats.messages_sent == 0 || stats.bytes_sent < 100 {
        return Err(ConformanceFailure::new(format_args!(
            "sent messages are not counted: stats() shows {} messages and {} bytes, expected \
             at least 1 and 100; add to messages_sent and bytes_sent for each message sent",
            stats.messages_sent, stats.bytes_sent
        )));
    }

    if stats.messages_received == 0 || stats.bytes_received < 100 {
        return Err(ConformanceFailure::new(format_args!(
            "received messages are not counted: stats() shows {} messages and {} bytes, \
             expected at least 1 and 100; add to messages_received and bytes_received for \
             each message queued for recv",
            stats.messages_received, stats.bytes_received
        )));
    }
    Ok(())
}

/// Checks that a [`Destination::reply`] works without the peer's addresses.
pub async fn answers_by_the_reply_path<F: ConformanceFactory>(
    factory: &F,
) -> Result<Outcome, ConformanceFailure> {
    let mut harness = Harness::new(factory);
    let mut initiator = harness.open("node-1").await?;
    let mut responder = harness.open("node-2").await?;

    // Address the request like one to a seed: without a node id.
    let seed = Destination::addr(responder.addr()?);
    let request = harness.deliver(&initiator, &seed, &mut responder, pattern(64, 1)).await?;
    if request.from.remote() != canonical(request.from.remote()) {
        return Err(ConformanceFailure::new(format_args!(
            "the reply path has the remote address {}, expected its canonical form {}: create the \
             path with ReplyPath::new",
            request.from.remote(),
            canonical(request.from.remote())
        )));
    }

    let reply_to = Destination::reply(request.from);
    harness.deliver(&responder, &reply_to, &mut initiator, pattern(64, 2)).await?;
    Ok(Outcome::Passed)
}

/// Checks that `try_recv` returns messages that have arrived, and nothing otherwise.
pub async fn hands_out_what_is_ready_without_waiting<F: ConformanceFactory>(
    factory: &F,
) -> Result<Outcome, ConformanceFailure> {
    let mut harness = Harness::new(factory);
    let from = harness.open("node-1").await?;
    let mut to = harness.open("node-2").await?;

    if let Some(Inbound::Message(_)) = to.receiver.try_recv() {
        return Err(ConformanceFailure::new(
            "try_recv returned a message before any was sent, expected none: return only messages \
             that peers have sent",
        ));
    }

    let message = pattern(32, 1);
    harness.note(&message);
    while Instant::now() < harness.deadline {
        harness.send_off_thread(&from, &to.destination(), &message).await?;
        let resend = Instant::now() + RESEND_AFTER;
        while Instant::now() < resend {
            match to.receiver.try_recv() {
                Some(Inbound::Message(arrived)) => {
                    harness.check_known(&arrived)?;
                    return Ok(Outcome::Passed);
                }
                Some(_) => {}
                None => sleep(Duration::from_millis(1)).await,
            }
        }
    }

    Err(ConformanceFailure::new(
        "try_recv returned no message within the factory's patience(), expected the one that was \
         sent repeatedly: read from the same queue as recv",
    ))
}

/// Checks that dropping the future of `recv` after it was polled once loses no message.
pub async fn loses_nothing_when_recv_is_cancelled<F: ConformanceFactory>(
    factory: &F,
) -> Result<Outcome, ConformanceFailure> {
    let mut harness = Harness::new(factory);
    let from = harness.open("node-1").await?;
    let mut to = harness.open("node-2").await?;

    for salt in 0..20 {
        let message = pattern(48, salt);
        harness.note(&message);

        let mut resend = Instant::now();
        loop {
            if Instant::now() >= harness.deadline {
                return Err(ConformanceFailure::new(
                    "a message never arrived while each recv future was polled once and dropped, \
                     expected recv to be cancel-safe: do not await between taking a message from \
                     the queue and returning it",
                ));
            }
            if Instant::now() >= resend {
                harness.send_off_thread(&from, &to.destination(), &message).await?;
                resend = Instant::now() + RESEND_AFTER;
            }

            let polled = {
                let mut recv = pin!(to.receiver.recv());
                poll_fn(|context| Poll::Ready(recv.as_mut().poll(context))).await
            };
            match polled {
                Poll::Ready(Some(Inbound::Message(arrived))) => {
                    harness.check_known(&arrived)?;
                    if arrived.bytes == message {
                        break;
                    }
                }
                Poll::Ready(None) => {
                    return Err(ended_early());
                }
                Poll::Ready(Some(_)) => {}
                Poll::Pending => sleep(Duration::from_millis(1)).await,
            }
        }
    }
    Ok(Outcome::Passed)
}

/// Checks that two nodes reach each other over IPv4, and two over IPv6.
pub async fn works_on_ipv4_and_ipv6<F: ConformanceFactory>(
    factory: &F,
) -> Result<Outcome, ConformanceFailure> {
    let mut harness = Harness::new(factory);
    let (v4, v6) = harness.listen_addrs();

    for addr in [v4, v6].into_iter().flatten() {
        let mut one = harness.open_at("node-1", addr).await?;
        let mut other = harness.open_at("node-2", addr).await?;
        harness.exchange(&mut one, &mut other).await?;
        one.sender.close().await;
        other.sender.close().await;
    }

    match (v4, v6) {
        (Some(_), Some(_)) => Ok(Outcome::Passed),
        (Some(_), None) => Ok(Outcome::Skipped("no IPv6 on this host; IPv4 works")),
        (None, Some(_)) => Ok(Outcome::Skipped("no IPv4 on this host; IPv6 works")),
        (None, None) => Err(ConformanceFailure::new(
            "the factory's listen_addr() returned None for both IPv4 and IPv6, expected an \
             address for at least one",
        )),
    }
}
