//! Adds the records of a broker to an archive: once, or continuously.

mod admission;
pub mod create;
pub(crate) mod follow;
mod held;
