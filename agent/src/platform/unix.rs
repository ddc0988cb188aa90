//! Unix has all commands, and the nodes of the demo are agents.

use std::ffi::OsStr;
use std::fs::{self, Permissions};
use std::io;
use std::net::SocketAddr;
use std::os::fd::AsFd as _;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::SocketAddr as UnixAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use chitchat_admin::__internal::format_duration;
use rustix::fs::{FileType, fstat};
use rustix::io::Errno;
use rustix::process::{
    Pid, Resource, Signal, getrlimit, kill_process, setrlimit, test_kill_process,
};
use tempfile::TempDir;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::process;
use tokio::signal::unix::{SignalKind, signal};

pub(crate) use crate::commands::Command;
pub(crate) use crate::config::with_effective_variables;
use crate::demo::settings::{CLUSTER, NodeSettings};

const SOCKET_FILE: &str = "admin.sock";
/// In bytes, on macOS and the BSDs. Linux allows four more.
const MAX_SOCKET_PATH_LEN: usize = 103;
/// An agent first creates its socket under a name with its process id.
const LONGEST_SOCKET_PATH: &str = "chitchat-demo-123456/untrusted/admin.4194304.new";

/// Listens from now on for a signal that stops the demo.
pub(crate) fn stop_signal() -> io::Result<impl Future<Output = ()>> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut hang_up = signal(SignalKind::hangup())?;
    Ok(async move {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
            _ = hang_up.recv() => {}
        }
    })
}

