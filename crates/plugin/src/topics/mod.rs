//! The commands for records and consumer groups. They talk to the brokers through a forwarded port.

pub mod access;
pub mod catalog;
pub mod consume;
pub mod delete_group;
mod format;
pub mod forwarder;
pub mod groups;
pub mod list;
mod position;
pub mod produce;
pub mod rewind;
mod sinks;
pub mod tunnel;
