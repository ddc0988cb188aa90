//! A member with a valid certificate lies about the others, and fails.
//!
//! ```text
//! cargo run --example malicious_member
//! ```
//!
//! Mallory runs an ordinary node over a transport that falsifies what the node says about bob. Each
//! lie is for a new node that has no other seed. The example prints what that node reads in the
//! end, and which peer it reports. `SECURITY.md` explains why.

mod forger;

use std::io::Write;
use std::time::Duration;

use chitchat::quic::QuicTransport;
use chitchat::tls::ClusterCa;
use chitchat::{ChitchatConfig, ChitchatHandle, Notice, OperatorNotice};
use forger::{Forger, Lie};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

const PATIENCE: Duration = Duration::from_mins(1);

fn config(name: &str, seed: Option<&ChitchatHandle>) -> Result<ChitchatConfig> {
    let config = ChitchatConfig::builder("market", name)
        .listen(["127.0.0.1:0"])
        .seeds(seed.map(|seed| seed.local_addrs()[0]))
        .gossip_interval(Duration::from_millis(100))
        .build()?;
    Ok(config)
}

/// An honest node.
async fn start(
    ca: &ClusterCa,
    name: &str,
    seed: Option<&ChitchatHandle>,
) -> Result<ChitchatHandle> {
    let identity = ca.issue(name)?.tls_config()?;
    Ok(chitchat::spawn(config(name, seed)?, QuicTransport::new(identity)).await?)
}

/// Bob's price, as a node reads it.
fn price(node: &ChitchatHandle) -> Option<String> {
    node.snapshot().node("bob")?.get("price").map(str::to_owned)
}

async fn until(what: &str, condition: impl Fn() -> bool) -> Result<()> {
    let wait = async {
        while !condition() {
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(PATIENCE, wait).await.map_err(|_| format!("{what}: not within {PATIENCE:?}").into())
}

#[tokio::main]
async fn main() -> Result<()> {
    let mut out = std::io::stdout();
    let ca = ClusterCa::generate("market")?;
    let alice = start(&ca, "alice", None).await?;
    let bob = start(&ca, "bob", Some(&alice)).await?;
    bob.set("price", "100")?;
    let (lie, current) = watch::channel(Lie::None);
    let inner = QuicTransport::new(ca.issue("mallory")?.tls_config()?);
    let forger = Forger { inner, lie: current };
    let mallory = chitchat::spawn(config("mallory", Some(&alice))?, forger).await?;
    until("mallory joins", || price(&mallory).is_some()).await?;
    writeln!(out, "alice, bob and mallory are members. Bob has written price = 100.\n")?;

    let mut untold = 0;
    for (number, next) in Lie::ALL.into_iter().enumerate() {
        lie.send_replace(next);
        let name = format!("newcomer-{}", number + 1);
        writeln!(out, "{name} joins through mallory, which says {next}.")?;
        let newcomer = start(&ca, &name, Some(&mallory)).await?;
        let mut notices = newcomer.notices();
        until("the newcomer reads a price", || price(&newcomer).is_some()).await?;
        if price(&newcomer) != price(&bob) {
            return Err("the newcomer believes the lie".into());
        }
        let counters = newcomer.stats().protocol;
        if counters.deltas_mismatched + counters.forgeries == 0 {
            untold += 1;
            writeln!(out, "  An honest member has told it about bob before mallory could.")?;
        }
        let snapshot = newcomer.snapshot();
        let live: Vec<_> = snapshot.live_nodes().map(|it| it.id().node_id.to_string()).collect();
        writeln!(out, "  It reads price = {}.", price(&newcomer).unwrap_or_default())?;
        writeln!(out, "  It lists {} as live.", live.join(", "))?;
        while let Ok(Some(Ok(notice))) = timeout(Duration::from_millis(200), notices.next()).await {
            if let OperatorNotice::Node(Notice::Liar { peer, about }) = notice {
                writeln!(out, "  It reports that {peer} lies about {about}.")?;
            }
        }
        newcomer.leave().await?;
    }
    if untold == Lie::ALL.len() {
        return Err("no newcomer has heard a lie".into());
    }
    writeln!(
        out,
        "\nOnce its certificate is revoked, mallory disappears with everything that it has written."
    )?;
    Ok(())
}
