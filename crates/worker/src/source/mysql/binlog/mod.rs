//! Decodes the content of the binary log. It does no I/O and imports nothing else of the worker, so
//! the tests can feed it any bytes.
//!
//! The library only splits the log into events. Its own decoder of rows cannot skip a value, reads
//! some times wrongly, and knows neither MariaDB's compression nor SQL types in JSON.

mod alter;
mod bytes;
pub(crate) mod charset;
mod column;
pub(crate) mod definition;
pub(crate) mod effect;
pub(crate) mod event;
mod field_type;
pub(crate) mod foreign_keys;
pub(crate) mod gtid;
mod json;
pub(crate) mod map;
pub(crate) mod rows;
pub(crate) mod scalars;
pub(crate) mod statement;
mod tokens;
pub(crate) mod values;
