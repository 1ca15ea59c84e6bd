//! Where records are saved: a folder, or a bucket of S3, Google Cloud Storage or Azure.
//!
//! ```text
//! data/TOPIC/PARTITION/EPOCH/FROM-NEXT-RECORDS-SHA256-TIMESTAMP.avro
//! points/TIME.json
//! losses/TIME.lost, losses/TIME.confirmed
//! missed/NUMBER-RECORDS-HASH.json, missed/NUMBER.confirmed
//! journal/BACKUP/FIRST-LAST-HEADER-HASH.step, ….compacted
//! owners/GENERATION-UID.owner
//! runs/TIME.ID.deleting, runs/TIME.ID.naming
//! ```

mod buffer;
mod files;
pub(crate) mod journal;
pub(crate) mod manifest;
pub(crate) mod missed;
pub(crate) mod owner;
mod records;
pub(crate) mod runs;
pub(crate) mod upload;

pub use files::{Archive, Damaged, Epochs, Stored, sha256};
pub(crate) use files::{DATA, intact, parse_path, path, point_path};
