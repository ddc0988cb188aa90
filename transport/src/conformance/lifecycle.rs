//! Checks that a transport opens and closes correctly, and releases its ports.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use super::harness::{Harness, pattern};
use super::{ConformanceFactory, ConformanceFailure, Outcome};
use crate::contract::{OpenOptions, Transport, TransportReceiver, TransportSender};
use crate::error::SendError;

const BINDS_NO_PORT: Outcome = Outcome::Skipped("this transport binds no port itself");

/// Checks that `recv` ends and `send` fails after `close`, and that `close` can be repeated.
pub async fn ends_when_closed<F: ConformanceFactory>(
    factory: &F,
) -> Result<Outcome, ConformanceFailure> {
    let mut harness = Harness::new(factory);
    let mut one = harness.open("node-1").await?;
    let mut other = harness.open("node-2").await?;
    harness.exchange(&mut one, &mut other).await?;

    if timeout(factory.patience(), one.sender.close()).await.is_err() {
        return Err(ConformanceFailure::new(
            "close did not return within the factory's patience(): limit the time that it spends \
             on sending queued messages",
        ));
    }

    let rejected = one.sender.send(&other.destination(), pattern(1, 0));
    if rejected != Err(SendError::Closed) {
        return Err(ConformanceFailure::new(format_args!(
            "send returned {rejected:?} after close, expected Closed: reject every message once \
             close has returned"
        )));
    }
    expect_end::<F>(factory, &mut one.receiver).await?;

    if timeout(factory.patience(), one.sender.close()).await.is_err() {
        return Err(ConformanceFailure::new(
            "a second close did not return within the factory's patience(), expected it to return \
             at once, because the transport is already closed",
        ));
    }
    Ok(Outcome::Passed)
}

/// Checks that dropping the sender closes the transport, and `recv` ends.
pub async fn ends_when_the_sender_is_dropped<F: ConformanceFactory>(
    factory: &F,
) -> Result<Outcome, ConformanceFailure> {
    let harness = Harness::new(factory);
    let mut node = harness.open("node-1").await?;
    drop(node.sender);
    expect_end::<F>(factory, &mut node.receiver).await?;
    Ok(Outcome::Passed)
}

/// Checks that the port is free as soon as `close` returns, even if both halves still exist.
pub async fn releases_its_port_when_closed<F: ConformanceFactory>(
    factory: &F,
) -> Result<Outcome, ConformanceFailure> {
    // Another process may take the port in between, so try up to three times.
    let mut attempts = 0;
    loop {
        let mut harness = Harness::new(factory);
        let mut one = harness.open("node-1").await?;
        let mut other = harness.open("node-2").await?;
        if !one.owns_port {
            return Ok(BINDS_NO_PORT);
        }

        harness.exchange(&mut one, &mut other).await?;
        let addr = one.addr()?;
        one.sender.close().await;

        attempts += 1;
        match harness.open_at("node-1", addr).await {
            Ok(mut again) => {
                harness.exchange(&mut again, &mut other).await?;
                return Ok(Outcome::Passed);
            }
            Err(failure) if attempts == 3 => return Err(failure),
            Err(_) => {}
        }
    }
}

/// Checks that the port becomes free soon after the sender and the receiver are dropped.
pub async fn releases_its_port_when_dropped<F: ConformanceFactory>(
    factory: &F,
) -> Result<Outcome, ConformanceFailure> {
    let mut harness = Harness::new(factory);
    let mut one = harness.open("node-1").await?;
    let mut other = harness.open("node-2").await?;
    if !one.owns_port {
        return Ok(BINDS_NO_PORT);
    }

    harness.exchange(&mut one, &mut other).await?;
    let addr = one.addr()?;
    drop(one);

    loop {
        // Retry, because the task that owns the socket must run before it detects the drop.
        match harness.open_at("node-1", addr).await {
            Ok(mut again) => {
                harness.exchange(&mut again, &mut other).await?;
                return Ok(Outcome::Passed);
            }
            Err(failure) if Instant::now() >= harness.deadline => return Err(failure),
            Err(_) => sleep(Duration::from_millis(10)).await,
        }
    }
}

/// Checks that `open` fails and releases all addresses if one of them is in use.
pub async fn opens_all_addresses_or_none<F: ConformanceFactory>(
    factory: &F,
) -> Result<Outcome, ConformanceFailure> {
    // Another process may take the port in between, so try up to three times.
    let mut attempts = 0;
    loop {
        let mut harness = Harness::new(factory);
        let mut one = harness.open("node-1").await?;
        let free = harness.open("node-2").await?;
        if !one.owns_port {
            return Ok(BINDS_NO_PORT);
        }

        let taken = one.addr()?;
        let addr = free.addr()?;
        free.sender.close().await;
        drop(free);

        let options = OpenOptions::new("conformance", "node-2", vec![addr, taken]);
        if factory.transport("node-2").open(options).await.is_ok() {
            return Err(ConformanceFailure::new(format_args!(
                "open succeeded for {addr} and {taken}, although {taken} is in use; expected \
                 OpenError::Bind: fail if any address cannot be bound"
            )));
        }

        attempts += 1;
        match harness.open_at("node-2", addr).await {
            Ok(mut other) => {
                harness.exchange(&mut one, &mut other).await?;
                return Ok(Outcome::Passed);
            }
            Err(failure) if attempts == 3 => {
                return Err(ConformanceFailure::new(format_args!(
                    "{addr} is still in use after an open that failed on another address, \
                     expected it to be free: when open fails, release the addresses already bound \
                     ({failure})"
                )));
            }
            Err(_) => {}
        }
    }
}

/// Drains `receiver`, and fails unless it then returns `None`.
async fn expect_end<F: ConformanceFactory>(
    factory: &F,
    receiver: &mut impl TransportReceiver,
) -> Result<(), ConformanceFailure> {
    let drained = timeout(factory.patience(), async { while receiver.recv().await.is_some() {} });
    drained.await.map_err(|_| {
        ConformanceFailure::new(
            "recv did not return None after close or after the sender was dropped: in both cases, \
             drop every writer of the receive queue, including those that tasks hold",
        )
    })
}
