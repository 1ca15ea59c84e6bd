//! Adds and removes brokers.
//!
//! Scale-out: brokers start, join one after the other, and receive replicas if the spec asks for
//! that. Scale-in: the highest broker first, one at a time, each is drained, seen empty twice,
//! leaves the cluster and stops, and its volume follows.
//!
//! Only two things are stored: on the cluster, which replicas are being moved, and on a claim,
//! since when its broker has been empty. Everything else is observed anew, so a spec that changes
//! half way needs no special case.

mod guards;
mod leftovers;
mod members;
pub(crate) mod replicas;
pub(crate) mod scale_in;
mod scale_out;
mod writes;

pub use guards::GUARDS;
pub use scale_in::{plan_in, plan_in_with};
pub use scale_out::{plan_out, plan_out_with};
