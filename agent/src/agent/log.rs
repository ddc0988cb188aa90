//! Logs to standard error, through a queue and a thread of its own.
//!
//! If the reader of the log stalls, the node must go on gossiping. So lines that do not fit into
//! the queue are dropped, and their number is logged when the reader is back.

use std::fmt;
use std::io::{self, IsTerminal as _, Write, stderr};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use serde_json::json;
use tracing_appender::non_blocking::{ErrorCounter, NonBlockingBuilder, WorkerGuard};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::{FormatTime, SystemTime};
use tracing_subscriber::fmt::writer::BoxMakeWriter;
use tracing_subscriber::prelude::*;
use tracing_subscriber::{Registry, reload};

use super::journal::{self, WithPriority};
use crate::config::LogFormat;

/// Enough for a line about each member of a large cluster at once.
const QUEUE_LINES: usize = 4_096;

/// The running log. Dropping it writes the queued lines, for at most a second.
pub(super) struct Log {
    level: reload::Handle<Targets, Registry>,
    dropped: Arc<Dropped>,
    guard: Option<WorkerGuard>,
}

impl Log {
    pub(super) fn start(level: &Targets, format: LogFormat) -> Log {
        let dropped = Arc::new(Dropped::default());
        let (queue, guard) = NonBlockingBuilder::default()
            .buffered_lines_limit(QUEUE_LINES)
            .thread_name("log")
            .finish(Output(Arc::clone(&dropped)));
        dropped.counter.get_or_init(|| queue.error_counter());

        let is_journal = journal::is_connected();
        let queue = if is_journal {
            BoxMakeWriter::new(WithPriority(queue))
        } else {
            BoxMakeWriter::new(queue)
        };
        // The module says nothing to operators.
        let lines = tracing_subscriber::fmt::layer().with_writer(queue).with_target(false);
        let lines = match format {
            LogFormat::Json => lines.json().flatten_event(true).with_span_list(false).boxed(),
            LogFormat::Text => {
                // The systemd journal adds its own timestamps.
                let timer: fn(&mut Writer<'_>) -> fmt::Result =
                    if is_journal { |_| Ok(()) } else { |writer| SystemTime.format_time(writer) };
                let has_colour = stderr().is_terminal() && std::env::var_os("NO_COLOR").is_none();
                lines.with_ansi(has_colour).with_timer(timer).boxed()
            }
        };
        let (filter, level) = reload::Layer::new(level.clone());
        tracing_subscriber::registry().with(filter).with(lines).init();
        Log { level, dropped, guard: Some(guard) }
    }

    pub(super) fn level(&self) -> LogLevel {
        LogLevel(self.level.clone())
    }
}

/// Writes an error while the log is not running, regardless of its level.
pub(super) fn write_fatal(text: &str, format: LogFormat) {
    let line = match format {
        LogFormat::Text => format!("chitchat: {text}"),
        LogFormat::Json => {
            let mut timestamp = String::new();
            // Writing to a string cannot fail.
            let _ = SystemTime.format_time(&mut Writer::new(&mut timestamp));
            json!({"timestamp": timestamp, "level": "ERROR", "message": text}).to_string()
        }
    };

    if journal::is_connected() {
        journal::write_error(&line);
    } else {
        // There is no other place to report an error.
        let _ = writeln!(stderr(), "{line}");
    }
}

/// Changes what the running log writes.
pub(super) struct LogLevel(reload::Handle<Targets, Registry>);

impl LogLevel {
    pub(super) fn set(&self, level: &Targets) {
        // Fails only if logging has already ended.
        let _ = self.0.reload(level.clone());
    }
}

impl Drop for Log {
    fn drop(&mut self) {
        if self.dropped.unreported() > 0 {
            // With a full queue the guard complains on standard output, which may be stalled too.
            std::mem::forget(self.guard.take());
        }
    }
}

/// Counts the lines that found the queue full.
#[derive(Default)]
struct Dropped {
    counter: OnceLock<ErrorCounter>,
    reported: AtomicUsize,
}

impl Dropped {
    fn unreported(&self) -> usize {
        let reported = self.reported.load(Ordering::Acquire);
        self.counter.get().map_or(0, ErrorCounter::dropped_lines) - reported
    }
}

struct Output(Arc<Dropped>);

impl Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        stderr().write(bytes)
    }

    /// Called whenever the queue has run empty.
    fn flush(&mut self) -> io::Result<()> {
        let dropped = self.0.unreported();
        if dropped > 0 {
            self.0.reported.fetch_add(dropped, Ordering::Release);
            tracing::error!(dropped, "log lines dropped: the reader of the log was too slow");
        }
        Ok(())
    }
}
