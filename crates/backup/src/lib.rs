//! Saves the records of a Rivven broker into one archive that grows, and brings them back.
//!
//! An [`archive`] holds files of records, which are never changed, and small restore points that
//! name them. The library is internal: what is public serves the program and its tests.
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
pub mod cli;
mod failure;
pub mod format;
pub mod maintain;
mod progress;
mod restore;
mod save;
pub mod state;
mod store;
