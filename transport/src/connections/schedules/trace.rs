//! Records each dial, close, report and message of a run with its time.

use std::fmt;
use std::fs::File;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::Write;
use std::time::Duration;

#[derive(Debug, Default)]
pub(super) struct Trace(Vec<(Duration, String)>);

impl Trace {
    pub(super) fn add(&mut self, time: Duration, event: String) {
        self.0.push((time, event));
    }

    /// Returns when `event` first happened.
    pub(super) fn time_of(&self, event: &str) -> Option<Duration> {
        self.0.iter().find(|(_, text)| text == event).map(|(time, _)| *time)
    }

    /// Hashes the events. The order of simultaneous ones counts only through its consequences.
    pub(super) fn fingerprint(&self) -> u64 {
        let mut events: Vec<_> = self.0.iter().collect();
        events.sort();

        let mut hasher = DefaultHasher::new();
        events.hash(&mut hasher);
        hasher.finish()
    }

    /// Appends the fingerprint to the file that `.ci/fingerprints` has named, if any.
    pub(super) fn save_fingerprint(&self, seed: u64) {
        let Some(path) = std::env::var_os("CHITCHAT_FINGERPRINTS") else { return };
        let thread = std::thread::current();
        let test = thread.name().unwrap_or("(unnamed)");
        let line = format!("{test}/seed={seed} {:016x}\n", self.fingerprint());

        // A single write keeps the lines of concurrent tests apart.
        let mut file = File::options().create(true).append(true).open(path).unwrap();
        file.write_all(line.as_bytes()).unwrap();
    }
}

impl fmt::Display for Trace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (time, event) in &self.0 {
            writeln!(f, "{:8.3} {event}", time.as_secs_f64())?;
        }
        Ok(())
    }
}
