//! Writes the records of a partition into files of the archive.

use anyhow::Result;
use bytes::Bytes;
use tokio::task::JoinHandle;

use super::buffer::UNPOOLED;
use super::files::{Archive, Stored};
use super::runs;
use crate::format::Record;
use crate::format::avro::Writer;
use crate::format::point::{File, Partition, sha256};

/// A file is ended when it has this size, and a run that is killed loses no more than that.
pub(crate) const FILE: usize = 8 << 20;

#[derive(Clone, Copy)]
pub(crate) struct Encoding {
    /// Of the compression.
    level: u32,
    salt: Option<u64>,
}

impl Encoding {
    /// The same records give the same file, which concurrent runs then share.
    pub fn repeatable(level: u32) -> Self {
        Self { level, salt: None }
    }

    /// No file gets the name of one that a prune is about to delete, or that is damaged.
    pub fn unique(level: u32) -> Self {
        Self {
            level,
            salt: Some(runs::random()),
        }
    }
}

/// A file that grows.
pub(crate) struct Draft {
    from: u64,
    pub next: u64,
    records: u64,
    timestamp: i64,
    encoding: Encoding,
    writer: Writer,
}

impl Draft {
    pub fn new((topic, partition): (&str, u32), from: u64, encoding: Encoding) -> Self {
        let (partition, salt) = (
            partition.to_string(),
            encoding.salt.map(|salt| salt.to_string()),
        );
        let mut about = vec![("rivven.topic", topic), ("rivven.partition", &partition)];
        about.extend(salt.as_deref().map(|salt| ("rivven.salt", salt)));
        Self {
            from,
            next: from,
            records: 0,
            timestamp: 0,
            encoding,
            writer: Writer::new(&about, encoding.level).with_capacity(UNPOOLED),
        }
    }

    pub fn add(&mut self, records: &[Record]) -> Result<()> {
        for record in records {
            self.writer.add(record)?;
            self.next = record.offset + 1;
            self.timestamp = record.timestamp;
            self.records += 1;
        }
        Ok(())
    }

    pub fn size(&self) -> usize {
        self.writer.size()
    }

    pub fn finish(self) -> Result<(File, Bytes)> {
        let Self {
            from,
            next,
            records,
            timestamp,
            writer,
            ..
        } = self;
        let content = writer.finish()?;
        Ok((
            File {
                from,
                next,
                records,
                timestamp,
                sha256: sha256(&content),
            },
            content,
        ))
    }
}

/// Files on their way into the archive, one after the other: a file is there only if those before
/// it are.
pub(crate) struct Uploads<'a> {
    archive: &'a Archive,
    of: (&'a str, u32),
    epoch: u32,
    files: Vec<Stored>,
    last: Option<JoinHandle<Result<Stored>>>,
}

impl<'a> Uploads<'a> {
    /// Continues after `files`.
    pub fn new(archive: &'a Archive, of: (&'a str, u32), epoch: u32, files: Vec<Stored>) -> Self {
        Self {
            archive,
            of,
            epoch,
            files,
            last: None,
        }
    }

    /// Returns the draft for the next records.
    pub async fn add_if_full(&mut self, draft: Draft) -> Result<Draft> {
        if draft.size() < FILE {
            return Ok(draft);
        }
        let next = Draft::new(self.of, draft.next, draft.encoding);
        self.add(draft).await?;
        Ok(next)
    }

    pub async fn finish(self, draft: Draft, (start, end): (u64, u64)) -> Result<Partition> {
        let (archive, of, epoch) = (self.archive, self.of, self.epoch);
        let files = self.into_files(draft).await?;
        let mut partition = partition_of(epoch, &files, (start, end));
        partition.records = archive.before(of, &partition, end).await?;
        Ok(partition)
    }

    /// Uploads the last file, and returns all.
    pub async fn into_files(mut self, draft: Draft) -> Result<Vec<Stored>> {
        if draft.records > 0 {
            self.add(draft).await?;
        }
        self.wait().await?;
        Ok(self.files)
    }

    async fn add(&mut self, draft: Draft) -> Result<()> {
        self.wait().await?;
        let (archive, epoch) = (self.archive.clone(), self.epoch);
        let (topic, partition) = (self.of.0.to_owned(), self.of.1);
        self.last = Some(tokio::spawn(async move {
            let (file, content) = draft.finish()?;
            let bytes = content.len() as u64;
            archive
                .save((&topic, partition), epoch, &file, content)
                .await?;
            Ok(Stored { file, bytes })
        }));
        Ok(())
    }

    async fn wait(&mut self) -> Result<()> {
        if let Some(last) = self.last.take() {
            self.files.push(last.await??);
        }
        Ok(())
    }
}

/// A partition with these files, whose records are not counted yet.
pub(crate) fn partition_of(epoch: u32, files: &[Stored], (start, end): (u64, u64)) -> Partition {
    Partition {
        epoch,
        start,
        end,
        bytes: files.iter().map(|stored| stored.bytes).sum(),
        files: files.iter().map(|stored| stored.file.clone()).collect(),
        ..Partition::default()
    }
}
