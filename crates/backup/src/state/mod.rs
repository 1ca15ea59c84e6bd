//! What an archive knows of the broker at one time: a restore point, and the journal after it.

pub(crate) mod changes;
mod history;
mod load;
pub mod loss;
mod read;
mod replay;
mod unpack;

pub(crate) use history::History;
pub(crate) use read::{Moment, Restorable};
pub(crate) use replay::State;
