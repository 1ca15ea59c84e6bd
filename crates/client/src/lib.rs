//! The client for a Rivven broker, with the workarounds that release 0.0.22 needs.

pub mod access;
mod connection;
pub mod disk;
mod error;
mod login;
pub mod net;
pub mod pack;
pub mod pem;
mod reader;
pub mod redact;
mod requests;
pub mod scram;
pub mod tls;
pub mod topic;
pub mod wire;

pub use connection::Connection;
pub use error::{Class, Denied, RateLimited, Refused};
pub use login::Login;
pub use reader::Reader;
pub use requests::{COMMITS_PER_FLUSH, Client, END_OF_GAP, Transport, UNEXPECTED};
pub use topic::Partition;
