//! Receives datagrams into a buffer that all sockets of a thread share.
//!
//! With generic receive offload (GRO), the kernel may deliver up to 64 datagrams in one call, which
//! is called a *bundle* here. quinn therefore gives each endpoint room for 32 bundles, which is
//! 3 MB, and a burst of messages touches most of it. With the shared buffer, an endpoint needs room
//! for only one bundle.

use std::cell::RefCell;
use std::io::{self, IoSliceMut};

use quinn::udp::{BATCH_SIZE, RecvMeta, UdpSockRef, UdpSocketState};

/// Maximum length of a bundle, in bytes.
const MAX_LEN: usize = 64 << 10;

thread_local! {
    static BUFFER: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

/// Returns how many datagrams each of quinn's [`BATCH_SIZE`] buffers needs room for, so that
/// together they hold a bundle.
pub(crate) fn datagrams_per_buffer(state: &UdpSocketState) -> usize {
    state.gro_segments().div_ceil(BATCH_SIZE)
}

/// The end of a bundle, for which the buffers had no room.
pub(crate) struct Rest {
    datagrams: Vec<u8>,
    meta: RecvMeta,
}

impl Rest {
    /// Copies the datagrams into `buffers`, and returns how many buffers it filled.
    pub(crate) fn deliver(self, buffers: &mut [IoSliceMut<'_>], metas: &mut [RecvMeta]) -> usize {
        let (filled, _) = distribute(&self.datagrams, self.meta, buffers, metas);
        filled
    }
}

/// Receives a bundle. Returns the number of filled buffers, and the part that did not fit.
pub(crate) fn receive(
    state: &UdpSocketState,
    socket: UdpSockRef<'_>,
    buffers: &mut [IoSliceMut<'_>],
    metas: &mut [RecvMeta],
) -> io::Result<(usize, Option<Rest>)> {
    BUFFER.with_borrow_mut(|bundle| {
        bundle.resize(MAX_LEN, 0);
        let mut meta = [RecvMeta::default()];
        let received = state.recv(socket, &mut [IoSliceMut::new(bundle)], &mut meta)?;
        if received == 0 {
            return Ok((0, None));
        }

        let [meta] = meta;
        Ok(distribute(bundle.get(..meta.len).unwrap_or_default(), meta, buffers, metas))
    })
}

/// Copies as many whole datagrams as fit into each buffer, and drops any that exceed a buffer.
///
/// Returns the number of filled buffers, and the part of the bundle that is left over.
fn distribute(
    mut bundle: &[u8],
    meta: RecvMeta,
    buffers: &mut [IoSliceMut<'_>],
    metas: &mut [RecvMeta],
) -> (usize, Option<Rest>) {
    let mut filled = 0;
    for (buffer, part) in buffers.iter_mut().zip(metas) {
        // All datagrams of a bundle have `stride` bytes, except that the last may be smaller.
        let room = buffer.len() - buffer.len() % meta.stride.max(1);
        let (datagrams, rest) = bundle.split_at(room.min(bundle.len()));
        let Some(target) = buffer.get_mut(..datagrams.len()) else { break };
        if datagrams.is_empty() {
            return (filled, None);
        }

        target.copy_from_slice(datagrams);
        *part = RecvMeta { len: datagrams.len(), ..meta };
        bundle = rest;
        filled += 1;
    }

    let rest = (!bundle.is_empty()).then(|| Rest { datagrams: bundle.to_vec(), meta });
    (filled, rest)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What quinn reads from buffers of this length.
    fn read(bundle: &[u8], stride: usize, buffer_len: usize) -> Vec<Vec<u8>> {
        let mut memory = vec![vec![0; buffer_len]; BATCH_SIZE];
        let mut metas = vec![RecvMeta::default(); BATCH_SIZE];
        let meta = RecvMeta { len: bundle.len(), stride, ..RecvMeta::default() };
        let mut buffers: Vec<_> = memory.iter_mut().map(|buffer| IoSliceMut::new(buffer)).collect();
        let (filled, _) = distribute(bundle, meta, &mut buffers, &mut metas);
        let parts = memory.iter().zip(&metas).take(filled);
        parts.flat_map(|(part, meta)| part[..meta.len].chunks(meta.stride)).map(Vec::from).collect()
    }

    #[test]
    fn the_longest_bundle_arrives_whole_with_its_boundaries() {
        let datagrams = if cfg!(target_os = "linux") { 64 } else { BATCH_SIZE };
        let buffer_len = datagrams.div_ceil(BATCH_SIZE) * 1_472;
        for (stride, last) in [(1_472, 1_472), (1_200, 7), (30, 30)] {
            let bytes = (0..datagrams * stride - stride + last).map(|at| (at / 7) as u8);
            let bundle: Vec<u8> = bytes.collect();
            let expected: Vec<_> = bundle.chunks(stride).map(Vec::from).collect();
            assert_eq!(read(&bundle, stride, buffer_len), expected, "{stride}");
        }
    }

    #[test]
    fn datagrams_of_no_use_are_dropped() {
        assert_eq!(read(&[], 0, 1_472), Vec::<Vec<u8>>::new());
        assert_eq!(read(&[1; 2_000], 2_000, 1_472), Vec::<Vec<u8>>::new());
    }
}
