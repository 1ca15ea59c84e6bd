//! Where records are saved: a folder, or a bucket of S3, Google Cloud Storage or Azure.
//!
//! ```text
//! data/TOPIC/PARTITION/EPOCH/FROM-NEXT-RECORDS-SHA256-TIMESTAMP.avro
//! points/TIME.json
//! losses/TIME.lost, losses/TIME.confirmed
//! missed/NUMBER-RECORDS-HASH.json, missed/NUMBER.confirmed
//! journal/BACKUP[@GENERATION]/FIRST-LAST-HEADER-HASH.step, ….compacted
//! owners/NUMBER-UID[@GENERATION].owner
//! owners/GENERATION.generation, ….started, ….abandoned, ….expired
//! runs/TIME.ID.deleting, runs/TIME.ID.naming
//! ```

mod buffer;
mod files;
pub(crate) mod generations;
pub(crate) mod journal;
pub(crate) mod manifest;
pub(crate) mod missed;
pub(crate) mod owner;
mod points;
mod records;
pub(crate) mod runs;
pub(crate) mod superseded;
pub(crate) mod upload;
pub(crate) mod voucher;

pub use files::{Archive, Damaged, Epochs, Stored, sha256};
pub(crate) use files::{DATA, intact, parse_path, path, point_path};
pub(crate) use points::BARRIER;
