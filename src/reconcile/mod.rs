//! The parts of a reconcile that all kinds share.

pub(crate) mod context;
pub(crate) mod isolation;
pub(crate) mod jobs;
pub(crate) mod retry;
pub(crate) mod slots;
