//! Connection limits for ports that any pod can reach.
//!
//! [`Slots`] limits the connections of one port, from each address and in all. At a limit it ends the oldest
//! connection of the address that has the most, so that one client cannot lock out the others. [`serve_http`]
//! serves HTTP within such limits.

mod http;
mod slots;

use rustix::process::{Resource, getrlimit, setrlimit};

pub use http::serve_http;
pub use slots::{Slot, Slots};

/// Each connection takes a file descriptor, and some container runtimes set a soft limit of 1024.
pub fn raise_file_limit() {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    if let Err(error) = setrlimit(Resource::Nofile, limit) {
        tracing::warn!("cannot raise the limit of open files: {error}");
    }
}
