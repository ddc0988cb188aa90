//! Joins the small writes of a stream.
//!
//! For each packet, quinn walks through all unacknowledged writes. So in a series of small writes,
//! the later ones are gathered until the keeper runs, which it does as soon as quinn's task could.

use std::io::IoSlice;

use bytes::{Bytes, BytesMut};

/// This many writes between two acknowledgements are not gathered, which saves a call and its reply
/// the detour through the keeper. A peer acknowledges every second packet.
const DIRECT_WRITES: u32 = 3;
/// Once this many bytes are gathered, they do not wait for the keeper.
const MAX_GATHERED: usize = 16 << 10;

/// What to do after a write.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Next {
    /// Pass the bytes to quinn now.
    Send,
    WakeKeeper,
    /// The keeper has been woken for earlier bytes.
    Wait,
}

/// The bytes that have yet to go to quinn.
#[derive(Default)]
pub(super) struct Gathered {
    bytes: BytesMut,
    /// The connection's count of acknowledgements at the latest write.
    acknowledgements: u64,
    /// The number of writes with that count.
    writes: u32,
}

impl Gathered {
    pub(super) fn push(&mut self, bufs: &[IoSlice<'_>], acknowledgements: u64) -> Next {
        let was_empty = self.bytes.is_empty();
        self.bytes.reserve(bufs.iter().map(|buf| buf.len()).sum());
        bufs.iter().for_each(|buf| self.bytes.extend_from_slice(buf));

        let is_new_series = acknowledgements != self.acknowledgements;
        self.acknowledgements = acknowledgements;
        self.writes = if is_new_series { 1 } else { self.writes.saturating_add(1) };

        if self.writes <= DIRECT_WRITES || self.bytes.len() >= MAX_GATHERED {
            Next::Send
        } else if was_empty {
            Next::WakeKeeper
        } else {
            Next::Wait
        }
    }

    pub(super) fn take(&mut self) -> Option<Bytes> {
        (!self.bytes.is_empty()).then(|| std::mem::take(&mut self.bytes).freeze())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_series_of_small_writes_becomes_a_few_large_chunks() {
        let mut gathered = Gathered::default();
        let (mut chunks, mut wakes) = (Vec::new(), 0);
        for _ in 0..1_100 {
            match gathered.push(&[IoSlice::new(&[0; 32])], 0) {
                Next::Send => chunks.extend(gathered.take().map(|chunk| chunk.len())),
                Next::WakeKeeper => wakes += 1,
                Next::Wait => {}
            }
        }

        assert_eq!(chunks, [32, 32, 32, MAX_GATHERED, MAX_GATHERED]);
        assert_eq!(wakes, 3, "each later chunk may be the last");
    }

    #[test]
    fn calls_that_wait_for_their_replies_never_need_the_keeper() {
        let mut gathered = Gathered::default();
        for call in 0..10 {
            assert_eq!(gathered.push(&[IoSlice::new(b"call")], call / 2), Next::Send);
            assert_eq!(gathered.take().unwrap(), "call");
        }
    }
}
