//! Connection limits for ports that any pod can reach.

mod http;
mod slots;

pub use http::serve_http;
pub use slots::{Slot, Slots};
