//! Internals for the fuzz targets of this repository. Not part of the API: it may change with any
//! release.

use crate::log::model::{Choices, Size, run};
use crate::wire::Frame;

/// Returns the size of a message's body after decompression, in bytes.
pub fn plain_body_len(frame: &Frame<'_>) -> usize {
    frame.body.len()
}

/// The fuzzer's input, read as one choice per byte. Once it is used up, every choice is 0.
struct Input<'a>(&'a [u8]);

impl Choices for Input<'_> {
    fn choose(&mut self, count: usize) -> usize {
        let Some((first, rest)) = self.0.split_first() else { return 0 };
        self.0 = rest;
        usize::from(*first) % count
    }
}

/// Replicates one node's log to several copies. `bytes` chooses the writes, and how deltas are
/// delivered, lost or forged. Checks that each copy is always a state that the owner signed.
///
/// # Errors
///
/// Describes the invariant that was violated.
pub fn run_deltas(bytes: &[u8]) -> Result<(), String> {
    let mut input = Input(bytes);
    let copies = 1 + input.choose(4);
    let keys = 1 + input.choose(40);
    // One bit enables forged messages, and the other a second history of the log.
    let faults = input.choose(4);

    let size = Size {
        copies,
        keys,
        steps: 256,
        rooms: &[190, 230, 400, 2_000],
        forgeries: faults % 2 == 1,
        forks: faults / 2 == 1,
        backlogs: false,
    };
    run(size, &mut input)
}
