//! Faults: the broker forgets `DeleteRecords` at a restart, and a new topic gets the records of a deleted
//! one with its name.
//!
//! So the proxy saves where each partition starts, and repeats the deletion before a client can see that the
//! broker has forgotten it.
//!
//! Bound: two offsets for each partition that has a folder on the volume, and the names of the managed topics.

mod repeat;
mod requests;
mod store;

pub(super) use requests::Deletions;
pub(crate) use requests::managed_topics;
