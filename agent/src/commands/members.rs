//! `chitchat members`: lists nodes, most urgent first.

use std::collections::BTreeMap;
use std::io::IsTerminal as _;
use std::time::{Duration, SystemTime};

use chitchat::Stats;
use chitchat_admin::__internal::MAX_VALUE_LEN;
use chitchat_admin::api::{
    Certificate, Health, Node, NodeCondition, Nodes, Status, StatusCause, Trust,
};
use clap::Args;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use super::node_in_path;
use crate::client::{Client, Target, View, encoded};
use crate::exit::Failure;
use crate::families::reached_over;
use crate::output::{self, Style, Table};

/// Clears the terminal, and moves the cursor to the top.
const CLEAR: &str = "\x1b[2J\x1b[H";
const SECOND: Duration = Duration::from_secs(1);
/// Minimum time between two updates.
const PAUSE: Duration = Duration::from_millis(200);
/// The width of the table's column of keys, in characters of up to four bytes.
const KEYS_WIDTH: usize = 60;

/// A thousand years. Certificates from a shared secret end in the year 9999.
const ENDLESS: Duration = Duration::from_hours(8760000);

const STATUSES: [&str; 5] = ["alive", "dead", "left", "scheduled_for_deletion", "duplicate"];

/// List the nodes of the cluster, or show one of them with all its keys.
///
/// The table comes with a warning for each problem of the agent. Until that has caught up with its
/// cluster, the table shows the nodes that it has seen so far. A list in JSON, or a node that is
/// missing, waits briefly instead, and then fails.
#[derive(Args)]
pub(crate) struct MembersArgs {
    /// Show only this node.
    node: Option<String>,
    /// Show only nodes that have this key-value pair, or with KEY!=VALUE, those that do not. If
    /// repeated, nodes must match every filter.
    #[arg(long = "where", value_name = "KEY=VALUE", value_parser = key_value)]
    #[arg(conflicts_with = "node")]
    key_values: Vec<String>,
    /// Show only nodes with this status. If repeated, nodes may have any of them.
    #[arg(long, value_name = "STATUS", value_parser = STATUSES, value_delimiter = ',')]
    #[arg(conflicts_with = "node")]
    status: Vec<String>,
    /// Refresh the list on every change until you press Ctrl-C.
    #[arg(long, conflicts_with_all = ["node", "json"])]
    watch: bool,
    /// Do not wait for the agent to catch up. The result may be missing live members.
    #[arg(long)]
    no_wait: bool,
    /// Print JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    target: Target,
}

pub(super) fn key_value(text: &str) -> Result<String, &'static str> {
    if text.contains('=') { Ok(text.to_owned()) } else { Err("write KEY=VALUE or KEY!=VALUE") }
}

pub(crate) async fn members(args: &MembersArgs) -> Result<(), Failure> {
    let client = Client::new(&args.target);
    let view = View::of_flag(args.no_wait);
    if let Some(node) = &args.node {
        let path = format!("/v1/nodes/{}", node_in_path(node)?);
        let node: Node = client.get_members(&path, view).await?;
        return if args.json { output::json(&node) } else { show(&client, &node).await };
    }
    let filter = |name: &'static str, values: &[String]| {
        values.iter().map(|value| format!("{name}={}", encoded(value))).collect::<Vec<_>>()
    };
    let parameters = [filter("where", &args.key_values), filter("status", &args.status)].concat();
    let path = format!("/v1/nodes?{}", parameters.join("&"));
    if args.json {
        return output::json(&client.get_members::<Nodes>(&path, view).await?);
    }
    // In a container, this process shares the agent's limit on memory.
    let client = client.with_header(MAX_VALUE_LEN, 4 * KEYS_WIDTH as u64);
    if args.watch {
        return follow(&client, &path).await;
    }
    let nodes: Nodes = client.get_members(&path, View::Partial).await?;
    notes(&client).await.iter().for_each(output::notice);
    output::lines(&list(nodes, families(&client).await))
}

/// The problems of the node whose view the list shows, and whether that may lack nodes.
async fn notes(client: &Client) -> Vec<String> {
    let Ok(condition) = client.get::<NodeCondition>("/v1/condition").await else {
        return Vec::new();
    };
    let mut notes = Vec::from_iter(condition.problems.iter().map(|it| format!("warning: {it}")));

    // The nodes of a new cluster need a few intervals to rule out other members.
    if !condition.caught_up && !notes.is_empty() {
        let note = "note: this node has not caught up with its cluster, so others may be missing";
        notes.push(note.to_owned());
    }
    notes
}

/// Over which families the node is reached, if it listens on both.
async fn families(client: &Client) -> Option<String> {
    let stats: Stats = client.get("/v1/stats").await.ok()?;
    let is_dual_stack = stats.ipv4.is_some() && stats.ipv6.is_some();
    if is_dual_stack { reached_over(&stats) } else { None }
}

