//! Writes the JSON of small records into shared blocks. An allocation for each key and value would take a
//! fifth of a source's processor time.

use std::io::{self, Write};

use bytes::{Bytes, BytesMut};
use serde::Serialize;

pub(crate) const MAX_RECORD_BYTES: usize = 8 << 20;
/// Blocks are small, because one waiting record keeps its whole block in memory.
const BLOCK_BYTES: usize = 8 << 10;

#[derive(Default)]
pub(crate) struct Encoder {
    text: Limited,
    /// The unused part of the current block.
    block: BytesMut,
}

impl Encoder {
    /// Fails if the JSON is longer than [`MAX_RECORD_BYTES`].
    pub(crate) fn json(&mut self, value: &impl Serialize) -> serde_json::Result<Bytes> {
        self.text.0.clear();
        // The limit applies while writing, because escapes can make a value six times as long.
        serde_json::to_writer(&mut self.text, value)?;
        let text = &mut self.text.0;
        if text.len() > BLOCK_BYTES / 4 {
            return Ok(std::mem::take(text).into());
        }
        if self.block.capacity() < text.len() {
            self.block = BytesMut::with_capacity(BLOCK_BYTES);
        }
        self.block.extend_from_slice(text);
        Ok(self.block.split().freeze())
    }
}

/// A buffer that refuses to grow beyond [`MAX_RECORD_BYTES`]. `bytes::buf::Limit` would be slow for the many
/// small writes of JSON.
#[derive(Default)]
struct Limited(Vec<u8>);

impl Write for Limited {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_all(bytes).map(|()| bytes.len())
    }

    fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        if self.0.len() + bytes.len() > MAX_RECORD_BYTES {
            return Err(io::ErrorKind::WriteZero.into());
        }
        self.0.extend_from_slice(bytes);
        Ok(())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
