//! What an archive knows of the broker at one time: a restore point, and the journal after it.

mod bases;
mod canary;
pub(crate) mod changes;
mod coverage;
mod damage;
mod deletions;
mod history;
mod load;
pub mod loss;
mod next;
mod read;
mod replay;
mod reused;
mod unpack;

pub(crate) use history::History;
pub(crate) use read::{Moment, PARTITION_AHEAD, Restorable};
pub(crate) use replay::State;
