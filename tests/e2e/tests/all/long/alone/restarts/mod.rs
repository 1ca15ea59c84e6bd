//! What applications see when the only broker restarts, and for how long.

mod applications;
mod benchmark;
pub(super) mod history;
pub(super) mod tunnel;
mod with_python_client;
