//! Checks the names of seeds, and ports.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::sync::Arc;
use std::time::{Duration, Instant};

use chitchat::__internal::{LookupTrouble, look_up};
use chitchat_admin::__internal::unresolved_seed;

use super::{Findings, Level, blocking};
use crate::config::{Config, Transport};
use crate::output::brief;

/// A lookup that takes longer gets a warning, as in the node's log.
const SLOW_LOOKUP: Duration = Duration::from_secs(5);

/// What the running node, if any, adds to the check of its seeds.
#[derive(Default)]
pub(super) struct NodeFacts {
    /// The problems of its own lookups. Empty outside an agent.
    pub(super) troubles: BTreeMap<Arc<str>, LookupTrouble>,
    pub(super) has_live_peer: bool,
}

/// Returns the addresses of the seeds, if there are any and all names resolve.
pub(super) async fn examine_seeds(
    config: &Config,
    node: &NodeFacts,
    findings: &mut Findings,
) -> Option<Vec<SocketAddr>> {
    let seeds = &config.seeds;
    if seeds.is_empty() {
        let text = "no seeds are configured, so this node waits to be contacted; set `seeds` \
                    unless it is the first node";
        findings.add(Level::Warning, "seeds", text);
        return None;
    }

    // Resolve all seeds concurrently, because each lookup is slow if the name server is down.
    let start = Instant::now();
    let timed_lookup = |seed: String| async move { (lookup(seed).await, start.elapsed()) };
    let lookups: Vec<_> =
        seeds.iter().map(|seed| tokio::spawn(timed_lookup(seed.clone()))).collect();

    // A node with peers needs no seed, and the name of a stopped container does not resolve.
    let unresolved = if node.has_live_peer { Level::Warning } else { Level::Fault };

    let mut all_addrs = Vec::new();
    let mut are_resolved = true;
    for (seed, lookup) in seeds.iter().zip(lookups) {
        let (answer, took) = lookup.await.ok()?;
        let trouble = node.troubles.get(&**seed);
        match answer {
            None => {
                are_resolved = false;
                // The node waits longer than this check, so it is only a fault if its own lookups
                // fail too.
                let is_failing = matches!(trouble, Some(LookupTrouble::Failing { .. }));
                let text = format!(
                    "resolving {seed:?} timed out after {}; check the name servers",
                    brief(took)
                );
                findings.add(if is_failing { unresolved } else { Level::Warning }, "seeds", text);
            }
            Some(Ok(_))
                if took < SLOW_LOOKUP && matches!(trouble, Some(LookupTrouble::Slow { .. })) =>
            {
                are_resolved = false;
                let text = format!(
                    "the node's last lookup of {seed:?} is stuck or was slow; wait for the next \
                     one"
                );
                findings.add(Level::Warning, "seeds", text);
            }
            Some(Ok(addrs)) => {
                all_addrs.extend(addrs);
                if took >= SLOW_LOOKUP {
                    let took = brief(took);
                    let text = format!("{seed:?} takes {took} to resolve; check the name servers");
                    findings.add(Level::Warning, "seeds", text);
                }
            }
            Some(Err(reason)) => {
                are_resolved = false;
                findings.add(unresolved, "seeds", unresolved_seed(seed, &reason));
            }
        }
    }

    if !are_resolved {
        return None;
    }
    findings.add(Level::Good, "seeds", "all names resolve");
    Some(all_addrs)
}

/// `None` if there is no answer in time.
async fn lookup(seed: String) -> Option<Result<BTreeSet<SocketAddr>, String>> {
    let answer = blocking::wait_for(async move { look_up(&seed).await }).await?;
    Some(answer.unwrap_or_else(|error| Err(error.to_string())))
}

/// If no agent is running, checks whether one could listen on the configured addresses.
pub(super) fn examine_ports(config: &Config, findings: &mut Findings) {
    for (addr, protocol, error) in bind_errors(config) {
        findings.add(Level::Fault, "port", not_bound(addr, protocol, &error));
    }
}

/// Whether a process, such as a running agent, listens on any of the configured addresses.
pub(crate) fn has_listener(config: &Config) -> bool {
    bind_errors(config).any(|(.., error)| error.kind() == ErrorKind::AddrInUse)
}

/// Tries to listen on each configured address, and returns its first error with the protocol.
fn bind_errors(config: &Config) -> impl Iterator<Item = (SocketAddr, &'static str, io::Error)> {
    config.node.listen_addrs().iter().filter_map(|&addr| {
        let udp = || Some((addr, "udp", UdpSocket::bind(addr).err()?));
        let tcp = || Some((addr, "tcp", TcpListener::bind(addr).err()?));
        match config.transport {
            Transport::Auto(..) => udp().or_else(tcp),
            Transport::Quic(..) | Transport::Udp(_) => udp(),
            Transport::Tcp(_) | Transport::TcpTls(..) => tcp(),
        }
    })
}

fn not_bound(addr: SocketAddr, protocol: &str, error: &io::Error) -> String {
    match error.kind() {
        ErrorKind::AddrInUse => {
            let option = if protocol == "udp" { "-ulpn" } else { "-tlpn" };
            format!("{addr}/{protocol} is already in use; find the program with `ss {option}`")
        }
        ErrorKind::AddrNotAvailable => {
            format!("{} is not an address of this host; change `listen`", addr.ip())
        }
        ErrorKind::PermissionDenied => {
            format!("port {} needs privileges; use one above 1023", addr.port())
        }
        _ => format!("cannot listen on {addr}/{protocol}: {error}; change `listen`"),
    }
}
