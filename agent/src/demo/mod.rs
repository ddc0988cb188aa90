//! `chitchat demo`: a local cluster, and a page that shows how gossip spreads in it.
//!
//! Each node reports its own view outside the gossip, so the page sees both sides of a split:
//!
//! ```text
//! page ── routes ── cluster ── remote ── requests, on standard input ──► reporter ── node
//!                      │              ◄── views, on standard output ───               │
//!                    links ◄──────────────────── QUIC or TCP ─────────────────────────┘
//! ```

mod browser;
mod check;
mod cluster;
mod links;
mod messages;
mod overview;
mod page;
mod pipes;
mod process;
mod remote;
mod reporter;
mod routes;
pub(crate) mod settings;
mod story;
mod token;

use std::future::pending;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use chitchat_admin::__internal::parse_duration;
use chitchat_admin::{Access, router_with, serve};
use clap::Args;
use tokio::net::TcpListener;

pub(crate) use pipes::serve_parent;

use crate::exit::Failure;
use crate::output::{self, Style};
use crate::platform;
use check::Check;
use cluster::{Action, Cluster};
use settings::{EMBEDDED, NAMES};
use story::Story;
use token::{new_token, require_token};

/// With every link cut, the relays hold more sockets than the 256 that macOS allows by default.
const OPEN_FILES: u64 = 1_024;

/// Start a six-node cluster with a web page to write keys, partition the network and kill nodes.
///
/// The nodes are separate processes with temporary certificates. They use QUIC, and fall back to TCP
/// if you block UDP. They are reachable only from this machine, and everything is cleaned up on exit.
#[derive(Args)]
pub(crate) struct DemoArgs {
    /// Run the same actions without the page, check the results, and exit.
    #[arg(long)]
    check: bool,
    /// Do not open a browser.
    #[arg(long)]
    no_browser: bool,
    /// Short, so that dead nodes are detected quickly. Tests raise it to tolerate a busy machine.
    #[arg(long, hide = true, default_value = "200ms", value_parser = interval)]
    gossip_interval: Duration,
}

fn interval(text: &str) -> Result<Duration, &'static str> {
    parse_duration(text).ok_or("use a duration such as 200ms")
}

pub(crate) async fn run(args: &DemoArgs) -> Result<(), Failure> {
    let stop = platform::stop_signal().map_err(Failure::failed)?;
    // When one branch completes, the others are dropped, and with them all processes and files.
    tokio::select! {
        outcome = show(args) => outcome,
        () = stop => Ok(()),
    }
}

async fn show(args: &DemoArgs) -> Result<(), Failure> {
    let story = Story::begin();
    platform::raise_open_file_limit(OPEN_FILES);
    let mut cluster = Cluster::prepare(args.gossip_interval).await?;
    let folder = cluster.folder().display();
    story.say(Style::Plain, &format!("certificates and configurations are in {folder}"))?;
    for node in 0..EMBEDDED {
        cluster.act(node, Action::BringBack).await?;
    }
    story.say(Style::Plain, &format!("{} to {} are running", NAMES[0], NAMES[EMBEDDED]))?;
    let has_ipv6 = cluster.embedded.local_addrs().iter().any(SocketAddr::is_ipv6);
    let families = if has_ipv6 { "IPv4 and IPv6" } else { "IPv4 only: this host has no IPv6" };
    story.say(Style::Plain, &format!("they use QUIC or TCP with mutual TLS, over {families}"))?;
    let mut check = Check { cluster: &mut cluster, story };
    check.until_converged().await?;
    story.say(Style::Good, "all of them see each other")?;
    if args.check {
        return check.run().await;
    }
    serve_page(cluster, story, args).await
}

async fn serve_page(cluster: Cluster, story: Story, args: &DemoArgs) -> Result<(), Failure> {
    let embedded = cluster.embedded.clone();
    let socket = platform::admin_socket(&cluster.settings(0));
    let folder = cluster.folder().to_owned();
    let token = new_token()?;
    let api = router_with(embedded.clone(), Access::full()).merge(routes::router(cluster, story));
    // A browser cannot add a header to a link or an `EventSource`, so the live page has the token
    // in its path. A cookie would also be sent to other users' servers on this machine.
    let app = page::router()
        .nest_service(&format!("/operator/{token}"), api.clone())
        .fallback_service(require_token(api, &token));
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.map_err(Failure::failed)?;
    let addr = listener.local_addr().map_err(Failure::failed)?;
    let page = format!("http://{addr}/#token={token}");
    output::line("")?;
    output::line(&format!("  {}  {page}", Style::Bold.paint("Open:")))?;
    if let Some(socket) = socket {
        output::line(&format!(
            "  {}  {} members --socket {}",
            Style::Bold.paint("Or run:"),
            std::env::args().next().as_deref().unwrap_or("chitchat"),
            socket.display()
        ))?;
    }
    output::line(&format!("  {}  Ctrl-C", Style::Bold.paint("To stop:")))?;
    output::line("")?;
    if !args.no_browser {
        browser::open(page, &folder).await?;
    }
    tokio::select! {
        () = serve(listener, app, pending()) => Ok(()),
        followed = story.follow(&embedded) => followed,
    }
}
