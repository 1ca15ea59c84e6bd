//! What two programs must agree on: reports, exit codes and names. It decides nothing about a resource.
//!
//! Sidecars keep running after an upgrade of the operator. So a report tolerates unknown fields, and a field that an
//! earlier release lacks is an `Option`. Reports are not trusted: their readers limit and sanitize them.

pub mod access;
pub mod backup;
pub mod canary;
pub mod checkpoint;
pub mod disk;
pub mod foreign;
pub mod keys;
pub mod lag;
pub mod pattern;
pub mod proxy;
pub mod secret_words;
pub mod shell;
pub mod trim;
pub mod versions;
pub mod volume_check;
pub mod worker;
