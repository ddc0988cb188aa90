//! Gives lines their priority in systemd's journal, so that `journalctl -p warning` finds them.
//!
//! The journal takes the priority from a prefix such as `<4>`, and removes it: see sd-daemon(3).

use std::io::{self, Write, stderr};

use tracing::{Level, Metadata};
use tracing_subscriber::fmt::MakeWriter;

/// Whether standard error goes to the journal.
///
/// Children of a service inherit the variable, so systemd.exec(5) says to compare device and inode.
pub(super) fn is_connected() -> bool {
    let own = rustix::fs::fstat(stderr()).map(|file| format!("{}:{}", file.st_dev, file.st_ino));
    own.is_ok_and(|own| std::env::var("JOURNAL_STREAM") == Ok(own))
}

/// Writes an error while the log is not running.
pub(super) fn write_error(text: &str) {
    let mut lines = Prefixed { output: stderr(), level: Level::ERROR };
    // There is no other place to report an error.
    let _ = lines.write_all(format!("{text}\n").as_bytes());
}

/// Adds priorities to the output of the log.
pub(super) struct WithPriority<M>(pub(super) M);

impl<'a, M: MakeWriter<'a>> MakeWriter<'a> for WithPriority<M> {
    type Writer = Prefixed<M::Writer>;

    fn make_writer(&'a self) -> Self::Writer {
        Prefixed { output: self.0.make_writer(), level: Level::INFO }
    }

    fn make_writer_for(&'a self, event: &Metadata<'_>) -> Self::Writer {
        Prefixed { output: self.0.make_writer(), level: *event.level() }
    }
}

/// Takes whole lines, and prefixes each, so that a quoted text cannot choose its own priority.
pub(super) struct Prefixed<W> {
    output: W,
    level: Level,
}

impl<W: Write> Write for Prefixed<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let prefix: &[u8] = match self.level {
            Level::ERROR => b"<3>",
            Level::WARN => b"<4>",
            Level::INFO => b"<6>",
            _ => b"<7>",
        };
        let lines = bytes.split_inclusive(|byte| *byte == b'\n');
        let parts: Vec<&[u8]> = lines.flat_map(|line| [prefix, line]).collect();
        // In one piece, because the queue of the log may drop any write.
        self.output.write_all(&parts.concat())?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.output.flush()
    }
}
