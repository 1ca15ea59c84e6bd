//! Where records are saved: a folder, or a bucket of S3, Google Cloud Storage or Azure.
//!
//! ```text
//! data/TOPIC/PARTITION/EPOCH/FROM-NEXT-RECORDS-SHA256-TIMESTAMP.avro
//! points/TIME.json
//! losses/TIME.lost, losses/TIME.confirmed
//! missed/NUMBER-RECORDS-HASH.json, missed/NUMBER.confirmed
//! damage/PATH.found, ….replaced, ….reported
//! journal/BACKUP[@GENERATION]/FIRST-LAST-HEADER-HASH.step, ….compacted
//! owners/NUMBER-UID[@GENERATION].owner
//! owners/GENERATION.generation, ….started, ….abandoned, ….expired
//! runs/TIME.ID.deleting, runs/TIME.ID.naming
//! ```

mod ahead;
mod buffer;
mod cache;
pub(crate) mod damage;
mod files;
pub(crate) mod generations;
pub(crate) mod journal;
pub(crate) mod manifest;
pub(crate) mod missed;
pub(crate) mod owner;
mod points;
mod records;
pub(crate) mod runs;
pub(crate) mod skipped;
pub(crate) mod superseded;
mod unfinished;
mod unreadable;
pub(crate) mod upload;
pub(crate) mod voucher;

pub(crate) use ahead::ahead;
pub use files::{Archive, Stored};
pub(crate) use files::{
    DATA, Damaged, Fingerprint, Harm, Versions, if_allowed, intact, parse_full_path,
    parse_point_path, path, point_path,
};
pub(crate) use records::{BYTES_AHEAD, largest_file};
pub(crate) use unreadable::LONGEST_OUTAGE;
