//! Saves the records of a Rivven broker into one archive that grows, and brings them back.
//!
//! An [`archive`] holds files of records, which are never changed, and small restore points that
//! name them. [`create`] adds to it, [`volume`] writes what a broker starts on, [`publish`] writes
//! into a broker that runs. [`verify`] checks an archive, and [`keep`] prunes it.
//!
//! Each folder imports only from the rows below it:
//!
//! | Folders | Purpose |
//! |---|---|
//! | `cli` | the commands |
//! | `save` | adds to an archive, once or continuously |
//! | `restore`, `maintain` | brings records back; prunes, compacts and verifies |
//! | `state` | what an archive holds at one time, and how the broker differs from that |
//! | `archive`, `broker` | reads and writes the files of an archive, and the records of a broker |
//! | `format`, `store` | encodings and plain types; folders and buckets |

pub mod archive;
pub mod broker;
#[doc(hidden)]
pub mod cli;
mod failure;
mod format;
mod maintain;
pub mod progress;
mod restore;
mod save;
mod state;
mod store;

pub use format::{Record, avro, point, topics};
pub use maintain::{prune as keep, verify};
pub use restore::{publish, volume};
pub use save::create;
pub use state::loss;

/// Reads a partition from one offset to another.
pub mod reader {
    pub use crate::broker::reader::Reader;
}
