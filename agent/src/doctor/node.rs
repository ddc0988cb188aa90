//! Checks the running node and its peers. Whether it is in contact with them is left to its verdict.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use chitchat::__internal::stall_remedy;
use chitchat::Stats;
use chitchat_admin::__internal::format_duration;
use chitchat_admin::api::{Node, Nodes, ProblemKind, Status, StatusCause, Transfer};

use super::{Findings, Level, views};
use crate::client::Client;
use crate::output::brief;

/// Maximum number of nodes that are listed individually.
const MAX_LISTED: usize = 5;
/// Smaller differences between clocks do no harm.
const CLOCK_TOLERANCE: Duration = Duration::from_secs(30);

pub(super) async fn examine(
    client: &Client,
    problems: &[ProblemKind],
    nodes: Nodes,
    findings: &mut Findings,
) {
    let own_id = &*nodes.self_node_id;
    let own = nodes.nodes.iter().find(|node| node.node_id == own_id);
    if own.is_none_or(|node| node.status == Status::Alive) {
        findings.add(Level::Good, "agent", format!("node {own_id:?} is running"));
    }

    let peers = nodes.nodes.iter().filter(|node| node.node_id != own_id);
    let alive = peers.filter(|node| node.status == Status::Alive).count();
    if alive > 0 {
        findings.add(Level::Good, "peers", format!("{alive} alive"));
    }

    if let Ok(stats) = client.get("/v1/stats").await {
        examine_transfers(&stats, findings);
        if let Some(found) = &stats.transport.small_mtu {
            findings.add(Level::Fault, "network", found);
        }
        examine_signatures(&stats, findings);
        examine_lag(&stats, findings);
    }

    examine_fallback(&nodes, findings);
    examine_dead(&nodes, problems, findings);
    if let Some(own_ms) = own.and_then(|node| node.gossip_interval_ms) {
        examine_intervals(own_ms, &nodes, findings);
    }
    if !findings.has_fault("clock") {
        examine_clock(&nodes, findings);
    }
    views::examine(client, &nodes, findings).await;
}

/// Names the peers that the `auto` transport reaches over TCP, and their UDP ports.
fn examine_fallback(nodes: &Nodes, findings: &mut Findings) {
    let on_tcp = nodes.nodes.iter().filter(|node| node.transport.as_deref() == Some("tcp-tls"));
    let names: Vec<_> = on_tcp.clone().map(|node| format!("{:?}", node.node_id)).collect();
    if names.is_empty() {
        return;
    }
    let ports: BTreeSet<u16> = on_tcp.flat_map(|node| &node.addrs).map(SocketAddr::port).collect();
    let ports: Vec<String> = ports.iter().map(u16::to_string).collect();
    let text = format!(
        "using TCP because QUIC does not reach {}; for peers that do not run tcp-tls, check that \
         firewalls allow UDP port {} in both directions",
        listed(&names),
        listed(&ports)
    );
    findings.add(Level::Warning, "transport", text);
}

/// The first few items, and the number of the others.
fn listed(items: &[String]) -> String {
    let (first, rest) = items.split_at(items.len().min(MAX_LISTED));
    let first = first.join(", ");
    if rest.is_empty() { first } else { format!("{first} and {} more", rest.len()) }
}

fn examine_lag(stats: &Stats, findings: &mut Findings) {
    if stats.is_overloaded {
        let text = format!(
            "this node is short of CPU time: its timers are {} ms late, which delays failure \
             detection; raise its CPU limit",
            stats.lag.as_millis()
        );
        findings.add(Level::Warning, "cpu", text);
    }
}

fn examine_signatures(stats: &Stats, findings: &mut Findings) {
    if stats.protocol.messages_without_notary > 0 {
        let text = "signed state is off, so members can forge each other's keys; a wrapper of \
                    this node's transport must forward notary()";
        findings.add(Level::Fault, "signatures", text);
    }
    if stats.protocol.messages_without_peer > 0 {
        let text = "messages without a verified peer were dropped; this node's transport has a \
                    notary, so it must authenticate each sender and call with_peer()";
        findings.add(Level::Fault, "signatures", text);
    }
    if stats.protocol.unsigned_states > 0 {
        let text = "a peer (named in this node's log) was rejected because it did not sign its \
                    state; its transport must forward notary()";
        findings.add(Level::Warning, "signatures", text);
    }
}

fn examine_transfers(stats: &Stats, findings: &mut Findings) {
    let stalled = stats.transfers.iter().filter(|transfer| transfer.is_stalled);
    for transfer in stalled.clone().take(MAX_LISTED).cloned().map(Transfer::from) {
        let text = format!(
            "the state transfer for node {:?} has stalled ({transfer}); {}",
            transfer.owner,
            stall_remedy(stats.is_overloaded)
        );
        findings.add(Level::Warning, "transfers", text);
    }
    if let more @ 1.. = stalled.skip(MAX_LISTED).count() {
        findings.add(Level::Warning, "transfers", format!("and {more} more; see /v1/transfers"));
    }
}

