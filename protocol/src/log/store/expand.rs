//! 2 KB of BLAKE3's output for a short input.
//!
//! The blocks of the output are independent: each is the last compression of the input with another
//! counter (section 2.6 of the BLAKE3 specification). The blake3 crate computes them side by side
//! only with AVX-512, and otherwise one by one, which was a third of the time of a join. Here they
//! are computed in a loop that the compiler turns into vector instructions. The result is the same.
//!
//! Every build and every processor uses this loop, so that the tests run the code that ships. The
//! rounds avoid closures and iterators, which are slow in a build without optimization.

#![allow(clippy::indexing_slicing, reason = "arrays of fixed sizes")]

use std::array::from_fn;

use blake3::hazmat::{HasherExt as _, left_subtree_len};
use blake3::{BLOCK_LEN, CHUNK_LEN, Hasher};

/// Bytes of output.
const LEN: usize = 2_048;
const BLOCKS: usize = LEN / BLOCK_LEN;

const IV: [u32; 4] = [0x6a09_e667, 0xbb67_ae85, 0x3c6e_f372, 0xa54f_f53a];

const CHUNK_START: u32 = 1;
const CHUNK_END: u32 = 2;
const PARENT: u32 = 4;
const ROOT: u32 = 8;
const KEYED_HASH: u32 = 16;

/// The first 2 KB of the keyed hash of `input`.
///
/// Compiled a second time for processors with AVX2, where that is twice as fast.
#[multiversion::multiversion(targets("x86_64+avx2"))]
pub(super) fn expand(key: &[u8; 32], input: &[u8]) -> [u8; LEN] {
    let root = Compression::root(key, input);
    // Word by word, so that neighbouring blocks are neighbours in memory.
    let mut words = [[0; BLOCKS]; 16];
    for counter in 0..BLOCKS {
        for (row, word) in words.iter_mut().zip(root.output(counter as u32)) {
            row[counter] = word;
        }
    }
    let mut output = [0; LEN];
    for (counter, block) in output.as_chunks_mut::<BLOCK_LEN>().0.iter_mut().enumerate() {
        for (bytes, row) in block.as_chunks_mut().0.iter_mut().zip(&words) {
            *bytes = row[counter].to_le_bytes();
        }
    }
    output
}

/// The arguments of the compression function, except for the counter.
struct Compression {
    chaining_value: [u32; 8],
    block: [u32; 16],
    len: u32,
    flags: u32,
}

impl Compression {
    fn new(chaining_value: [u32; 8], bytes: &[u8], flags: u32) -> Compression {
        let mut block = [0; BLOCK_LEN];
        block[..bytes.len()].copy_from_slice(bytes);
        let (len, flags) = (bytes.len() as u32, flags | KEYED_HASH);
        Compression { chaining_value, block: words(&block), len, flags }
    }

    /// The last compression of an input.
    fn root(key: &[u8; 32], input: &[u8]) -> Compression {
        if input.len() > CHUNK_LEN {
            let middle = left_subtree_len(input.len() as u64);
            let (left, right) = input.split_at(middle as usize);
            let children = [(0, left), (middle, right)].map(|(offset, bytes)| {
                Hasher::new_keyed(key).set_input_offset(offset).update(bytes).finalize_non_root()
            });
            return Compression::new(words(key), children.as_flattened(), PARENT | ROOT);
        }
        let (mut chaining_value, mut flags, mut blocks) =
            (words(key), CHUNK_START, input.chunks(BLOCK_LEN));
        let last = blocks.next_back().unwrap_or_default();
        for block in blocks {
            let output = Compression::new(chaining_value, block, flags).output(0);
            (chaining_value, flags) = (from_fn(|at| output[at]), 0);
        }
        Compression::new(chaining_value, last, flags | CHUNK_END | ROOT)
    }

    /// The compression function. The loop around it is vectorized only if it has no loops and calls
    /// left, so its seven rounds are spelled out.
    #[inline(always)]
    fn output(&self, counter: u32) -> [u32; 16] {
        let ([a, b, c, d, e, f, g, h], [i, j, k, l]) = (self.chaining_value, IV);
        let mut state = [a, b, c, d, e, f, g, h, i, j, k, l, counter, 0, self.len, self.flags];
        let mut block = self.block;
        round(&mut state, &mut block);
        round(&mut state, &mut block);
        round(&mut state, &mut block);
        round(&mut state, &mut block);
        round(&mut state, &mut block);
        round(&mut state, &mut block);
        round(&mut state, &mut block);
        for at in 0..8 {
            state[at] ^= state[at + 8];
            state[at + 8] ^= self.chaining_value[at];
        }
        state
    }
}

/// Mixes the columns and then the diagonals, and permutes the block.
#[inline(always)]
fn round(state: &mut [u32; 16], block: &mut [u32; 16]) {
    mix(state, [0, 4, 8, 12], block[0], block[1]);
    mix(state, [1, 5, 9, 13], block[2], block[3]);
    mix(state, [2, 6, 10, 14], block[4], block[5]);
    mix(state, [3, 7, 11, 15], block[6], block[7]);
    mix(state, [0, 5, 10, 15], block[8], block[9]);
    mix(state, [1, 6, 11, 12], block[10], block[11]);
    mix(state, [2, 7, 8, 13], block[12], block[13]);
    mix(state, [3, 4, 9, 14], block[14], block[15]);
    let [m0, m1, m2, m3, m4, m5, m6, m7, m8, m9, m10, m11, m12, m13, m14, m15] = *block;
    *block = [m2, m6, m3, m10, m7, m0, m4, m13, m1, m11, m12, m5, m9, m14, m15, m8];
}

/// The function G of the specification.
#[inline(always)]
fn mix(state: &mut [u32; 16], [i, j, k, l]: [usize; 4], x: u32, y: u32) {
    let (mut a, mut b, mut c, mut d) = (state[i], state[j], state[k], state[l]);
    a = a.wrapping_add(b).wrapping_add(x);
    d = (d ^ a).rotate_right(16);
    c = c.wrapping_add(d);
    b = (b ^ c).rotate_right(12);
    a = a.wrapping_add(b).wrapping_add(y);
    d = (d ^ a).rotate_right(8);
    c = c.wrapping_add(d);
    b = (b ^ c).rotate_right(7);
    (state[i], state[j], state[k], state[l]) = (a, b, c, d);
}

fn words<const N: usize>(bytes: &[u8]) -> [u32; N] {
    from_fn(|at| bytes.as_chunks().0.get(at).copied().map_or(0, u32::from_le_bytes))
}

#[cfg(test)]
mod tests {
    use rand::rngs::SmallRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    fn by_crate(key: &[u8; 32], input: &[u8]) -> [u8; LEN] {
        let mut output = [0; LEN];
        Hasher::new_keyed(key).update(input).finalize_xof().fill(&mut output);
        output
    }

    #[test]
    fn the_loop_gives_what_the_crate_gives_for_any_key_and_input() {
        let mut rng = SmallRng::seed_from_u64(0);
        let longer = (3..70).flat_map(|chunks| [0, 1].map(|more| chunks * CHUNK_LEN + more));
        for len in (0..=2 * CHUNK_LEN + BLOCK_LEN).chain(longer) {
            let (key, mut input) = (rng.random(), vec![0; len]);
            rng.fill(&mut input[..]);
            assert!(expand(&key, &input) == by_crate(&key, &input), "{len} bytes");
        }
    }
}
