//! LZ4 compression of bodies. For the comparison with zstd, see `docs/internals/wire-format.md`.

#![deny(clippy::arithmetic_side_effects)]

use lz4_flex::block;

use crate::error::DecodeError;
use crate::wire::Envelope;
use crate::wire::codec::{Decoder, Encoder};
use crate::wire::envelope::{COMPRESSED, ENVELOPE_LEN};
use crate::wire::size::MAX_VARINT;

/// Shorter bodies are not compressed, because it would save only a few bytes.
const MIN_BODY_LEN: usize = 256;

/// A message may expand to at most this multiple of its length. LZ4 allows up to 255, which would
/// let small messages claim a lot of memory.
const MAX_RATIO: usize = 16;

/// Before a long body is compressed, a sample of this length shows whether that is worth the CPU
/// time.
const SAMPLE_LEN: usize = 4 << 10;

/// Whether a long body is worth compressing. If its values are random, encrypted or already
/// compressed, only the keys shrink, which saves a few percent. Short bodies are always tried.
fn seems_compressible(body: &[u8]) -> bool {
    // A sample would be half of the body or more, and save little work.
    if body.len() <= SAMPLE_LEN.saturating_mul(2) {
        return true;
    }
    // The sample comes from the middle of the body, and must shrink by an eighth.
    let start = body.len().saturating_sub(SAMPLE_LEN) / 2;
    let sample = body.get(start..start.saturating_add(SAMPLE_LEN)).unwrap_or(body);
    block::compress(sample).len() < SAMPLE_LEN - SAMPLE_LEN / 8
}

/// Compresses the body of the message `plain`, or returns `None` if that does not make it smaller.
pub(super) fn compress_message(envelope: Envelope, plain: &[u8]) -> Option<Vec<u8>> {
    let body = plain.get(ENVELOPE_LEN..)?;
    if body.len() < MIN_BODY_LEN || !seems_compressible(body) {
        return None;
    }

    let room = block::get_maximum_output_size(body.len());
    let mut out = Vec::with_capacity(ENVELOPE_LEN.saturating_add(room).saturating_add(MAX_VARINT));
    Envelope { flags: envelope.flags | COMPRESSED, ..envelope }.write(&mut out);
    Encoder::new(&mut out).put(&u64::try_from(body.len()).ok()?);

    let start = out.len();
    out.resize(start.checked_add(room)?, 0);
    let written = block::compress_into(body, out.get_mut(start..)?).ok()?;
    out.truncate(start.checked_add(written)?);

    // Recipients reject a message that expands too much. An LZ4 block cannot be padded, so leave
    // enough of the body uncompressed instead.
    if body.len() > max_plain_len(out.len()) {
        let (prefix, rest) = body.split_at_checked(body.len().div_ceil(MAX_RATIO))?;
        out.truncate(start);
        write_with_prefix(&mut out, prefix, &block::compress(rest))?;
    }

    (out.len() < plain.len()).then_some(out)
}

/// Writes an LZ4 block that expands to `prefix`, followed by the content of `block`.
///
/// Every block starts with a run of literals, which this extends at its front. Matches stay valid,
/// because their offsets are relative.
fn write_with_prefix(out: &mut Vec<u8>, prefix: &[u8], block: &[u8]) -> Option<()> {
    // The high half of the token counts the literals. If it is saturated, the following bytes are
    // added to it, up to and including the first one that is not 255.
    const SATURATED: usize = 15;

    let (&token, mut rest) = block.split_first()?;
    let mut literals = usize::from(token >> 4);
    let mut continues = literals == SATURATED;
    while continues {
        let byte = *rest.split_off_first()?;
        literals = literals.checked_add(byte.into())?;
        continues = byte == u8::MAX;
    }

    let literals = literals.checked_add(prefix.len())?;
    let in_token = u8::try_from(literals.min(SATURATED)).ok()?;
    out.push((in_token << 4) | (token & 0x0f));
    if let Some(excess) = literals.checked_sub(SATURATED) {
        out.extend(std::iter::repeat_n(u8::MAX, excess / 255));
        out.push(u8::try_from(excess % 255).ok()?);
    }

    out.extend_from_slice(prefix);
    out.extend_from_slice(rest);
    Some(())
}

/// Decompresses a body. The length is checked before anything is allocated, and the decompressor
/// cannot write beyond it.
pub(super) fn decompress_body(
    body: &[u8],
    message_len: usize,
    limit: usize,
) -> Result<Vec<u8>, DecodeError> {
    let mut decoder = Decoder::new(body);
    let declared: u64 = decoder.take()?;
    let len = usize::try_from(declared).unwrap_or(usize::MAX);
    let limit = limit.min(max_plain_len(message_len));
    if len > limit {
        return Err(DecodeError::TooLarge { len, limit });
    }
    let mut plain = vec![0; len];
    match block::decompress_into(decoder.rest(), &mut plain) {
        Ok(written) if written == len => Ok(plain),
        Ok(_) => Err(DecodeError::Malformed("the compressed body is shorter than declared")),
        Err(_) => Err(DecodeError::Malformed("the compressed body is not an lz4 block")),
    }
}

fn max_plain_len(message_len: usize) -> usize {
    message_len.saturating_mul(MAX_RATIO)
}

#[cfg(test)]
#[allow(clippy::indexing_slicing, clippy::unwrap_used)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;
    use crate::salt::salted;

    #[test]
    fn a_prefix_extends_a_run_of_literals_of_any_length() {
        let mut rng = StdRng::seed_from_u64(salted(1));
        let noise: Vec<u8> = (0..600).map(|_| rng.random()).collect();

        for literals in 0..noise.len() {
            let content = [&noise[..literals], &[0; 100]].concat();
            let compressed = block::compress(&content);

            for prefix_len in [0, 1, 14, 15, 16, 255, 270, 600] {
                let prefix = &noise[..prefix_len];
                let mut extended = Vec::new();
                write_with_prefix(&mut extended, prefix, &compressed).unwrap();

                let expected = [prefix, &content].concat();
                assert_eq!(block::decompress(&extended, expected.len()).unwrap(), expected);
            }
        }
    }
}
