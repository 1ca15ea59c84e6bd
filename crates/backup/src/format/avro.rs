//! Files of records: Avro object containers, which many other tools read.

use std::io::Read;

use anyhow::{Context, Result, bail, ensure};
use bytes::{Buf, Bytes};
use flate2::bufread::DeflateDecoder;
use sha2::{Digest, Sha256};

use super::deflate;
use super::record::Record;

const MAGIC: &[u8] = b"Obj\x01";
const SCHEMA: &str = r#"{"type":"record","name":"Record","namespace":"io.rivven","fields":[
{"name":"offset","type":"long"},
{"name":"timestamp","type":{"type":"long","logicalType":"timestamp-millis"}},
{"name":"key","type":["null","bytes"]},
{"name":"value","type":"bytes"},
{"name":"headers","type":{"type":"array","items":{"type":"record","name":"Header","fields":[
{"name":"name","type":"string"},{"name":"value","type":"bytes"}]}}}]}"#;
/// A block is compressed when it has this size.
const BLOCK: usize = 256 << 10;
/// No broker takes a record of more than 10 MiB, so a larger block is none of ours.
const LARGEST_BLOCK: usize = 32 << 20;

/// Makes a file of records.
pub struct Writer {
    level: u32,
    file: Vec<u8>,
    mark: [u8; 16],
    block: Vec<u8>,
    in_block: i64,
}

impl Writer {
    /// `about` tells readers what the records are. Level 0 compresses nothing, 9 the most.
    pub fn new(about: &[(&str, &str)], level: u32) -> Self {
        let codec = if level == 0 { "null" } else { "deflate" };
        let mut file = MAGIC.to_vec();
        let needed = [("avro.schema", SCHEMA), ("avro.codec", codec)];
        put_length(&mut file, needed.len() + about.len());
        for (name, value) in needed.iter().chain(about) {
            put_bytes(&mut file, name.as_bytes());
            put_bytes(&mut file, value.as_bytes());
        }
        put_long(&mut file, 0);
        // Derived and not random: the same records make the same file.
        let mut mark = [0; 16];
        mark.copy_from_slice(&Sha256::digest(&file)[..16]);
        file.extend(mark);
        Self {
            level,
            file,
            mark,
            block: Vec::new(),
            in_block: 0,
        }
    }

    pub(crate) fn with_capacity(mut self, bytes: usize) -> Self {
        self.file.reserve(bytes);
        self
    }

    /// Adds a record.
    pub fn add(&mut self, record: &Record) -> Result<()> {
        self.encode(record)?;
        self.end_full_block()
    }

    fn encode(&mut self, record: &Record) -> Result<()> {
        let block = &mut self.block;
        // With room for the other fields, or a large value would be copied again to append them.
        block.reserve(record.value.len() + 1024);
        put_long(block, record.offset.try_into()?);
        put_long(block, record.timestamp);
        put_long(block, record.key.is_some().into());
        if let Some(key) = &record.key {
            put_bytes(block, key);
        }
        put_bytes(block, &record.value);
        if !record.headers.is_empty() {
            put_length(block, record.headers.len());
            for (name, value) in &record.headers {
                put_bytes(block, name.as_bytes());
                put_bytes(block, value);
            }
        }
        put_long(block, 0);
        self.in_block += 1;
        Ok(())
    }

    fn end_full_block(&mut self) -> Result<()> {
        if self.block.len() >= BLOCK {
            self.end_block()
        } else {
            Ok(())
        }
    }

