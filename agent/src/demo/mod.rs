//! `chitchat demo`: a local cluster with nodes that can be killed, paused and disconnected.

mod buttons;
mod check;
mod cluster;
mod links;
mod orphan;
mod story;

use std::future::pending;
use std::net::Ipv4Addr;
use std::sync::Arc;

use chitchat_admin::{Access, router_with, serve};
use clap::Args;
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::Mutex;

pub(crate) use orphan::wait_and_clean_up;

use crate::exit::Failure;
use crate::output::{self, Style};
use buttons::{Buttons, new_token, one_time_redirect};
use cluster::{Action, Cluster, name};
use story::Story;

/// Start five nodes and an observer, whose page lets you kill, pause and disconnect them.
///
/// The nodes are separate processes that use QUIC with temporary certificates. They are reachable
/// only from this machine, and everything is removed at the end.
#[derive(Args)]
pub(crate) struct DemoArgs {
    /// Run the same actions without the page, check the results, and exit.
    #[arg(long)]
    check: bool,
    /// Do not open a browser.
    #[arg(long)]
    no_browser: bool,
}

pub(crate) async fn run(args: &DemoArgs) -> Result<(), Failure> {
    let listen = |kind| signal(kind).map_err(Failure::failed);
    let mut interrupt = listen(SignalKind::interrupt())?;
    let mut terminate = listen(SignalKind::terminate())?;
    let mut hang_up = listen(SignalKind::hangup())?;
    // When one branch completes, the others are dropped, and with them all processes and files.
    tokio::select! {
        outcome = show(args) => outcome,
        _ = interrupt.recv() => Ok(()),
        _ = terminate.recv() => Ok(()),
        _ = hang_up.recv() => Ok(()),
    }
}

async fn show(args: &DemoArgs) -> Result<(), Failure> {
    let story = Story::begin();
    let mut cluster = Cluster::prepare().await?;
    let folder = cluster.folder().display();
    story.say(Style::Plain, &format!("certificates and configurations are in {folder}"))?;
    for node in 0..Cluster::SIZE {
        cluster.act(node, Action::BringBack).await?;
    }
    story.say(
        Style::Plain,
        &format!(
            "{} to {} are running, and a sixth node observes them",
            name(0),
            name(Cluster::SIZE - 1)
        ),
    )?;
    check::until_converged(&cluster).await?;
    story.say(Style::Good, "all of them see each other")?;
    if args.check {
        return check::run(&mut cluster, &story).await;
    }

    let observer = cluster.observer.clone();
    let socket = cluster.socket(0);
    let (token, redirect_path) = (new_token()?, format!("/demo/open/{}", new_token()?));
    let buttons = Buttons { cluster: Arc::new(Mutex::new(cluster)), story };
    let app = router_with(observer.clone(), Access::full())
        .merge(buttons.router(&token))
        .merge(one_time_redirect(&redirect_path, format!("/#token={token}")));
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.map_err(Failure::failed)?;
    let addr = listener.local_addr().map_err(Failure::failed)?;
    let page = format!("http://{addr}/#token={token}");
    output::line("")?;
    output::line(&format!("  {}  {page}", Style::Bold.paint("Open:")))?;
    output::line(&format!(
        "  {}  {} members --socket {}",
        Style::Bold.paint("Or run:"),
        std::env::args().next().as_deref().unwrap_or("chitchat"),
        socket.display()
    ))?;
    output::line(&format!("  {}  Ctrl-C", Style::Bold.paint("To stop:")))?;
    output::line("")?;
    if !args.no_browser && open::that_detached(format!("http://{addr}{redirect_path}")).is_err() {
        output::line("No browser found: open the address above.")?;
    }
    tokio::select! {
        () = serve(listener, app, pending()) => Ok(()),
        followed = story.follow(&observer) => followed,
    }
}
