//! Hashes the outputs of a host, so that `.ci/fingerprints` can compare the behaviour of two builds.

use std::fs::File;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::Write;
use std::path::PathBuf;

use chitchat_protocol::{Node, Target, Transmit};
use serde::Serialize;

/// Names the file that collects the fingerprints. Without it, nothing is hashed.
const FILE: &str = "CHITCHAT_FINGERPRINTS";

/// A running hash, which is appended to a file together with the test's name when it is dropped.
pub(crate) struct Fingerprint {
    hasher: DefaultHasher,
    file: Option<PathBuf>,
}

impl Fingerprint {
    pub(crate) fn from_env() -> Fingerprint {
        Fingerprint { hasher: DefaultHasher::new(), file: std::env::var_os(FILE).map(Into::into) }
    }

    pub(crate) fn is_enabled(&self) -> bool {
        self.file.is_some()
    }

    /// Adds an output in a serialized form that contains no names of types or fields.
    pub(crate) fn add(&mut self, output: &impl Serialize) {
        if self.is_enabled() {
            postcard::to_vec(output).expect("outputs can be serialized").hash(&mut self.hasher);
        }
    }

    pub(crate) fn add_message(&mut self, message: &Transmit) {
        if self.is_enabled() {
            let Target { node_id, addrs, last_path } = &message.target;
            (node_id, addrs, last_path, &message.bytes).hash(&mut self.hasher);
        }
    }

    /// Adds how far the node has joined, which applications wait for and no message shows.
    pub(crate) fn add_milestones(&mut self, node: &Node) {
        self.add(&(node.join_stage() as u8, node.is_its_only_seed(), node.has_bootstrapped()));
        self.add(&(node.incomplete_at_join(), Vec::from_iter(node.responding_seeds())));
    }
}

impl Drop for Fingerprint {
    fn drop(&mut self) {
        let Some(path) = &self.file else { return };

        // The test harness names each thread after its test, and worker threads inherit that name.
        let thread = std::thread::current();
        let test = thread.name().unwrap_or("(unnamed)");
        let line = format!("{test} {:016x}\n", self.hasher.finish());

        // A single write keeps the lines of concurrent tests apart.
        let file = File::options().create(true).append(true).open(path);
        file.and_then(|mut file| file.write_all(line.as_bytes())).expect("the file is writable");
    }
}
