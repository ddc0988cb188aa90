//! Checks the names of seeds, and ports.

use std::io::{self, ErrorKind};
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::time::Duration;

use tokio::net::lookup_host;
use tokio::time::timeout;

use super::{Findings, Level};
use crate::config::{Config, Transport};

/// Timeout for resolving a seed.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) async fn examine_seeds(config: &Config, findings: &mut Findings) {
    let seeds = config.node.seeds();
    if seeds.is_empty() {
        let text = "there are none: this node waits until others contact it; set `seeds`, unless \
                    it is the first one";
        return findings.add(Level::Warning, "seeds", text);
    }
    // In parallel, because without a name server each lookup takes until the timeout.
    let lookups: Vec<_> = seeds.iter().map(|seed| tokio::spawn(lookup(seed.clone()))).collect();
    let mut unknown = 0;
    for (seed, lookup) in seeds.iter().zip(lookups) {
        if let Ok(Err(reason)) = lookup.await {
            unknown += 1;
            let text = format!("cannot resolve {seed}: {reason}; correct `seeds` or DNS");
            findings.add(Level::Fault, "seeds", text);
        }
    }
    if unknown == 0 {
        findings.add(Level::Good, "seeds", "all names resolve");
    }
}

async fn lookup(seed: String) -> Result<(), String> {
    // With its brackets, the resolver would not understand `[fe80::1%eth0]`.
    let host = seed.rsplit_once(':').map_or(&*seed, |(host, _)| host).trim_matches(['[', ']']);
    match timeout(LOOKUP_TIMEOUT, lookup_host((host, 0))).await {
        Ok(found) => found.map(drop).map_err(|error| error.to_string()),
        Err(_) => Err("the name server does not respond".to_owned()),
    }
}

/// If no agent is running, checks whether one could listen on the configured addresses.
pub(super) fn examine_ports(config: &Config, findings: &mut Findings) {
    for addr in config.node.listen_addrs() {
        let (protocol, bound) = match config.transport {
            Transport::Quic(..) | Transport::Udp(_) => ("udp", UdpSocket::bind(addr).map(|_| ())),
            Transport::Tcp(_) | Transport::TcpTls(..) => {
                ("tcp", TcpListener::bind(addr).map(|_| ()))
            }
        };
        if let Err(error) = bound {
            findings.add(Level::Fault, "port", not_bound(*addr, protocol, &error));
        }
    }
}

fn not_bound(addr: SocketAddr, protocol: &str, error: &io::Error) -> String {
    match error.kind() {
        ErrorKind::AddrInUse => {
            let option = if protocol == "udp" { "-ulpn" } else { "-tlpn" };
            format!(
                "another program listens on {addr}/{protocol}; find it with `ss {option}`, or \
                 change `listen`"
            )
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