    fn end_block(&mut self) -> Result<()> {
        if self.in_block == 0 {
            return Ok(());
        }
        put_long(&mut self.file, self.in_block);
        // Compressed in place, with its length inserted afterwards: a block may have 10 MiB.
        let begin = self.file.len();
        if self.level > 0 {
            deflate::append(&mut self.file, &self.block, self.level)?;
            // Level 1 makes encrypted or compressed values larger, and slow to unpack.
            if self.file.len() - begin > self.block.len() {
                self.file.truncate(begin);
                put_stored(&mut self.file, &self.block)?;
            }
        } else {
            self.file.extend(&self.block);
        }
        self.block.clear();
        let mut length = Vec::new();
        put_length(&mut length, self.file.len() - begin);
        self.file.splice(begin..begin, length);
        self.file.extend(self.mark);
        self.in_block = 0;
        Ok(())
    }

    /// The size of the file so far, without the block that is not ended.
    pub fn size(&self) -> usize {
        self.file.len()
    }

    /// The whole file.
    pub fn finish(mut self) -> Result<Bytes> {
        self.end_block()?;
        Ok(self.file.into())
    }
}

/// Compressed blocks alone. For a few records, the header would be most of a file.
pub(crate) fn without_header(records: Vec<Record>) -> Result<Bytes> {
    let mut writer = Writer::new(&[], 1);
    // Growing step by step would need the memory several times. Deflate can add an eighth.
    let values: usize = records.iter().map(|record| record.value.len()).sum();
    writer.file = Vec::with_capacity(values + values / 8);
    for record in records {
        writer.encode(&record)?;
        drop(record);
        writer.end_full_block()?;
    }
    writer.end_block()?;
    writer.file.shrink_to_fit();
    writer.finish()
}

/// The records of a file, block by block.
pub struct Blocks {
    file: Bytes,
    packed: bool,
    mark: Bytes,
}

impl Blocks {
    /// Reads what stands before the records.
    pub fn new(mut file: Bytes) -> Result<Self> {
        ensure!(file.starts_with(MAGIC), "not an Avro file");
        file.advance(MAGIC.len());
        let mut packed = false;
        for _ in 0..get_length(&mut file)? {
            let (name, value) = (get_bytes(&mut file)?, get_bytes(&mut file)?);
            packed |= name == "avro.codec" && value == "deflate";
        }
        ensure!(get_long(&mut file)? == 0, "its header has another form");
        let mark = take(&mut file, 16)?;
        Ok(Self { file, packed, mark })
    }

    /// Reads what [`without_header`] wrote.
    pub(crate) fn without_header(file: Bytes) -> Self {
        let mark = file.slice(file.len().saturating_sub(16)..);
        Self {
            file,
            packed: true,
            mark,
        }
    }

    fn read(&mut self) -> Result<Block> {
        let count = get_length(&mut self.file)?;
        // A record takes far more memory than its smallest encoding. No block that is written has so many.
        ensure!(count <= BLOCK, "a block has too many records");
        let content = get_bytes(&mut self.file)?;
        ensure!(take(&mut self.file, 16)? == self.mark, "a block has no end");
        Ok(Block {
            count,
            content,
            packed: self.packed,
        })
    }

    /// The next block, without unpacking it.
    pub(crate) fn next_block(&mut self) -> Option<Result<Block>> {
        (!self.file.is_empty()).then(|| self.read())
    }
}

impl Iterator for Blocks {
    type Item = Result<Vec<Record>>;

    fn next(&mut self) -> Option<Self::Item> {
        let records = self.next_block()?.and_then(|block| block.records());
        if records.is_err() {
            self.file.clear();
        }
        Some(records)
    }
}

/// Records as a file holds them.
#[derive(Clone)]
pub(crate) struct Block {
    count: usize,
    content: Bytes,
    packed: bool,
}

impl Block {
    /// In the file.
    pub fn size(&self) -> usize {
        self.content.len()
    }

    pub fn records(&self) -> Result<Vec<Record>> {
        self.records_within(LARGEST_BLOCK)?
            .context("a block is too large")
    }

