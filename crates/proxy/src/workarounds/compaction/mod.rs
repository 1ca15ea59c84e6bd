//! Faults: the broker compacts a partition in memory, however large it is, and copies a segment whether
//! or not the disk has room. It later appends to a copy that has failed, and replaces the segment with
//! it, which loses records.
//!
//! So the proxy keeps the requested policies, and gives the broker `compact` only while that is safe,
//! and no consumer group is waited for.
//!
//! Bound: a policy for each compacted topic, and a sample of each of their segments.

mod cost;
mod guard;
mod memory_limit;
mod policies;
mod sample;
mod waits;

pub(super) use guard::Guard;
pub(super) use policies::{CLEANUP_POLICY, Policies, compacts};