/// Says what expires first in a node's certificate chain, as far as the agent can tell, and when.
async fn expiry(client: &Client, certificate: &Certificate) -> Result<String, Failure> {
    let when = match certificate.not_after.duration_since(SystemTime::now()) {
        Ok(left) if left > ENDLESS => return Ok("never expires".to_owned()),
        Ok(left) => format!("expires in {}", output::brief(left)),
        Err(_) => "has expired; replace it".to_owned(),
    };

    let issuer = certificate.issuer.as_deref().unwrap_or_default();
    let trust: Trust = client.get("/v1/trust?wait=false").await?;
    let mut cas = trust.expiring_cas.iter();
    if let Some(ca) = cas.find(|ca| ca.issuer == issuer && ca.not_after == certificate.not_after) {
        return Ok(format!("its CA {} {when}", ca.name));
    }

    let stats: Stats = client.get("/v1/stats").await?;
    let is_issuer_listed = stats.transport.trust_anchors.contains_key(issuer);
    Ok(if is_issuer_listed { when } else { format!("it or its CA {when}") })
}

/// Prints the list on every change, and every second to update the times.
async fn follow(client: &Client, path: &str) -> Result<(), Failure> {
    if !std::io::stdout().is_terminal() {
        return Err(Failure::usage("--watch needs a terminal; use `chitchat watch` in scripts"));
    }

    let mut changes = client.stream("/v1/watch").await?;
    let changed = Notify::new();
    // The node drops a client that falls behind, so this reads on between two updates.
    let read = async {
        loop {
            changes.next().await?;
            changed.notify_one();
        }
    };
    let print = async {
        loop {
            let nodes: Nodes = client.get_members(path, View::Partial).await?;
            let mut lines = list(nodes, families(client).await);
            lines.extend(notes(client).await.iter().map(|note| output::printable(note)));
            output::line(&format!("{CLEAR}{}", lines.join("\n")))?;

            sleep(PAUSE).await;
            // Update on a timeout too: the times have changed.
            let _ = timeout(SECOND, changed.notified()).await;
        }
    };

    tokio::select! {
        ended = read => ended,
        ended = print => ended,
    }
}

/// Sort key: the most urgent nodes first.
fn urgency(node: &Node) -> u8 {
    match node.status {
        _ if node.cause.is_some_and(|cause| cause != StatusCause::Left) => 0,
        Status::Alive if node.health.is_some_and(|health| is_silent(&health)) => 1,
        Status::Alive => 2,
        _ => 3,
    }
}

/// Whether the silence has reached 70 % of the tolerated one, as on the live page. Healthy nodes stay
/// below that.
fn is_silent(health: &Health) -> bool {
    health.silence_ms * 10 > health.tolerated_silence_ms * 7
}

/// The name that `--status` accepts.
fn status(node: &Node) -> (Style, &'static str) {
    match node.status {
        Status::Alive if urgency(node) == 1 => (Style::Warning, "alive (silent)"),
        Status::Alive => (Style::Good, "alive"),
        Status::Dead if node.cause == Some(StatusCause::Rejected) => {
            (Style::Bad, "dead (rejected)")
        }
        Status::Dead => (Style::Bad, "dead"),
        Status::Left => (Style::Dim, "left"),
        Status::Duplicate => (Style::Bad, "duplicate"),
        Status::ScheduledForDeletion => (Style::Dim, "scheduled_for_deletion"),
        _ => (Style::Plain, "unknown"),
    }
}

fn seconds(milliseconds: u64) -> String {
    output::brief(Duration::from_millis(milliseconds))
}

fn since(node: &Node) -> String {
    output::brief(node.since.elapsed().unwrap_or_default())
}

fn addrs(node: &Node) -> String {
    node.addrs.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ")
}

fn list(mut response: Nodes, families: Option<String>) -> Vec<String> {
    response.nodes.sort_by_key(urgency);

    let counts = status_counts(&response.nodes);
    let title = format!(
        r#"Cluster "{}", seen from node "{}": "#,
        response.cluster_id, response.self_node_id
    );
    let counts = if counts.is_empty() { "no matching nodes".to_owned() } else { counts.join(", ") };
    let families = families.map(|text| format!("; {text}")).unwrap_or_default();
    let title = format!("{}{counts}{families}", output::printable(&title));
    if response.nodes.is_empty() {
        return vec![title];
    }

    let mut table = Table::new(&["NODE", "STATUS", "SINCE", "SILENT", "PHI", "ADDRESS", "KEYS"]);
    for node in &response.nodes {
        let (style, status) = status(node);
        let silence = node.health.map(|health| seconds(health.silence_ms)).unwrap_or_default();
        let phi = node.health.map(|health| format!("{:.1}", health.phi)).unwrap_or_default();
        let route = match node.transport.as_deref() {
            Some("tcp-tls") => (Style::Warning, format!("{} (TCP)", addrs(node))),
            _ => (Style::Plain, addrs(node)),
        };
        table.row([
            (Style::Bold, node.node_id.clone()),
            (style, status.to_owned()),
            (Style::Plain, since(node)),
            (Style::Plain, silence),
            (Style::Plain, phi),
            route,
            (Style::Plain, keys(node)),
        ]);
    }

    let mut lines = table.lines();
    lines.insert(0, title);
    lines
}

