//! Records, restore points and the choice of topics, and how they are encoded. Nothing here does I/O.

pub mod avro;
pub(crate) mod canary;
pub(crate) mod deflate;
pub(crate) mod generation;
pub mod point;
pub(crate) mod ranges;
mod record;
pub(crate) mod selection;
pub(crate) mod topics;

pub use record::Record;