/// Waits until a process that is no child of this one has exited.
pub(crate) async fn process_exit(pid: Pid) {
    const POLL_INTERVAL: Duration = Duration::from_millis(10);

    // Polling would also wait until its parent has reaped it.
    #[cfg(target_os = "linux")]
    #[allow(deprecated, reason = "it is sound for an `OwnedFd`, and its successor is unsafe")]
    if let Ok(process) = rustix::process::pidfd_open(pid, rustix::process::PidfdFlags::empty())
        && let Ok(process) = AsyncFd::new(process)
    {
        let _ = process.readable().await;
        return;
    }

    while test_kill_process(pid) != Err(Errno::SRCH) {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Waits until standard output has lost its reader. Returns `None` if that cannot be observed.
pub(crate) async fn output_closed() -> Option<()> {
    let output = io::stdout().as_fd().try_clone_to_owned().ok()?;
    let kind = FileType::from_raw_mode(fstat(&output).ok()?.st_mode);
    if !matches!(kind, FileType::Fifo | FileType::Socket) {
        return None;
    }

    #[allow(deprecated, reason = "it is sound for an `OwnedFd`, and its successor is unsafe")]
    let output = AsyncFd::with_interest(output, Interest::WRITABLE).ok()?;
    loop {
        let mut event = output.writable().await.ok()?;
        if event.ready().is_write_closed() {
            return Some(());
        }
        event.clear_ready();
    }
}

/// If standard output is a file that is open to all users, leaves it only to its owner.
///
/// The group goes too, because all users may share it. In a file that is already closed to others,
/// the group's access is deliberate.
pub(crate) fn close_output_to_others() -> io::Result<()> {
    let output = fs::File::from(io::stdout().as_fd().try_clone_to_owned()?);
    let found = output.metadata()?;
    let mode = found.permissions().mode();

    if found.is_file() && mode & 0o007 != 0 {
        output.set_permissions(Permissions::from_mode(mode & 0o700))?;
    }
    Ok(())
}

/// Parses a path, or `@name` for Linux's abstract namespace, as in `sd_notify(3)`.
pub(crate) fn unix_address(text: &OsStr) -> io::Result<UnixAddr> {
    #[cfg(target_os = "linux")]
    if let Some(name) = text.as_encoded_bytes().strip_prefix(b"@") {
        use std::os::linux::net::SocketAddrExt as _;
        return UnixAddr::from_abstract_name(name);
    }

    UnixAddr::from_pathname(text)
}

/// Raises the soft limit to `wanted`, as far as the hard limit allows.
pub(crate) fn raise_open_file_limit(wanted: u64) {
    let mut limit = getrlimit(Resource::Nofile);
    let allowed = limit.maximum.map_or(wanted, |maximum| maximum.min(wanted));
    limit.current = limit.current.map(|current| current.max(allowed));
    // The old limit is usually enough.
    let _ = setrlimit(Resource::Nofile, limit);
}

/// A private folder in `TMPDIR`, or in `/tmp` if the paths of sockets would be too long there.
pub(crate) fn demo_folder() -> io::Result<TempDir> {
    let preferred = std::path::absolute(std::env::temp_dir()).ok();
    let parent = preferred
        .filter(|parent| parent.join(LONGEST_SOCKET_PATH).as_os_str().len() <= MAX_SOCKET_PATH_LEN)
        .unwrap_or_else(|| PathBuf::from("/tmp"));
    tempfile::Builder::new()
        .prefix("chitchat-demo-")
        .permissions(Permissions::from_mode(0o700))
        .tempdir_in(parent)
        .map_err(|error| {
            let remedy = "set TMPDIR to a short, writable path, such as /dev/shm in a container";
            io::Error::other(format!("{error}; {remedy}"))
        })
}

/// Where commands reach a node of the demo.
pub(crate) fn admin_socket(node: &NodeSettings) -> Option<PathBuf> {
    Some(node.folder().join(SOCKET_FILE))
}

/// The command that runs a node of the demo.
pub(crate) fn demo_node_command(node: &NodeSettings) -> io::Result<process::Command> {
    let config = node.folder().join("chitchat.toml");
    // The user may have edited it since the last start.
    if !config.exists() {
        write_config(&config, node)?;
    }
    let mut command = process::Command::new(std::env::current_exe()?);
    command.args(["agent", "--json", "--config"]).arg(config);
    command.arg("--demo-folder").arg(&node.demo_folder);
    // Ctrl-C must stop only the demo, which then stops the nodes.
    command.process_group(0);
    Ok(command)
}

fn write_config(path: &Path, node: &NodeSettings) -> io::Result<()> {
    let NodeSettings { name, role, .. } = node;
    let texts = |addrs: &[SocketAddr]| addrs.iter().map(ToString::to_string).collect::<Vec<_>>();
    let listen = texts(&node.listen);
    let advertise = texts(&node.advertise);
    let seeds = texts(&node.seeds);
    let interval = format_duration(node.gossip_interval);
    let config = format!(
        r#"cluster = "{CLUSTER}"
node = "{name}"
transport = "auto"
listen = {listen:?}
# A link that the demo can cut.
advertise = {advertise:?}
seeds = {seeds:?}
gossip_interval = "{interval}"
state_dir = "/dev/null"
[tls]
ca = "ca.pem"
cert = "cert.pem"
key = "key.pem"
[admin]
socket = "{SOCKET_FILE}"
[keys]
role = "{role}"
"#
    );
    fs::write(path, config)
}

/// Suspends or resumes a process, unless it has ended.
pub(crate) fn set_suspended(child: &process::Child, suspended: bool) -> io::Result<()> {
    let Some(pid) = child.id().and_then(|id| Pid::from_raw(id.cast_signed())) else {
        return Ok(());
    };
    let signal = if suspended { Signal::STOP } else { Signal::CONT };
    Ok(kill_process(pid, signal)?)
}

/// A suspended process could not detect the end of its parent. POSIX resumes an orphaned process
/// group, but on Linux a subreaper in the same session may adopt it.
pub(crate) fn resume_when_orphaned() {
    #[cfg(target_os = "linux")]
    let _ = rustix::process::set_parent_process_death_signal(Some(Signal::CONT));
}

/// The file `log` in the node's folder, which the demo can also read.
pub(crate) fn demo_node_log(node: &NodeSettings) -> io::Result<std::fs::File> {
    let path = node.folder().join("log");
    std::fs::File::options().read(true).write(true).create(true).truncate(true).open(path)
}
