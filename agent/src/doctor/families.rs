//! Checks over which address families the node is reached, and whether it can dial its seeds.

use std::net::SocketAddr;

use chitchat::Stats;
use chitchat::transport::AddressFamily;

use super::{Findings, Level};
use crate::client::Client;
use crate::config::Config;
use crate::families::{reached_over, with_names};

/// One or two tests may have gone to peers that cannot be dialled.
const CONCLUSIVE_TESTS: u32 = 3;

pub(super) async fn examine(client: &Client, findings: &mut Findings) {
    if let Ok(stats) = client.get("/v1/stats").await {
        examine_stats(&stats, findings);
    }
}

fn examine_stats(stats: &Stats, findings: &mut Findings) {
    if let Some(text) = reached_over(stats) {
        findings.add(Level::Good, "families", text);
    }

    for warning in &stats.address_warnings {
        // The check of the configuration may have found the same.
        if findings.0.iter().all(|finding| finding.text != *warning) {
            findings.add(Level::Warning, "address", warning);
        }
    }

    for (family, status) in with_names(stats) {
        if let Some(ip) = status.host_ip
            && status.unanswered_tests >= CONCLUSIVE_TESTS
        {
            let text = format!(
                "this host has the address {ip}, but no peer replies over {family} (retested at \
                 least every 1,200 gossip intervals); check its {family} routes and firewall rules"
            );
            findings.add(Level::Warning, "families", text);
        }

        if let Some((seen, ip)) = status.masqueraded_as.zip(status.host_ip) {
            let text = format!(
                "this node advertises the translated address {seen}, which may be unreachable; if \
                 peers can dial {ip}, set `listen` to it, and otherwise set `advertise`"
            );
            findings.add(Level::Warning, "address", text);
        }
    }
}

pub(super) fn examine_seeds(config: &Config, seeds: &[SocketAddr], findings: &mut Findings) {
    let listen = config.node.listen_addrs();
    let has_socket = |family| listen.iter().any(|addr| AddressFamily::of(*addr) == family);
    let (missing, any) = match (has_socket(AddressFamily::V4), has_socket(AddressFamily::V6)) {
        (false, _) => (AddressFamily::V4, "0.0.0.0"),
        (_, false) => (AddressFamily::V6, "[::]"),
        _ => return,
    };
    if seeds.iter().all(|seed| AddressFamily::of(*seed) == missing) {
        let text = format!(
            "the seeds have only {missing} addresses, but this node has no {missing} socket; add \
             {any} to `listen`"
        );
        findings.add(Level::Fault, "seeds", text);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_rewritten_source_is_named_with_its_remedy() {
        let ipv4 = json!({ "host_ip": "10.0.4.2", "masqueraded_as": "10.0.3.1:7280" });
        let mut findings = Findings::default();
        examine_stats(&serde_json::from_value(json!({ "ipv4": ipv4 })).unwrap(), &mut findings);
        let text = &findings.0.last().unwrap().text;
        assert!(
            text.contains("10.0.3.1:7280") && text.contains("10.0.4.2, set `listen`"),
            "{text}"
        );
    }

    #[test]
    fn a_family_is_a_problem_only_if_its_tests_fail() {
        for (tests, levels) in [(0, &[Level::Good][..]), (3, &[Level::Good, Level::Warning])] {
            let stats = serde_json::from_value(json!({
                "ipv4": { "since_reply": { "secs": 0, "nanos": 0 } },
                "ipv6": { "host_ip": "2001:db8::7", "unanswered_tests": tests },
            }));
            let mut findings = Findings::default();
            examine_stats(&stats.unwrap(), &mut findings);
            assert_eq!(findings.0.iter().map(|it| it.level).collect::<Vec<_>>(), levels);
            assert_eq!(findings.0[0].text, "reached over IPv4");
        }
    }
}
