//! Checks whether other nodes see the same live members.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use chitchat_admin::api::{
    METRICS_IP, METRICS_PORT, Node, NodeCondition, Nodes, ProblemKind, Status,
};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::{Findings, Level, members};
use crate::client::{Client, Target};

/// Maximum number of other nodes to compare with.
const MAX_PEERS: usize = 32;
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);
/// Time for changes to reach all nodes. Only differences that remain are reported.
const SETTLING_TIME: Duration = Duration::from_secs(2);

/// Whether each member is alive, as seen by one node.
type View = BTreeMap<String, bool>;

fn view(nodes: &Nodes) -> View {
    let entry = |node: &Node| (node.node_id.clone(), node.status == Status::Alive);
    nodes.nodes.iter().map(entry).collect()
}

pub(super) async fn examine(client: &Client, nodes: &Nodes, findings: &mut Findings) {
    let peers = others(nodes);
    if peers.is_empty() {
        let text =
            "no other node serves HTTP beyond its host; set `http` in [admin] to compare views";
        return findings.add(Level::Skipped, "views", text);
    }
    let (mut differences, ()) = tokio::join!(
        compare(view(nodes), &peers),
        examine_limits(&nodes.self_node_id, &peers, findings)
    );
    if !matches!(&differences, Some(found) if found.is_empty()) {
        sleep(SETTLING_TIME).await;
        if let Ok(nodes) = members(client).await {
            differences = compare(view(&nodes), &peers).await;
        }
    }
    match differences {
        None => {
            let count = peers.len();
            let text =
                format!("none of {count} other nodes responds over HTTP; check their firewalls");
            findings.add(Level::Skipped, "views", text);
        }
        Some(differences) if differences.is_empty() => {
            findings.add(Level::Good, "views", "other nodes see the same live members");
        }
        Some(differences) => {
            for text in differences {
                findings.add(Level::Fault, "views", text);
            }
        }
    }
}

/// A node that rejects this node's state for its size does not say so in gossip.
async fn examine_limits(own_id: &str, peers: &[(String, SocketAddr)], findings: &mut Findings) {
    let read_problems = async |client: Client| {
        client.get("/v1/condition").await.ok().map(|condition: NodeCondition| condition.problems)
    };
    for (node_id, problems) in fetch(peers, read_problems).await {
        let about_this = problems
            .into_iter()
            .find(|it| it.kind == ProblemKind::Limits && it.node_id.as_deref() == Some(own_id));
        if let Some(problem) = about_this {
            let text = format!(
                "node {node_id:?} rejects this node's keys ({}); use the same limits on all nodes",
                problem.details.unwrap_or_default()
            );
            findings.add(Level::Fault, "limits", text);
        }
    }
}

/// What `read` returns for each peer that responds in time.
async fn fetch<T: Send + 'static, F: Future<Output = Option<T>> + Send + 'static>(
    peers: &[(String, SocketAddr)],
    read: impl Fn(Client) -> F,
) -> Vec<(String, T)> {
    let mut requests = JoinSet::new();
    for (node_id, addr) in peers.iter().cloned() {
        let response = timeout(RESPONSE_TIMEOUT, read(Client::new(&Target::http(addr))));
        requests.spawn(async move { Some((node_id, response.await.ok()??)) });
    }
    requests.join_all().await.into_iter().flatten().collect()
}

/// Other live nodes that publish an HTTP port, with its address.
fn others(nodes: &Nodes) -> Vec<(String, SocketAddr)> {
    let alive = nodes.nodes.iter().filter(|node| node.status == Status::Alive);
    let others = alive.filter(|node| node.node_id != nodes.self_node_id);
    let served = others.filter_map(|node| {
        let port = node.keys.get(METRICS_PORT)?.parse().ok()?;
        let announced = node.keys.get(METRICS_IP).and_then(|ip| ip.parse().ok());
        let ip = announced.or(node.addrs.first().map(SocketAddr::ip))?;
        Some((node.node_id.clone(), SocketAddr::new(ip, port)))
    });
    served.take(MAX_PEERS).collect()
}

/// Describes how the views of others differ from `own`. `None` if no other node responds.
async fn compare(own: View, peers: &[(String, SocketAddr)]) -> Option<Vec<String>> {
    let read_view = async |client: Client| Some(view(&members(&client).await.ok()?));
    let views = fetch(peers, read_view).await;
    if views.is_empty() {
        return None;
    }
    let mut differences = Vec::new();
    for (node_id, theirs) in views {
        let differing = own.iter().filter(|(member, alive)| theirs.get(*member) != Some(*alive));
        // If the other node does not know a dead member, that is no difference.
        let differing = differing.filter(|(member, alive)| **alive || theirs.contains_key(*member));
        let names: Vec<_> = differing.map(|(member, _)| format!("{member:?}")).collect();
        if !names.is_empty() {
            differences.push(format!(
                "node {node_id:?} and this node disagree on the status of {}; check that these \
                 nodes can reach each other's gossip ports",
                names.join(", ")
            ));
        }
    }
    Some(differences)
}
