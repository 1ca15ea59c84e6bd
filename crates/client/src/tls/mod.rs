//! TLS to a broker: the checks of its certificate, and the configuration of its clients.
//!
//! Each error is a sentence with the file, the cause and the remedy. None contains the current time,
//! because an error that changes is logged and reported again.

mod config;
mod explain;
mod fields;
mod presented;

pub use config::{Identity, client_config, provider, roots};
pub use presented::Presented;