/// Names the live members whose gossip interval differs from this node's.
fn examine_intervals(own_ms: u64, nodes: &Nodes, findings: &mut Findings) {
    let mut by_interval: BTreeMap<u64, Vec<String>> = BTreeMap::new();
    for node in nodes.nodes.iter().filter(|node| node.status == Status::Alive) {
        if let Some(other_ms) = node.gossip_interval_ms.filter(|other_ms| *other_ms != own_ms) {
            by_interval.entry(other_ms).or_default().push(format!("{:?}", node.node_id));
        }
    }
    for (other_ms, names) in by_interval.into_iter().take(MAX_LISTED) {
        let [own, other] = [own_ms, other_ms].map(|ms| format_duration(Duration::from_millis(ms)));
        let text = format!(
            "`gossip_interval` is {own} here, but {other} on {}; use the same value on all nodes",
            listed(&names)
        );
        findings.add(Level::Warning, "intervals", text);
    }
}

fn examine_dead(nodes: &Nodes, problems: &[ProblemKind], findings: &mut Findings) {
    use ProblemKind::{Clock, Isolated, Rejected};

    let has_failed = |node: &&Node| {
        matches!(node.status, Status::Dead | Status::ScheduledForDeletion)
            && node.cause != Some(StatusCause::Left)
    };
    let dead: Vec<&Node> = nodes.nodes.iter().filter(has_failed).collect();
    // If a node has lost all of several peers, they are probably well, and must not be forgotten.
    if dead.len() > 1 && problems.iter().any(|kind| matches!(kind, Isolated | Rejected | Clock)) {
        return;
    }

    for node in dead.iter().take(MAX_LISTED) {
        let id = &node.node_id;
        let dead_for = match node.health {
            // Its `since` is the time of that status, and not of its death.
            Some(health) if node.status != Status::Dead => Duration::from_millis(health.silence_ms),
            _ => node.since.elapsed().unwrap_or_default(),
        };
        let reason = node.reason.as_deref().unwrap_or("no heartbeat");
        let remedy = match node.cause {
            Some(StatusCause::Rejected) => {
                "compare the secrets or certificates of both nodes".into()
            }
            _ => format!("restart it, or remove it with `chitchat forget {id}`"),
        };

        let text =
            format!("node {id:?} has been dead for {} ({reason}); {remedy}", brief(dead_for));
        findings.add(Level::Warning, "members", text);
    }
    if dead.len() > MAX_LISTED {
        let text = format!("and {} more are dead; see `chitchat members`", dead.len() - MAX_LISTED);
        findings.add(Level::Warning, "members", text);
    }
}

/// When a node started, according to its own clock. By default, the generation is that time.
fn started_at(generation_id: u64) -> Option<SystemTime> {
    let per_second = match generation_id {
        1_000_000_000..10_000_000_000 => 1,
        1_000_000_000_000..10_000_000_000_000 => 1_000,
        1_000_000_000_000_000..10_000_000_000_000_000 => 1_000_000,
        1_000_000_000_000_000_000..10_000_000_000_000_000_000 => 1_000_000_000,
        _ => return None,
    };
    Some(UNIX_EPOCH + Duration::from_secs(generation_id / per_second))
}

/// A node that started in the future reveals that the clocks differ.
fn examine_clock(nodes: &Nodes, findings: &mut Findings) {
    let starts =
        nodes.nodes.iter().filter_map(|node| Some((started_at(node.generation_id)?, node)));
    let Some((last, node)) = starts.max_by_key(|(at, _)| *at) else { return };
    let ahead = last.duration_since(SystemTime::now()).unwrap_or_default();
    if ahead < CLOCK_TOLERANCE {
        return findings.add(Level::Good, "clock", "no other node is ahead");
    }
    let text = format!(
        "this host's clock is {} behind that of node {:?}; synchronize both with NTP",
        brief(ahead),
        node.node_id
    );
    findings.add(Level::Fault, "clock", text);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lag_is_a_problem_only_if_the_node_is_overloaded() {
        let mut findings = Findings::default();
        let mut stats = Stats::default();
        stats.lag = Duration::from_millis(90);
        examine_lag(&stats, &mut findings);
        assert!(findings.0.is_empty());
        stats.is_overloaded = true;
        examine_lag(&stats, &mut findings);
        assert!(findings.0[0].text.contains("short of CPU time: its timers are 90 ms late"));
    }
}