    /// `None`: they take more than so many bytes.
    pub fn records_within(&self, limit: usize) -> Result<Option<Vec<Record>>> {
        let mut block = if self.packed {
            inflate(&self.content, limit)?.into()
        } else {
            self.content.clone()
        };
        if block.len() > limit {
            return Ok(None);
        }
        let mut records = Vec::with_capacity(self.count);
        for _ in 0..self.count {
            records.push(record(&mut block)?);
        }
        ensure!(block.is_empty(), "a block holds more than its records");
        Ok(Some(records))
    }
}

/// Stops soon after `limit` bytes.
fn inflate(packed: &[u8], limit: usize) -> Result<Vec<u8>> {
    // A full block in one step, and little memory for the small ones of the journal.
    let step = (packed.len() * 16).clamp(4096, BLOCK + BLOCK / 8);
    let (mut decoder, mut block) = (DeflateDecoder::new(packed), Vec::new());
    let mut length = 0;
    while length <= limit {
        if length == block.len() {
            block.resize(length + step, 0);
        }
        match decoder.read(&mut block[length..])? {
            0 => break,
            read => length += read,
        }
    }
    block.truncate(length);
    Ok(block)
}

/// A deflate stream that holds the bytes as they are.
fn put_stored(to: &mut Vec<u8>, bytes: &[u8]) -> Result<()> {
    let mut parts = bytes.chunks(u16::MAX.into()).peekable();
    while let Some(part) = parts.next() {
        let (length, is_last) = (u16::try_from(part.len())?, parts.peek().is_none());
        to.push(is_last.into());
        to.extend(length.to_le_bytes());
        to.extend((!length).to_le_bytes());
        to.extend_from_slice(part);
    }
    Ok(())
}

fn record(from: &mut Bytes) -> Result<Record> {
    let (offset, timestamp) = (get_long(from)?.try_into()?, get_long(from)?);
    let key = match get_long(from)? {
        0 => None,
        1 => Some(get_bytes(from)?),
        other => bail!("a key of kind {other}"),
    };
    let value = get_bytes(from)?;
    let mut headers = Vec::new();
    loop {
        let count = get_length(from)?;
        if count == 0 {
            return Ok(Record {
                offset,
                timestamp,
                key,
                value,
                headers,
            });
        }
        for _ in 0..count {
            headers.push((
                String::from_utf8(get_bytes(from)?.into())?,
                get_bytes(from)?,
            ));
        }
    }
}

/// Seven bits a byte, the lowest first. Rivven's own files have numbers of this form too.
pub(crate) fn put_varint(to: &mut Vec<u8>, mut number: u64) {
    while number > 0x7f {
        to.push((number & 0x7f) as u8 | 0x80);
        number >>= 7;
    }
    to.push((number & 0x7f) as u8);
}

fn put_long(to: &mut Vec<u8>, number: i64) {
    put_varint(to, ((number << 1) ^ (number >> 63)).cast_unsigned());
}

fn put_length(to: &mut Vec<u8>, length: usize) {
    put_varint(to, (length as u64) << 1);
}

fn put_bytes(to: &mut Vec<u8>, bytes: &[u8]) {
    put_length(to, bytes.len());
    to.extend_from_slice(bytes);
}

fn take(from: &mut Bytes, length: usize) -> Result<Bytes> {
    ensure!(length <= from.len(), "it ends too early");
    Ok(from.split_to(length))
}

fn get_long(from: &mut Bytes) -> Result<i64> {
    let number = get_varint(from)?;
    Ok((number >> 1).cast_signed() ^ -(number & 1).cast_signed())
}

pub(crate) fn get_varint(from: &mut impl Buf) -> Result<u64> {
    let mut number = 0;
    for shift in (0..64).step_by(7) {
        ensure!(from.has_remaining(), "it ends too early");
        let byte = from.get_u8();
        number |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Ok(number);
        }
    }
    bail!("a number has no end")
}

fn get_length(from: &mut Bytes) -> Result<usize> {
    get_long(from)?.try_into().context("a negative length")
}

fn get_bytes(from: &mut Bytes) -> Result<Bytes> {
    let length = get_length(from)?;
    take(from, length)
}
