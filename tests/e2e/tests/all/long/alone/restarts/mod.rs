//! What applications see when the only broker restarts, and for how long.

mod applications;
mod benchmark;
mod history;
mod tunnel;
mod upgrade;
mod with_python_client;
