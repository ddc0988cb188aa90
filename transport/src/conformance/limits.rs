//! Checks that a transport respects its limits on message sizes and queues.

use std::time::Duration;

use bytes::Bytes;
use tokio::task::yield_now;
use tokio::time::{Instant, timeout};

use super::harness::{Harness, Node, RESEND_AFTER, pattern};
use super::{ConformanceFactory, ConformanceFailure, Outcome};
use crate::contract::{TransportReceiver, TransportSender};
use crate::error::SendError;
use crate::inbound::Inbound;
use crate::stats::TransportStats;

/// Checks that a burst of messages of many sizes, including an empty one, arrives intact.
pub async fn keeps_message_boundaries<F: ConformanceFactory>(
    factory: &F,
) -> Result<Outcome, ConformanceFailure> {
    let mut harness = Harness::new(factory);
    let from = harness.open("node-1").await?;
    let mut to = harness.open("node-2").await?;

    let MessageLens { preferred, max } = message_lens(&from)?;
    let lens = [0, 1, 2, 3, 64, 255, 256, 1_000, 4_096, preferred - 1, preferred, max];
    let mut missing: Vec<Bytes> = Vec::new();
    for len in lens.into_iter().filter(|len| *len <= max) {
        let message = pattern(len, 0);
        harness.note(&message);
        if !missing.contains(&message) {
            missing.push(message);
        }
    }

    while !missing.is_empty() && Instant::now() < harness.deadline {
        for message in &missing {
            harness.send_off_thread(&from, &to.destination(), message).await?;
        }
        while let Some(arrived) = harness.receive(&mut to, RESEND_AFTER).await? {
            missing.retain(|message| *message != arrived.bytes);
            if missing.is_empty() {
                break;
            }
        }
    }

    match missing[..] {
        [] => Ok(Outcome::Passed),
        [ref first, ..] => Err(ConformanceFailure::new(format_args!(
            "{} messages never arrived, the first of {} bytes; expected delivery of every length \
             from 0 to max_message_len()",
            missing.len(),
            first.len()
        ))),
    }
}

/// Checks that an oversized message is rejected with [`SendError::TooLarge`], and counted.
pub async fn rejects_a_message_that_is_too_large<F: ConformanceFactory>(
    factory: &F,
) -> Result<Outcome, ConformanceFailure> {
    let mut harness = Harness::new(factory);
    let mut from = harness.open("node-1").await?;
    let mut to = harness.open("node-2").await?;

    let limit = message_lens(&from)?.max;
    let len = limit + 1;
    let rejected = from.sender.send(&to.destination(), pattern(len, 0));
    if rejected != Err(SendError::TooLarge { len, limit }) {
        return Err(ConformanceFailure::new(format_args!(
            "send returned {rejected:?} for {len} bytes, expected TooLarge with len {len} and \
             limit {limit}: compare with max_message_len() before any other check"
        )));
    }

    let check_counter = || match from.sender.stats().rejected_too_large {
        1 => Ok(()),
        counted => Err(ConformanceFailure::new(format_args!(
            "rejected_too_large is {counted} after one oversized message, expected 1: pass every \
             error of send to TransportCounters::rejected"
        ))),
    };
    harness.until_counted(check_counter).await?;

    harness.exchange(&mut from, &mut to).await?;
    Ok(Outcome::Passed)
}

/// Checks that a message of the maximum size arrives.
pub async fn delivers_a_message_of_maximum_length<F: ConformanceFactory>(
    factory: &F,
) -> Result<Outcome, ConformanceFailure> {
    let mut harness = Harness::new(factory);
    let from = harness.open("node-1").await?;
    let mut to = harness.open("node-2").await?;

    let max = message_lens(&from)?.max;
    let destination = to.destination();
    harness.deliver(&from, &destination, &mut to, pattern(max, 0)).await?;
    Ok(Outcome::Passed)
}

/// Checks that a flood of unread messages uses bounded memory.
///
/// The excess must be dropped and counted, and later messages must arrive again.
pub async fn bounds_its_queues<F: ConformanceFactory>(
    factory: &F,
) -> Result<Outcome, ConformanceFailure> {
    let mut harness = Harness::new(factory);
    let mut from = harness.open("node-1").await?;
    let mut to = harness.open("node-2").await?;

    let preferred = message_lens(&from)?.preferred;
    let bound = factory.queue_bound();
    let message = pattern(preferred, 0);
    harness.note(&message);
    // Connect first, so that the flood hits the queues and not a handshake.
    harness.exchange(&mut from, &mut to).await?;

    let destination = to.destination();
    for sent in 0..=3 * bound / preferred {
        match from.sender.send(&destination, message.clone()) {
            Ok(()) | Err(SendError::QueueFull) => {}
            Err(error) => {
                return Err(ConformanceFailure::new(format_args!(
                    "send failed during a flood: {error}; expected Ok, or QueueFull if there is \
                     no room"
                )));
            }
        }
        if sent % 16 == 0 {
            yield_now().await;
        }
    }

    let held = from.sender.stats().send_queue_bytes + to.sender.stats().receive_queue_bytes;
    // Measure what was actually queued, whatever the transport reports.
    let mut drained = 0;
    while let Ok(Some(inbound)) = timeout(Duration::from_millis(500), to.receiver.recv()).await {
        if let Inbound::Message(message) = inbound {
            drained += message.bytes.len();
        }
    }
    if held > bound || drained > bound {
        return Err(ConformanceFailure::new(format_args!(
            "the transport held {} bytes during a flood, expected at most the factory's \
             queue_bound() of {bound}: limit the queues in bytes (see `inbox`), or raise \
             queue_bound() to their real capacity",
            held.max(drained)
        )));
    }

    let lost_by =
        |stats: TransportStats| stats.rejected_queue_full + stats.dropped_receive_queue_full;
    let lost = || lost_by(from.sender.stats()) + lost_by(to.sender.stats());
    let check_counters = || match lost() {
        0 => Err(ConformanceFailure::new(
            "stats() shows no message lost to a full queue after a flood of three times \
             queue_bound(), expected some: count the excess in rejected_queue_full or \
             dropped_receive_queue_full",
        )),
        _ => Ok(()),
    };
    harness.until_counted(check_counters).await?;

    // The flood has used up part of the deadline, so start a new one.
    harness.deadline = Instant::now() + factory.patience();
    harness.exchange(&mut from, &mut to).await?;
    Ok(Outcome::Passed)
}

/// The message sizes that a transport declares, in bytes.
struct MessageLens {
    preferred: usize,
    max: usize,
}

/// Returns a node's message sizes, after checking that they are consistent.
fn message_lens<F: ConformanceFactory>(node: &Node<F>) -> Result<MessageLens, ConformanceFailure> {
    let preferred = node.sender.preferred_message_len();
    let max = node.sender.max_message_len();
    if preferred == 0 || preferred > max {
        return Err(ConformanceFailure::new(format_args!(
            "preferred_message_len() is {preferred}, expected 1 to the max_message_len() of \
             {max}: the node fills its messages up to the preferred length"
        )));
    }

    Ok(MessageLens { preferred, max })
}
