//! Internals for the fuzz targets of this repository. Not part of the API: it may change with any
//! release.

use crate::log::model::{Choices, Size, run};

/// Choices from the fuzzer's input. After its end, always the first.
struct Input<'a>(&'a [u8]);

impl Choices for Input<'_> {
    fn choose(&mut self, count: usize) -> usize {
        let Some((first, rest)) = self.0.split_first() else { return 0 };
        self.0 = rest;
        usize::from(*first) % count
    }
}

/// Runs the schedule in `bytes` on an owner and several copies of its log. Every copy must be a
/// state that the owner signed.
///
/// # Errors
///
/// What went wrong.
pub fn run_deltas(bytes: &[u8]) -> Result<(), String> {
    let mut input = Input(bytes);
    let (copies, keys, kind) = (1 + input.choose(4), 1 + input.choose(40), input.choose(4));
    let size = Size {
        copies,
        keys,
        steps: 256,
        rooms: &[190, 230, 400, 2_000],
        lies: kind % 2 == 1,
        forks: kind / 2 == 1,
        backlogs: false,
    };
    run(size, &mut input)
}
