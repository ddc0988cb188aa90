//! Kills process trees from a shell, because no destructor runs when the test binary is killed.

use std::io::{self, Write as _};
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, Stdio};

/// Kills a child and its descendants on drop, or when this process exits.
///
/// It cannot find a daemon, which has both left the process group and lost its parent.
#[derive(Debug)]
pub(super) struct Watchdog(Child);

impl Watchdog {
    pub(super) fn spawn(command: &mut Command) -> io::Result<(Child, Watchdog)> {
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", include_str!("watchdog.sh")]).process_group(0);
        shell.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        let mut watchdog = Watchdog(shell.spawn()?);
        let child = command.process_group(watchdog.0.id().cast_signed()).spawn()?;
        watchdog.send(&child.id().to_string());
        Ok((child, watchdog))
    }

    /// Must be called when the child has been reaped, because its id can then be reused.
    pub(super) fn forget_child(&mut self) {
        self.send("");
    }

    fn send(&mut self, line: &str) {
        // Fails if the child has killed its own group.
        let _ = writeln!(self.0.stdin.as_mut().expect("a pipe"), "{line}");
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        self.send("stop");
        let _ = self.0.wait();
    }
}
