//! The fuzz targets. libFuzzer runs them with generated inputs. `tests/replay.rs` runs them with
//! all saved inputs: `corpus/<target>` for coverage, and `regressions/<target>` for faults that
//! were found.
//!
//! A target panics when it finds a fault. Functions ending in `_with` accept a replacement for a
//! part of the tested code, so that tests can check that they detect faults.

mod deltas;
mod forge;
mod hostile;
mod input;
mod map;
mod memory;
pub mod replay;
mod san;
mod sequence;
mod streams;
mod tcp;
mod transfers;
mod wire;

pub use chitchat_simulation as sim;
pub use deltas::deltas;
pub use hostile::{WITH_TRANSFERS, node_hostile, node_hostile_with};
pub use map::{map_exchange, map_exchange_with, map_file, map_file_with, map_text, map_text_with};
pub use san::{san, san_with};
pub use sequence::{node_sequence, node_sequence_with};
pub use streams::{Received, stream_input, stream_input_with};
pub use tcp::{tcp_framing, tcp_framing_with};
pub use transfers::AnnexKind;
pub use wire::{wire_decode, wire_decode_with, wire_packet_with};

/// Defines the program of a target. Under cargo-fuzz, it uses libFuzzer. Otherwise, it runs the
/// files given as arguments.
#[macro_export]
macro_rules! target {
    ($name:ident) => {
        #[cfg(fuzzing)]
        libfuzzer_sys::fuzz_target!(|data: &[u8]| $crate::$name(data));

        #[cfg(not(fuzzing))]
        fn main() -> std::process::ExitCode {
            $crate::replay::run_arguments($crate::$name)
        }
    };
}
