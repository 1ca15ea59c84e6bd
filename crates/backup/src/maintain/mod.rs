//! Keeps an archive small, and checks that it can be restored.

pub(crate) mod compact;
mod expiry;
pub(crate) mod keep;
mod links;
pub(crate) mod prune;
pub(crate) mod read_back;
pub(crate) mod share;
pub mod verify;
