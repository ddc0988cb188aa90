//! Checks the state of the running node and its peers.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use chitchat::Stats;
use chitchat_admin::api::{Node, Nodes, Seeds, Status, Transfer};

use super::{Findings, Level, views};
use crate::client::Client;
use crate::config::Config;
use crate::output::brief;

/// Maximum number of nodes that are listed individually.
const MAX_LISTED: usize = 5;
/// Smaller differences between clocks do no harm.
const CLOCK_TOLERANCE: Duration = Duration::from_secs(30);

pub(super) async fn examine(
    client: &Client,
    config: Option<&Config>,
    nodes: Nodes,
    findings: &mut Findings,
) {
    let own_id = &*nodes.self_node_id;
    let own = nodes.nodes.iter().find(|node| node.node_id == own_id);
    match own.map(|node| node.status) {
        Some(Status::Duplicate) if findings.has_fault("identity") => {}
        Some(Status::Left) if findings.has_fault("agent") => {}
        Some(Status::Duplicate) => {
            let text = format!(
                "duplicate node id: another process runs as {own_id}, so this one has stopped \
                 gossiping; give every node a unique id"
            );
            findings.add(Level::Fault, "identity", text);
        }
        Some(Status::Left) => {
            findings.add(Level::Fault, "agent", "the node has left its cluster; restart the agent");
        }
        _ => findings.add(Level::Good, "agent", format!("{own_id} is running")),
    }
    if let Ok(stats) = client.get("/v1/stats").await {
        let seeds = match client.get::<Seeds>("/v1/seeds").await {
            // It has joined without meeting anyone, so its seeds are names for itself.
            Ok(seeds) if seeds.joined && nodes.nodes.len() == 1 => Vec::new(),
            Ok(seeds) => seeds.seeds,
            // Older nodes do not have this route.
            Err(_) => config.map(|config| config.node.seeds().to_vec()).unwrap_or_default(),
        };
        examine_contact(&seeds, &nodes, &stats, findings);
        examine_transfers(&stats, findings);
        if let Some(found) = &stats.transport.small_mtu {
            findings.add(Level::Fault, "network", found);
        }
        examine_signatures(&stats, findings);
    }
    examine_dead(&nodes, findings);
    if let Some(own_ms) = own.and_then(|node| node.gossip_interval_ms) {
        examine_intervals(own_ms, &nodes, findings);
    }
    if !findings.has_fault("clock") {
        examine_clock(&nodes, findings);
    }
    views::examine(client, &nodes, findings).await;
}

/// Whether the node has found its cluster and, if not, why.
fn examine_contact(seeds: &[String], nodes: &Nodes, stats: &Stats, findings: &mut Findings) {
    let (own, others): (Vec<&Node>, Vec<&Node>) =
        nodes.nodes.iter().partition(|node| node.node_id == nodes.self_node_id);
    let alive = others.iter().filter(|node| node.status == Status::Alive).count();
    let is_explained = findings.has_fault("peers") || findings.has_fault("clock");
    let rejected = &stats.transport.identities_rejected;
    // Another node at a member's address is no fault of a certificate.
    let reasons = rejected.keys().map(|reason| &**reason).filter(|reason| *reason != "wrong_node");
    let reasons: Vec<&str> = reasons.collect();
    if !reasons.is_empty() {
        let text = format!(
            "this node rejected the certificates of others ({}); see its log",
            reasons.join(", ")
        );
        findings.add(if alive == 0 { Level::Fault } else { Level::Warning }, "peers", text);
    }
    if stats.reports.rejected_by_peer > 0 {
        let text = "others reject this node; see its log, and check its certificate with \
                    `chitchat cert show`";
        findings.add(if alive == 0 { Level::Fault } else { Level::Warning }, "peers", text);
    }
    let is_own = |seed: &String| {
        own.iter().flat_map(|node| &node.addrs).any(|addr| addr.to_string() == *seed)
    };
    let seeds: Vec<&str> = seeds.iter().filter(|it| !is_own(it)).map(|it| &**it).collect();
    if alive > 0 {
        findings.add(Level::Good, "peers", format!("{alive} alive"));
    } else if stats.transfers.iter().any(|transfer| !transfer.is_stalled) {
        if findings.0.iter().all(|finding| finding.subject != "peers") {
            findings.add(Level::Warning, "peers", "joining: the state of the cluster is arriving");
        }
    } else if !seeds.is_empty() && !is_explained {
        let text = format!(
            "no peer or seed responds ({}); check that a seed is running, and that no firewall \
             blocks its port",
            seeds.join(", ")
        );
        findings.add(Level::Fault, "peers", text);
    }
}

fn examine_signatures(stats: &Stats, findings: &mut Findings) {
    if stats.protocol.messages_without_notary > 0 {
        let text = "signed state is off, so members can forge each other's keys; a wrapper of \
                    this node's transport must forward notary()";
        findings.add(Level::Fault, "signatures", text);
    }
    if stats.protocol.unsigned_states > 0 {
        let text = "a peer did not sign its state, and was not admitted; this node's log names \
                    it, and its transport must forward notary()";
        findings.add(Level::Warning, "signatures", text);
    }
}

fn examine_transfers(stats: &Stats, findings: &mut Findings) {
    let stalled = stats.transfers.iter().filter(|transfer| transfer.is_stalled);
    for transfer in stalled.clone().take(MAX_LISTED).cloned().map(Transfer::from) {
        let text = format!(
            "the state of {} has stopped arriving ({transfer}); check the links to other nodes for \
             loss, and their MTU",
            transfer.owner
        );
        findings.add(Level::Warning, "transfers", text);
    }
    if let more @ 1.. = stalled.skip(MAX_LISTED).count() {
        findings.add(Level::Warning, "transfers", format!("and {more} more; see /v1/transfers"));
    }
}

/// Names the live members whose gossip interval differs from this node's.
fn examine_intervals(own_ms: u64, nodes: &Nodes, findings: &mut Findings) {
    let mut by_interval: BTreeMap<u64, Vec<&str>> = BTreeMap::new();
    for node in nodes.nodes.iter().filter(|node| node.status == Status::Alive) {
        if let Some(other_ms) = node.gossip_interval_ms.filter(|other_ms| *other_ms != own_ms) {
            by_interval.entry(other_ms).or_default().push(&node.node_id);
        }
    }
    for (other_ms, names) in by_interval.into_iter().take(MAX_LISTED) {
        let [own, other] =
            [own_ms, other_ms].map(|ms| humantime::format_duration(Duration::from_millis(ms)));
        let (listed, rest) = names.split_at(names.len().min(MAX_LISTED));
        let more =
            if rest.is_empty() { String::new() } else { format!(" and {} more", rest.len()) };
        let text = format!(
            "`gossip_interval` is {own} here, but {other} on {}{more}; set the same on all nodes",
            listed.join(", ")
        );
        findings.add(Level::Warning, "intervals", text);
    }
}

fn examine_dead(nodes: &Nodes, findings: &mut Findings) {
    let dead: Vec<&Node> = nodes.nodes.iter().filter(|it| it.status == Status::Dead).collect();
    for node in dead.iter().take(MAX_LISTED) {
        let id = &node.node_id;
        let since = brief(node.since.elapsed().unwrap_or_default());
        let reason = node.reason.as_deref().unwrap_or("no heartbeat");
        let text = format!(
            "{id} has been dead for {since} ({reason}); restart it, or remove it with `chitchat \
             forget {id}`"
        );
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
        "it is {} behind the clock of {}; synchronize both with NTP",
        brief(ahead),
        node.node_id
    );
    findings.add(Level::Fault, "clock", text);
}
