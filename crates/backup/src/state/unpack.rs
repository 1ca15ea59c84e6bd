//! Unpacks blocks of records on several processors, and passes them on in their order.

use std::collections::VecDeque;
use std::ops::Range;

use anyhow::Result;
use tokio::task::{JoinHandle, spawn_blocking};

use crate::format::Record;
use crate::format::avro::{Block, Blocks};

/// So many blocks are under way,
const AHEAD: usize = 8;
/// of at most this size. A larger one is unpacked when it is its turn, so that memory stays bounded.
const LARGEST_AHEAD: usize = 3 << 19;

/// What is made of the records of a block, on the thread that has unpacked them.
pub(super) type Convert<T> = fn(&[Record]) -> Result<T>;

struct Job<T> {
    partition: usize,
    offsets: Range<u64>,
    block: Block,
    /// `None`: the block is too large.
    converted: JoinHandle<Result<Option<T>>>,
}

pub(super) struct Unpacker<T, F> {
    convert: Convert<T>,
    take: F,
    jobs: VecDeque<Job<T>>,
}

impl<T: Send + 'static, F: FnMut(usize, T) -> Result<()>> Unpacker<T, F> {
    pub fn new(convert: Convert<T>, take: F) -> Self {
        Self {
            convert,
            take,
            jobs: VecDeque::new(),
        }
    }

    /// Adds the records of a partition that have these offsets.
    pub async fn add(
        &mut self,
        partition: usize,
        offsets: Range<u64>,
        mut blocks: Blocks,
    ) -> Result<()> {
        while let Some(block) = blocks.next_block().transpose()? {
            self.pass_on(AHEAD - 1).await?;
            let (convert, packed, wanted) = (self.convert, block.clone(), offsets.clone());
            let is_large = block.size() > LARGEST_AHEAD;
            let converted = spawn_blocking(move || {
                let records = packed.records_within(LARGEST_AHEAD)?;
                records
                    .map(|all| convert(&within(all, &wanted)))
                    .transpose()
            });
            self.jobs.push_back(Job {
                partition,
                offsets: offsets.clone(),
                block,
                converted,
            });
            // Each such block may keep a file of its own in memory.
            if is_large {
                self.pass_on(0).await?;
            }
        }
        Ok(())
    }

    /// Passes on all but the newest `left` blocks.
    pub async fn pass_on(&mut self, left: usize) -> Result<()> {
        while self.jobs.len() > left
            && let Some(job) = self.jobs.pop_front()
        {
            let converted = match job.converted.await?? {
                Some(converted) => converted,
                None => (self.convert)(&within(job.block.records()?, &job.offsets))?,
            };
            (self.take)(job.partition, converted)?;
        }
        Ok(())
    }
}

fn within(mut records: Vec<Record>, offsets: &Range<u64>) -> Vec<Record> {
    records.retain(|record| offsets.contains(&record.offset));
    records
}
