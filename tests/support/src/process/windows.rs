//! Kills process trees with `taskkill`. Surviving a kill of the test binary would take a job object,
//! and so unsafe code.

use std::io;
use std::process::{Child, Command};

/// Kills a child and its descendants on drop.
#[derive(Debug)]
pub(super) struct Watchdog(Option<u32>);

impl Watchdog {
    pub(super) fn spawn(command: &mut Command) -> io::Result<(Child, Watchdog)> {
        let child = command.spawn()?;
        let watchdog = Watchdog(Some(child.id()));
        Ok((child, watchdog))
    }

    /// Must be called when the child has exited.
    pub(super) fn forget_child(&mut self) {
        self.0 = None;
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        if let Some(id) = self.0 {
            // Fails if it has already exited.
            let _ = Command::new("taskkill").args(["/F", "/T", "/PID", &id.to_string()]).output();
        }
    }
}
