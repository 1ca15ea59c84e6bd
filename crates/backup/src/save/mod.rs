//! Adds the records of a broker to an archive: once, or continuously.

mod admission;
mod chain;
mod compacted;
pub(crate) mod create;
pub(crate) mod follow;
mod gaps;
mod held;
pub(crate) mod leftovers;
mod partition;
pub(crate) mod repair;
