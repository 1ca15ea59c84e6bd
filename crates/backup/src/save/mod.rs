//! Adds the records of a broker to an archive: once, or continuously.

pub mod create;
pub(crate) mod follow;
