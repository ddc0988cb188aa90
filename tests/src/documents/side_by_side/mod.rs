//! Runs the recipe of docs/certificates.md that takes an application from plain to secure gossip.

use chitchat::ChitchatConfig;
use chitchat::quic::QuicTransport;
use chitchat::tls::{TlsConfig, generate_secret};
use chitchat::udp::PlainUdpTransport;
use chitchat_test_support::wait::until;

include!("recipe.rs");

#[derive(Clone, Copy, PartialEq)]
enum Kind {
    Plain,
    Secure,
}

/// The nodes that a process of each release runs.
const RELEASES: [&[Kind]; 3] = [&[Kind::Plain], &[Kind::Plain, Kind::Secure], &[Kind::Secure]];

struct Process {
    kinds: &'static [Kind],
    gossip: Gossip,
}

impl Process {
    async fn start(
        id: &str,
        kinds: &'static [Kind],
        secret: &str,
        others: &BTreeMap<&str, Process>,
    ) -> Process {
        let mut nodes = Vec::new();
        for kind in kinds {
            let peers = others.values().flat_map(|other| other.kinds.iter().zip(&other.gossip.0));
            let seeds = peers.filter(|peer| peer.0 == kind).map(|(_, node)| node.local_addrs()[0]);
            let config = ChitchatConfig::builder("side-by-side", id).listen(["127.0.0.1:0"]);
            let config = config.seeds(seeds).build().unwrap();
            let node = match kind {
                Kind::Plain => chitchat::spawn(config, PlainUdpTransport::new()).await,
                Kind::Secure => {
                    let tls = TlsConfig::from_secret(secret).unwrap();
                    chitchat::spawn(config, QuicTransport::new(tls)).await
                }
            };
            nodes.push(node.unwrap());
        }
        Process { kinds, gossip: Gossip(nodes) }
    }
}

#[tokio::test]
async fn every_process_reads_all_others_at_each_step_from_plain_to_secure() {
    assert!(include_str!("../../../../docs/certificates.md").contains(include_str!("recipe.rs")));
    let secret = generate_secret().unwrap();
    let mut processes = BTreeMap::<&str, Process>::new();
    for (release, kinds) in RELEASES.into_iter().enumerate() {
        for id in ["a", "b", "c"] {
            for node in processes.remove(id).into_iter().flat_map(|old| old.gossip.0) {
                node.leave().await.unwrap();
                node.shutdown().await.unwrap();
            }
            processes.insert(id, Process::start(id, kinds, &secret, &processes).await);

            let step = format!("{id} has release {release}");
            processes.values().for_each(|process| process.gossip.set("step", &step).unwrap());
            let expected = processes.keys().map(|id| ((*id).into(), Some(step.clone()))).collect();
            until(&step, || {
                processes.values().all(|process| process.gossip.values("step") == expected)
            })
            .await;
        }
    }
}
