//! Finds combinations of `listen`, `advertise` and `seeds` that are valid, but probably mistakes.

use std::net::{IpAddr, SocketAddr};

use chitchat_transport::canonical;

use crate::system::host::HostIps;
use crate::types::config::ChitchatConfig;

/// The port that the agent adds to an address without one.
const DEFAULT_PORT: u16 = 7280;

/// Returns the warnings that a node with sockets of its own would log about its addresses.
///
/// This does not resolve names, so it only considers the seeds that are IP addresses.
#[must_use]
pub fn address_warnings(config: &ChitchatConfig, may_have_peers: bool) -> Vec<String> {
    let seeds: Vec<_> = config.seeds.iter().filter_map(|seed| seed.parse().ok()).collect();
    let settings = Settings {
        sockets: &config.listen,
        advertise: &config.protocol.advertise_addrs,
        seeds: &seeds,
        may_have_peers: may_have_peers || seeds.len() < config.seeds.len(),
    };

    let host = HostIps::default();
    settings.warnings(|ip| host.contains(ip))
}

/// A node's addresses.
pub(super) struct Settings<'a> {
    /// The addresses from which it dials. Empty for a tunnel, whose connector chooses them.
    pub(super) sockets: &'a [SocketAddr],
    pub(super) advertise: &'a [SocketAddr],
    pub(super) seeds: &'a [SocketAddr],
    /// It has found other nodes, or has further seeds whose addresses are unknown.
    pub(super) may_have_peers: bool,
}

impl Settings<'_> {
    pub(super) fn warnings(&self, host_has: impl Fn(IpAddr) -> bool) -> Vec<String> {
        let is_local = |addr: &SocketAddr| is_loopback(addr) || host_has(canonical(*addr).ip());
        let warnings = [
            self.only_loopback("listen", self.sockets, is_local),
            self.only_loopback("advertise", self.advertise, is_local),
            self.omitted_port(is_local),
            self.advertised_seed(is_local),
        ];
        warnings.into_iter().flatten().collect()
    }

    fn only_loopback(
        &self,
        setting: &str,
        addrs: &[SocketAddr],
        is_local: impl Fn(&SocketAddr) -> bool,
    ) -> Option<String> {
        let ip = addrs.first()?.ip();
        let is_mistake = addrs.iter().all(is_loopback) && !self.seeds.iter().all(is_local);
        is_mistake.then(|| {
            format!(
                "`{setting}` has only the loopback address {ip}, but a seed is on another host; \
                 set it to an address that other hosts can reach"
            )
        })
    }

    /// Another port than the default, or another host's address, suggests a port mapping instead.
    fn omitted_port(&self, is_local: impl Fn(&SocketAddr) -> bool) -> Option<String> {
        let has_default_port = |addr: &SocketAddr| addr.port() == DEFAULT_PORT;
        if self.sockets.is_empty() || self.sockets.iter().any(has_default_port) {
            return None;
        }

        let addr = self.advertise.iter().find(|addr| has_default_port(addr) && is_local(addr))?;
        Some(format!(
            "this node advertises {addr}, but does not listen on that port; unless the port is \
             forwarded, give `advertise` the port of `listen`"
        ))
    }

    fn advertised_seed(&self, is_local: impl Fn(&SocketAddr) -> bool) -> Option<String> {
        let is_advertised = |seed: &SocketAddr| {
            self.advertise.iter().any(|addr| canonical(*addr) == canonical(*seed))
        };
        if self.may_have_peers || !self.seeds.iter().all(is_advertised) {
            return None;
        }

        let seed = self.seeds.iter().find(|seed| !is_local(seed))?;
        Some(format!(
            "this node contacts no seed, because it advertises the seed's address {seed}, which \
             this host does not have; unless it is the first node and behind NAT, correct \
             `advertise`"
        ))
    }
}

fn is_loopback(addr: &SocketAddr) -> bool {
    canonical(*addr).ip().is_loopback()
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    /// Returns the warnings for the sockets, `advertise` and seeds of a node on host 10.0.0.2.
    fn warnings(lists: [&str; 3], may_have_peers: bool) -> Vec<String> {
        let [sockets, advertise, seeds] = &lists
            .map(|list| Vec::from_iter(list.split_whitespace().map(|addr| addr.parse().unwrap())));
        Settings { sockets, advertise, seeds, may_have_peers }
            .warnings(|ip| ip == IpAddr::from([10, 0, 0, 2]))
    }

    #[test]
    fn each_mistake_names_its_setting() {
        for (settings, expected) in [
            (["127.0.0.1:7280 [::1]:7280", "", "10.0.0.1:7280"], "`listen` has only the loopback"),
            (["", "[::ffff:127.0.0.1]:80", "10.0.0.1:80"], "`advertise` has only the loopback"),
            (["0.0.0.0:9000", "10.0.0.2:7280", ""], "give `advertise` the port"),
            (["0.0.0.0:7280", "10.0.0.1:7280", "10.0.0.1:7280"], "contacts no seed"),
        ] {
            let found = warnings(settings, false);
            assert_matches!(&found[..], [only] if only.contains(expected), "{found:?}");
        }
    }

    #[test]
    fn sound_settings_cause_no_warning() {
        for (case, settings) in [
            ("one host", ["127.0.0.1:7281", "127.0.0.1:7281", "127.0.1.1:7280 10.0.0.2:7280"]),
            ("a second socket", ["127.0.0.1:7280 10.0.0.2:7280", "", "10.0.0.1:7280"]),
            ("a published port", ["0.0.0.0:9000", "192.0.2.1:7280", "10.0.0.1:7280"]),
            ("a local proxy", ["0.0.0.0:7280", "10.0.0.2:443", "10.0.0.1:443"]),
            ("a tunnel", ["", "10.0.0.2:7280", "10.0.0.1:7280"]),
            ("a first node", ["0.0.0.0:7280", "10.0.0.2:7280", "10.0.0.2:7280"]),
            ("seeds behind NAT", ["0.0.0.0:80", "192.0.2.1:80", "192.0.2.1:80 192.0.2.2:80"]),
        ] {
            assert_eq!(warnings(settings, false), [""; 0], "{case}");
        }

        let first_behind_nat = ["0.0.0.0:7280", "192.0.2.1:7280", "192.0.2.1:7280"];
        assert_eq!(warnings(first_behind_nat, true), [""; 0]);
    }
}
