//! Adds and removes brokers.
//!
//! Scale-out: brokers start, join one at a time, and receive replicas if the spec enables that. Scale-in
//! goes one broker at a time, from the highest: it is drained, observed empty twice, removed from the
//! cluster and stopped, and then its volume is handled.
//!
//! Only two things are stored: the replica moves, on the cluster, and the time since a broker has been
//! empty, on its claim. Each reconcile observes everything else again, so a spec that changes halfway
//! needs no special case.

mod guards;
mod leftovers;
mod members;
pub(crate) mod replicas;
pub(crate) mod scale_in;
mod scale_out;
mod writes;

pub use guards::GUARD_TABLE;
pub use scale_in::plan_in;
pub use scale_out::plan_out;
