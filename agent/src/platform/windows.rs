//! Windows has no agent, so the nodes of the demo are processes that run only the library.

use std::ffi::OsString;
use std::io;
use std::path::PathBuf;

use chitchat::NodeStatus;
use tempfile::TempDir;
use tokio::process;
use tokio::signal::windows::{ctrl_break, ctrl_c, ctrl_close};

use crate::demo::settings::NodeSettings;
use crate::exit::Failure;
use crate::runtime::block_on;
use crate::{demo, output};

/// A flag of `CreateProcess`.
const CREATE_NEW_PROCESS_GROUP: u32 = 0x200;

#[derive(clap::Subcommand)]
pub(crate) enum Command {
    Agent(NeedsUnix),
    Members(NeedsUnix),
    Values(NeedsUnix),
    Get(NeedsUnix),
    Set(NeedsUnix),
    Delete(NeedsUnix),
    Hold(NeedsUnix),
    Broadcast(NeedsUnix),
    Forget(NeedsUnix),
    Join(NeedsUnix),
    Leave(NeedsUnix),
    Watch(NeedsUnix),
    Ready(NeedsUnix),
    Reload(NeedsUnix),
    Trust(NeedsUnix),
    Doctor(NeedsUnix),
    Cert(NeedsUnix),
    /// Run a node of the demo, with settings in JSON.
    #[command(hide = true)]
    DemoNode {
        settings: String,
    },
}

/// Needs Unix.
#[derive(clap::Args)]
#[command(disable_help_flag = true)]
pub(crate) struct NeedsUnix {
    #[arg(hide = true, allow_hyphen_values = true, trailing_var_arg = true)]
    ignored: Vec<OsString>,
}

impl Command {
    pub(crate) fn run(&self) -> Result<(), Failure> {
        match self {
            Self::DemoNode { settings } => block_on(run_demo_node(settings)),
            _ => Err(Failure::failed(
                "this command needs Unix; use Linux, macOS or WSL, or try `chitchat demo` here",
            )),
        }
    }
}

/// Like an agent, it first prints its address, and exits when it has left.
async fn run_demo_node(settings: &str) -> Result<(), Failure> {
    let settings: NodeSettings = serde_json::from_str(settings).map_err(Failure::usage)?;
    let node = settings.spawn().await?;
    output::json(&serde_json::json!({ "listen": node.local_addrs() }))?;
    let mut watcher = node.live_nodes_watcher();
    let left = watcher.wait_for(|snapshot| {
        snapshot.self_state().is_some_and(|state| state.status() == NodeStatus::Left)
    });
    tokio::select! {
        () = demo::serve_parent(&node, &settings.demo_folder) => return Ok(()),
        _ = left => {}
    }
    // Waits until peers have confirmed.
    node.leave().await.map_err(Failure::failed)?;
    node.shutdown().await.map_err(Failure::failed)
}

/// No command reads variables here.
pub(crate) fn with_effective_variables(command: clap::Command) -> clap::Command {
    command
}

/// Listens from now on for an event of the console that stops the demo.
pub(crate) fn stop_signal() -> io::Result<impl Future<Output = ()>> {
    let mut interrupt = ctrl_c()?;
    let mut terminate = ctrl_break()?;
    let mut close = ctrl_close()?;
    Ok(async move {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
            _ = close.recv() => {}
        }
    })
}

/// A file inherits its access rules from its directory.
pub(crate) fn close_output_to_others() -> io::Result<()> {
    Ok(())
}

/// Windows has no such limit for sockets.
pub(crate) fn raise_open_file_limit(_wanted: u64) {}

/// A folder among the user's temporary files.
pub(crate) fn demo_folder() -> io::Result<TempDir> {
    TempDir::with_prefix("chitchat-demo-")
        .map_err(|error| io::Error::other(format!("{error}; set TMP to a writable path")))
}

/// Only agents have one.
pub(crate) fn admin_socket(_node: &NodeSettings) -> Option<PathBuf> {
    None
}

/// The command that runs a node of the demo.
pub(crate) fn demo_node_command(node: &NodeSettings) -> io::Result<process::Command> {
    let mut command = process::Command::new(std::env::current_exe()?);
    command.arg("demo-node").arg(serde_json::to_string(node)?);
    // Ctrl-C must stop only the demo, which then stops the nodes.
    command.creation_flags(CREATE_NEW_PROCESS_GROUP);
    Ok(command)
}

/// Windows has no signal for this.
pub(crate) fn set_suspended(_child: &process::Child, _suspended: bool) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

/// No process is suspended here.
pub(crate) fn resume_when_orphaned() {}

/// An unnamed file, because an open one may keep a node from removing the demo's folder.
pub(crate) fn demo_node_log(_node: &NodeSettings) -> io::Result<std::fs::File> {
    tempfile::tempfile()
}
