//! Reads any part of a file through one small buffer.

use std::fs::File;
use std::io::ErrorKind;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;

use anyhow::{Context, Result, ensure};

const CHUNK: u64 = 16 << 10;
/// Chunks overlap by this much, so that no header is split between two.
const OVERLAP: u64 = 32;

#[derive(Default)]
pub(super) struct Reader {
    file: Option<File>,
    pub len: u64,
    pub bytes_read: u64,
    buffer: Vec<u8>,
    buffered_from: Option<u64>,
}

impl Reader {
    /// A missing file is empty, as it is for the broker.
    pub fn open(path: &Path) -> Result<Self> {
        let file = match File::open(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Self::default()),
            file => file.with_context(|| format!("cannot open {}", path.display()))?,
        };
        Ok(Self {
            len: file.metadata()?.len(),
            file: Some(file),
            ..Self::default()
        })
    }

    /// Returns the bytes from `position` on: at least [`OVERLAP`], unless the file ends earlier.
    pub fn at(&mut self, position: u64) -> Result<&[u8]> {
        let Some(file) = self.file.as_ref().filter(|_| position < self.len) else {
            return Ok(&[]);
        };
        let start = position - position % CHUNK;
        if self.buffered_from != Some(start) {
            let length = (CHUNK + OVERLAP).min(self.len - start);
            self.buffer.resize(length.try_into()?, 0);
            file.read_exact_at(&mut self.buffer, start)?;
            self.buffered_from = Some(start);
            self.bytes_read += length;
        }
        Ok(&self.buffer[usize::try_from(position - start)?..])
    }

    pub fn checksum(&mut self, mut range: Range<u64>) -> Result<u32> {
        let mut hasher = crc32fast::Hasher::new();
        while !range.is_empty() {
            let bytes = self.at(range.start)?;
            ensure!(!bytes.is_empty(), "a file ends before byte {}", range.end);
            let length = bytes.len().min((range.end - range.start).try_into()?);
            hasher.update(&bytes[..length]);
            range.start += length as u64;
        }
        Ok(hasher.finalize())
    }
}
