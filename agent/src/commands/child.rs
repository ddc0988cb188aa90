//! Programs that commands run for the user.

use std::ffi::OsStr;

use tokio::process::Command;

use crate::config::SECRET_VARIABLE;

/// A command without a shell, and without the cluster's secret: that may be in the environment only
/// because it is shared with the agent.
pub(super) fn command(program: impl AsRef<OsStr>, arguments: &[impl AsRef<OsStr>]) -> Command {
    let mut command = Command::new(program);
    command.args(arguments).env_remove(SECRET_VARIABLE);
    command
}
