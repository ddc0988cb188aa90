//! Checks how a transport handles dead peers and malformed input.

use std::time::Duration;

use tokio::time::{Instant, timeout};

use super::harness::{Harness, ended_early, pattern};
use super::{ConformanceFactory, ConformanceFailure, Outcome};
use crate::contract::TransportReceiver;
use crate::destination::Destination;
use crate::inbound::{Inbound, Report};

/// Checks that sending to a dead peer never blocks, and leaves a live peer reachable.
pub async fn is_not_blocked_by_a_dead_peer<F: ConformanceFactory>(
    factory: &F,
) -> Result<Outcome, ConformanceFailure> {
    let mut harness = Harness::new(factory);
    let from = harness.open("node-1").await?;
    let mut live = harness.open("node-2").await?;
    let (dead, _reservation) = harness.dead_addr("node-3").await?;
    let dead = Destination::node("node-3", [dead]);
    let black_hole = factory.black_hole().map(|addr| Destination::node("node-4", [addr]));
    let live_destination = live.destination();

    for salt in 0..10 {
        for unresponsive in [Some(&dead), black_hole.as_ref()].into_iter().flatten() {
            for _ in 0..20 {
                harness.send_off_thread(&from, unresponsive, &pattern(1_000, salt)).await?;
            }
        }
        harness.deliver(&from, &live_destination, &mut live, pattern(200, salt)).await?;
    }
    Ok(Outcome::Passed)
}

/// Checks that the transport still delivers messages after it has received malformed bytes.
pub async fn survives_garbage<F: ConformanceFactory>(
    factory: &F,
) -> Result<Outcome, ConformanceFailure> {
    let mut harness = Harness::new(factory);
    let mut one = harness.open("node-1").await?;
    let mut other = harness.open("node-2").await?;
    harness.tolerates_garbage = true;

    let garbage: [&[u8]; 8] = [
        b"",
        b"\0",
        &[0; 1_400],
        &[0xff; 1_400],
        b"\xff\xff\xff\xff\xff\xff\xff\xff",
        b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n",
        b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03",
        &pattern(9_000, 1),
    ];
    for bytes in garbage {
        for node in [&one, &other] {
            if !factory.inject_garbage(node.addr()?, bytes).await {
                return Ok(Outcome::Skipped("no way to inject raw bytes into this transport"));
            }
        }
    }

    harness.exchange(&mut one, &mut other).await?;
    Ok(Outcome::Passed)
}

/// Checks that sending to a closed port causes a [`Report::Unreachable`] for that destination.
///
/// Skipped unless the transport [reports unreachable
/// peers](ConformanceFactory::reports_unreachable).
pub async fn reports_an_unreachable_peer<F: ConformanceFactory>(
    factory: &F,
) -> Result<Outcome, ConformanceFailure> {
    if !factory.reports_unreachable() {
        return Ok(Outcome::Skipped("this transport does not report unreachable peers"));
    }

    let harness = Harness::new(factory);
    let mut from = harness.open("node-1").await?;
    let (dead, _reservation) = harness.dead_addr("node-2").await?;
    let destination = Destination::node("node-2", [dead]);

    while Instant::now() < harness.deadline {
        harness.send_off_thread(&from, &destination, &pattern(50, 1)).await?;
        let inbound = timeout(Duration::from_millis(50), from.receiver.recv()).await;
        let Ok(Some(Inbound::Report(Report::Unreachable { node_id, addr, .. }))) = inbound else {
            continue;
        };

        if addr != dead || node_id.as_deref().is_some_and(|id| id != "node-2") {
            return Err(ConformanceFailure::new(format_args!(
                "Report::Unreachable names {addr} ({node_id:?}), expected {dead} (node-2): report \
                 the address that failed, and the node id of the destination"
            )));
        }
        return Ok(Outcome::Passed);
    }

    Err(ConformanceFailure::new(
        "no report arrived after sends to an address where nothing listens, expected \
         Report::Unreachable: emit it when a send or dial fails, or return false from the \
         factory's reports_unreachable()",
    ))
}

/// Checks that repeated sends to a closed port cause repeated [`Inbound::Refused`] events.
///
/// They must name that address and the intended node. A live peer and a silent address must cause
/// none. Skipped unless the transport [reports refusals](ConformanceFactory::reports_refusals).
pub async fn reports_every_refusal<F: ConformanceFactory>(
    factory: &F,
) -> Result<Outcome, ConformanceFailure> {
    /// Enough to expose a rate limit: at one refusal in ten seconds, as for reports, the third
    /// would arrive after the default timeout.
    const EXPECTED: usize = 3;

    if !factory.reports_refusals() {
        return Ok(Outcome::Skipped("this transport does not report refusals"));
    }

    let harness = Harness::new(factory);
    let mut from = harness.open("node-1").await?;
    let live = harness.open("node-2").await?;
    let (dead, _reservation) = harness.dead_addr("node-3").await?;
    let mut destinations = vec![live.destination(), Destination::node("node-3", [dead])];
    destinations.extend(factory.black_hole().map(|addr| Destination::node("node-4", [addr])));

    let mut refusals = 0;
    while Instant::now() < harness.deadline {
        for destination in &destinations {
            harness.send_off_thread(&from, destination, &pattern(50, 1)).await?;
        }

        while let Ok(inbound) = timeout(Duration::from_millis(50), from.receiver.recv()).await {
            let Inbound::Refused { node_id, addr } = inbound.ok_or_else(ended_early)? else {
                continue;
            };
            if (&*node_id, addr) != ("node-3", dead) {
                return Err(ConformanceFailure::new(format_args!(
                    "Inbound::Refused names {addr} ({node_id}), expected only {dead} (node-3): \
                     report the address whose port is closed, and the node id of the destination"
                )));
            }

            refusals += 1;
            if refusals == EXPECTED {
                return Ok(Outcome::Passed);
            }
        }
    }

    Err(ConformanceFailure::new(format_args!(
        "only {refusals} of {EXPECTED} expected refusals arrived after repeated sends to the \
         closed port {dead}: emit Inbound::Refused for every refusal, without a rate limit, or \
         return false from the factory's reports_refusals()"
    )))
}