/// Such as `2 dead` and `5 alive`, ordered by the most urgent node of each status.
fn status_counts(nodes: &[Node]) -> Vec<String> {
    let mut urgencies: BTreeMap<&str, Vec<u8>> = BTreeMap::new();
    for node in nodes {
        urgencies.entry(status(node).1).or_default().push(urgency(node));
    }

    let mut statuses = Vec::from_iter(urgencies);
    statuses.sort_by_key(|(_, urgencies)| urgencies.iter().min().copied());
    statuses.iter().map(|(status, urgencies)| format!("{} {status}", urgencies.len())).collect()
}

/// As many keys as fit into a line.
fn keys(node: &Node) -> String {
    let mut text = String::new();
    let mut shown = 0;
    for (key, value) in &node.keys {
        let pair = format!("{key}={value} ");
        if text.chars().count() + pair.chars().count() <= KEYS_WIDTH {
            text.push_str(&pair);
            shown += 1;
        }
    }
    match node.key_count - shown {
        0 => text,
        more if shown == 0 => format!("{more} keys"),
        more => format!("{text}and {more} more"),
    }
}

async fn show(client: &Client, node: &Node) -> Result<(), Failure> {
    let mut table = Table::default();
    let mut row =
        |name: &str, style, text| table.row([(Style::Dim, name.to_owned()), (style, text)]);

    row("node", Style::Bold, node.node_id.clone());
    let (style, status) = status(node);
    let reason = node.reason.as_ref().map(|reason| format!(": {reason}")).unwrap_or_default();
    row("status", style, format!("{status} for {}{reason}", since(node)));
    row("generation", Style::Plain, node.generation_id.to_string());
    row("addresses", Style::Plain, addrs(node));
    if let Some(transport) = &node.transport {
        row("transport", Style::Plain, transport.clone());
    }

    if let Some(health) = node.health {
        let silence = seconds(health.silence_ms);
        let tolerated = seconds(health.tolerated_silence_ms);
        let text = format!("{silence} of {tolerated} tolerated");
        row("silent for", Style::Plain, text);
        row("phi", Style::Plain, format!("{:.1}", health.phi));
        if let Some(milliseconds) = health.round_trip_ms {
            row("round trip", Style::Plain, format!("{milliseconds} ms"));
        }
        if let Some(milliseconds) = health.replica_lag_ms {
            row("lag", Style::Plain, format!("its keys are {} behind", seconds(milliseconds)));
        }

        let sent = output::bytes(health.bytes_sent);
        let received = output::bytes(health.bytes_received);
        row("traffic", Style::Plain, format!("{sent} sent to it, {received} received"));
    }

    if let Some(transfer) = &node.transfer {
        let style = if transfer.stalled { Style::Warning } else { Style::Plain };
        row("transfer", style, transfer.to_string());
    }

    if let Some(certificate) = &node.certificate {
        row("certificate", Style::Plain, expiry(client, certificate).await?);
        for (fingerprint, subject) in &certificate.trusted_cas {
            let is_issuer = certificate.issuer.as_ref() == Some(fingerprint);
            let issuer = if is_issuer { ", issuer of its certificate" } else { "" };
            row("trusts", Style::Plain, format!("{subject} ({fingerprint}){issuer}"));
        }
    }

    table.print()?;
    show_keys(node)
}

/// Prints a node's visible keys, and the number of hidden ones.
fn show_keys(node: &Node) -> Result<(), Failure> {
    let mut table = Table::new(&["KEY", "VALUE"]);
    for (key, value) in &node.keys {
        table.row([(Style::Bold, key.clone()), (Style::Plain, value.clone())]);
    }
    if !node.keys.is_empty() {
        output::line("")?;
        table.print()?;
    }

    match node.key_count - node.keys.len() {
        0 => Ok(()),
        hidden => output::line(&format!(
            "{hidden} keys are hidden over HTTP; run this on the node's host, without --url"
        )),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_summary_counts_each_status_once_whatever_its_causes() {
        let node = |(status, cause): (&str, Option<&str>)| {
            json!({
                "node_id": "a", "generation_id": 1, "status": status, "cause": cause, "addrs": [],
                "since": "2026-01-01T00:00:00Z", "max_version": 0, "key_count": 0, "keys": {},
            })
        };
        let nodes = [
            ("scheduled_for_deletion", Some("left")),
            ("alive", None),
            ("dead", None),
            ("scheduled_for_deletion", Some("silent")),
            ("dead", Some("port_closed")),
        ];
        let response = json!({
            "cluster_id": "c", "self_node_id": "a", "caught_up": true,
            "nodes": nodes.map(node),
        });

        let lines = list(serde_json::from_value(response).expect("a response"), None);

        assert!(lines[0].ends_with(": 2 dead, 2 scheduled_for_deletion, 1 alive"), "{}", lines[0]);
    }
}
