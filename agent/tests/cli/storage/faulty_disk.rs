//! Makes an agent's file operations fail, through `faulty_disk.c`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use chitchat_test_support::process::output;
use tempfile::{NamedTempFile, TempDir};

use crate::agent::command;
use crate::storage::stored::CONFIGURED;

/// The compiled library.
pub(crate) struct FaultyDisk(TempDir);

impl FaultyDisk {
    /// Reports the test as skipped on systems that cannot load the library.
    #[allow(clippy::print_stdout, reason = "it says what is skipped")]
    pub(crate) fn new() -> Option<FaultyDisk> {
        if !cfg!(all(target_os = "linux", target_env = "gnu", target_pointer_width = "64")) {
            println!("skipped: injecting disk faults needs 64-bit Linux with glibc");
            return None;
        }

        let disk = FaultyDisk(crate::short_folder());
        let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cli/storage/faulty_disk.c");
        let mut cc = Command::new("cc");
        let built = output(cc.args(["-shared", "-fPIC", source, "-ldl", "-o"]).arg(disk.library()));
        let built = built.expect("the compiler that has built SQLite");
        assert!(built.status.success(), "{}", String::from_utf8_lossy(&built.stderr));
        Some(disk)
    }

    fn library(&self) -> PathBuf {
        self.0.path().join("faulty_disk.so")
    }

    /// The command for an agent with its socket in `folder`. The fault follows `at` sound operations.
    pub(crate) fn agent(
        &self,
        folder: &Path,
        state: &Path,
        kind: &str,
        at: usize,
    ) -> (Command, Fault) {
        let switch = NamedTempFile::new_in(folder).expect("a file");
        let state = state.canonicalize().expect("a directory");

        let mut agent = command(folder, "a");
        agent.args(CONFIGURED).arg("--state-dir").arg(&state);
        agent.env("LD_PRELOAD", self.library()).env("FAULT_SWITCH", switch.path());
        agent.env("FAULT_DIRECTORY", state).env("FAULT_KIND", kind).env("FAULT_AT", at.to_string());
        (agent, Fault(switch))
    }
}

/// The disk works again when this is dropped.
pub(crate) struct Fault(NamedTempFile);

impl Fault {
    /// Lets the disk work until [`resume`](Self::resume).
    pub(crate) fn suspend(&self) {
        fs::remove_file(&self.0).expect("removed");
    }

    pub(crate) fn resume(&self) {
        fs::write(&self.0, "").expect("written");
    }

    /// The first operation that has failed, and its file.
    pub(crate) fn first_failure(&self) -> Option<String> {
        fs::read_to_string(&self.0).expect("a file").lines().next().map(str::to_owned)
    }
}
