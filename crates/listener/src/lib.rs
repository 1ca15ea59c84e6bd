//! Connection limits for ports that any pod can reach.
//!
//! [`Slots`] limits the connections of one port, from each address and in all. At a limit it ends the oldest
//! connection of the address that has the most, so that one client cannot lock out the others. [`serve_http`]
//! serves HTTP within such limits.

mod http;
mod slots;

pub use http::serve_http;
pub use slots::{Slot, Slots};
