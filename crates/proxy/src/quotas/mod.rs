//! Limits the bytes a second that a login, and all logins of a namespace, produce and consume.
//!
//! Each login has an account for each direction. A publish adds its size to the account, and waits until that is paid.
//! The size of a page is known only afterwards, so a fetch waits until the earlier pages are paid. One task for each
//! account pays in small slices, so that the logins of a namespace take turns, however many connections each has.

mod account;
mod bucket;
mod pages;

pub(crate) use account::{Quotas, Ticket};
pub(crate) use pages::Pages;
