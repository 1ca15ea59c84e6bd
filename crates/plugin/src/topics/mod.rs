//! The commands for records and consumer groups. They talk to the brokers through a forwarded port.

mod access;
mod catalog;
pub mod consume;
mod format;
pub mod groups;
mod position;
pub mod produce;
pub mod rewind;
mod sinks;
mod tunnel;
