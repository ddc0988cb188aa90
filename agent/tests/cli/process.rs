//! Runs the command, and reads its output.

use std::ffi::OsStr;
#[cfg(unix)]
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

pub(crate) use chitchat_test_support::process::Running;
use chitchat_test_support::process::output;
use serde_json::Value;

const NOBODY: u32 = 65_534;

/// The command without anything that this machine may have set.
pub(crate) fn chitchat(args: impl IntoIterator<Item = impl AsRef<OsStr>>) -> Command {
    // The pipes of all tests count against one limit, which is 256 on a Mac.
    rlimit::increase_nofile_limit(1_024).expect("the limit of open files can be raised");
    let mut command = Command::new(env!("CARGO_BIN_EXE_chitchat"));
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with("CHITCHAT_") {
            command.env_remove(name);
        }
    }
    command.env("XDG_STATE_HOME", new_state_home(env!("CARGO_TARGET_TMPDIR").as_ref()));
    command.args(args).stdin(Stdio::null());
    command
}

/// A value for `XDG_STATE_HOME`, so that an agent shares its keys neither with the user nor with
/// other tests. It exists only once the agent has stored a key.
pub(crate) fn new_state_home(parent: &Path) -> PathBuf {
    parent.join(format!("state-{:x}", getrandom::u64().expect("a random number")))
}

/// The command without the privileges of root: as the user `nobody`, if the tests run as root.
#[cfg(unix)]
pub(crate) fn without_privileges(args: impl IntoIterator<Item = impl AsRef<OsStr>>) -> Command {
    let mut command = chitchat(args);
    if rustix::process::getuid().is_root() {
        command.uid(NOBODY).gid(NOBODY);
    }
    command
}

/// How a command ended.
#[derive(Debug)]
pub(crate) struct Ended {
    pub(crate) code: Option<i32>,
    pub(crate) out: String,
    pub(crate) err: String,
}

#[track_caller]
pub(crate) fn run(command: &mut Command) -> Ended {
    let output = output(command).expect("the command starts");
    Ended {
        code: output.status.code(),
        out: String::from_utf8(output.stdout).expect("text"),
        err: String::from_utf8(output.stderr).expect("text"),
    }
}

impl Ended {
    #[track_caller]
    pub(crate) fn success(self) -> String {
        assert_eq!(self.code, Some(0), "{self:?}");
        self.out
    }

    #[track_caller]
    pub(crate) fn json(self) -> Value {
        let out = self.success();
        serde_json::from_str(&out).unwrap_or_else(|error| panic!("{error}: {out}"))
    }

    /// The error message, without the name of the command.
    #[track_caller]
    pub(crate) fn failure(self, code: i32) -> String {
        assert_eq!(self.code, Some(code), "{self:?}");
        // An agent logs this before it can fail to use its disk.
        let has_opened = |(first, _): &(&str, &str)| first.contains("opening the state directory");
        let err = self.err.split_once('\n').filter(has_opened).map_or(&*self.err, |(_, rest)| rest);
        let text = err.strip_prefix("chitchat: ").unwrap_or_else(|| panic!("{self:?}"));
        assert_eq!(text.trim_end().lines().count(), 1, "{text}");
        text.trim_end().to_owned()
    }
}
