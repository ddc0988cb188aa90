//! The bytes of a stream that have left quinn, and that the application has yet to read.

use std::collections::VecDeque;

use bytes::{Buf as _, BytesMut};
use tokio::io::ReadBuf;

/// The unit of allocation, in bytes. A single growing buffer could be twice as large as its content.
pub(super) const BLOCK: usize = 16 << 10;

#[derive(Default)]
pub(super) struct Backlog {
    /// No block is empty.
    blocks: VecDeque<BytesMut>,
    len: usize,
}

impl Backlog {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Appends a copy, because a chunk of quinn keeps the buffer of its packet alive.
    pub(super) fn push(&mut self, mut bytes: &[u8]) {
        self.len += bytes.len();
        while !bytes.is_empty() {
            let last = self.blocks.pop_back_if(|block| block.len() < block.capacity());
            let mut block = last.unwrap_or_else(|| BytesMut::with_capacity(BLOCK));
            let (part, rest) = bytes.split_at(bytes.len().min(block.capacity() - block.len()));

            block.extend_from_slice(part);
            self.blocks.push_back(block);
            bytes = rest;
        }
    }

    /// Moves as much to `buf` as fits.
    pub(super) fn take(&mut self, buf: &mut ReadBuf<'_>) {
        while buf.remaining() > 0
            && let Some(block) = self.blocks.front_mut()
        {
            let len = block.len().min(buf.remaining());
            buf.put_slice(&block[..len]);
            block.advance(len);

            self.len -= len;
            self.blocks.pop_front_if(|block| block.is_empty());
        }
    }
}
