//! Limits what a login, and all logins of a guest namespace, take of the broker.
//!
//! Each login has an account for each direction. A request waits until the earlier ones are paid, and then adds its own
//! size: that of a publish, or of a fetched page. One task for each account pays in small slices, so that the logins of
//! a namespace take turns, however many connections each has.

mod account;
mod bucket;
mod connections;
mod limits;
mod pages;
mod patience;
mod storage;

pub(crate) use account::{Quotas, Ticket};
pub(crate) use connections::Connected;
pub(crate) use pages::Pages;
pub(crate) use patience::Patience;
pub(crate) use storage::{Growth, Storage};
