//! Reads the fields of a binary log event. It never panics, whatever the input.

use std::io::Read;

use anyhow::{Context, Result, ensure};
use flate2::read::{DeflateDecoder, ZlibDecoder};

#[derive(Clone, Copy)]
pub(super) struct Reader<'a>(pub(super) &'a [u8]);

impl<'a> Reader<'a> {
    pub(super) fn take(&mut self, count: usize) -> Result<&'a [u8]> {
        let (taken, rest) = self
            .0
            .split_at_checked(count)
            .context("an event ends too early")?;
        self.0 = rest;
        Ok(taken)
    }

    pub(super) fn array<const N: usize>(&mut self) -> Result<[u8; N]> {
        Ok(self.take(N)?.try_into()?)
    }

    pub(super) fn byte(&mut self) -> Result<u8> {
        Ok(self.take(1)?[0])
    }

    /// A little-endian number of `width` bytes.
    pub(super) fn number(&mut self, width: usize) -> Result<u64> {
        self.take(width).map(little_endian)
    }

    pub(super) fn length(&mut self, width: usize) -> Result<usize> {
        Ok(self.number(width)?.try_into()?)
    }

    /// Reads a length of `width` bytes, and then that many bytes.
    pub(super) fn counted(&mut self, width: usize) -> Result<&'a [u8]> {
        let length = self.length(width)?;
        self.take(length)
    }

    /// Reads a length-encoded integer. A first byte of 252, 253 or 254 says that 2, 3 or 8 bytes follow.
    pub(super) fn packed(&mut self) -> Result<usize> {
        match self.byte()? {
            252 => self.length(2),
            253 => self.length(3),
            254 => self.length(8),
            small => Ok(small.into()),
        }
    }

    /// Reads a length-encoded integer, and then that many bytes.
    pub(super) fn packed_bytes(&mut self) -> Result<&'a [u8]> {
        let length = self.packed()?;
        self.take(length)
    }

    pub(super) fn is_empty(self) -> bool {
        self.0.is_empty()
    }
}

pub(super) fn little_endian(bytes: &[u8]) -> u64 {
    let push = |number: u64, byte: &u8| number << 8 | u64::from(*byte);
    bytes.iter().rev().fold(0, push)
}

pub(super) fn big_endian(bytes: &[u8]) -> u64 {
    let push = |number: u64, byte: &u8| number << 8 | u64::from(*byte);
    bytes.iter().fold(0, push)
}

/// A little-endian number with a sign.
pub(super) fn signed(bytes: &[u8]) -> i64 {
    let unused = 64 - 8 * bytes.len().clamp(1, 8);
    (little_endian(bytes) << unused).cast_signed() >> unused
}

pub(super) fn has_bit(bytes: &[u8], index: usize) -> bool {
    bytes
        .get(index / 8)
        .is_some_and(|byte| byte >> (index % 8) & 1 == 1)
}

/// Undoes MariaDB's compression of an event or a value. The low three bits of the first byte give the width
/// of the uncompressed length, and the fourth says that the data has no zlib header.
pub(super) fn inflate(bytes: &[u8]) -> Result<Vec<u8>> {
    let mut reader = Reader(bytes);
    let header = reader.byte()?;
    let length = big_endian(reader.take((header & 7).into())?);
    let mut plain = Vec::new();
    if header & 8 == 0 {
        ZlibDecoder::new(reader.0)
            .take(length)
            .read_to_end(&mut plain)?;
    } else {
        DeflateDecoder::new(reader.0)
            .take(length)
            .read_to_end(&mut plain)?;
    }
    ensure!(
        plain.len() as u64 == length,
        "compressed data ends too early"
    );
    Ok(plain)
}
