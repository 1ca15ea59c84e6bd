//! Keeps an archive small, and checks that it can be restored.

pub(crate) mod compact;
pub mod prune;
pub mod verify;
