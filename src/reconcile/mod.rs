//! The parts of a reconcile that all kinds share.

pub(crate) mod context;
mod faults;
pub(crate) mod isolation;
pub(crate) mod jobs;
mod retry;
pub(crate) mod slots;
