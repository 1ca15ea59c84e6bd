//! The client for brokers: how one is reached, what its version can do, what it says, and what may
//! be asked of it.
//!
//! Anybody who may create a `RivvenCluster` chooses what runs as its brokers, so nothing that a
//! broker answers is trusted: it has a budget, and what goes on into a status, an Event or the log
//! is one short line.
//!
//! From the bottom up, each imports only from those before it:
//!
//! | Files | What |
//! |---|---|
//! | `text`, `secrets`, `error`, `token`, `pem`, `tls` | what is said, believed and kept secret |
//! | `budget`, `footprint`, `stream`, `connection`, `login` | one connection of the client protocol |
//! | `access`, `request`, `descriptions`, `topic_changes`, `record_requests`, `canary_requests` | where a broker is, and what it can be asked |
//! | `session`, `caller`, `sessions` | calls over the client protocol |
//! | `worker`, `http`, `admin` | calls over HTTP |
//! | `remembered`, `listing`, `groups`, `brokers` | all brokers, and what each answered last |
//! | `health`, `topics`, `retention`, `controller`, `canary` | what the operator does with them |

mod access;
mod admin;
mod brokers;
mod budget;
mod caller;
mod canary;
mod canary_requests;
pub mod capabilities;
mod connection;
mod controller;
mod descriptions;
mod error;
mod exchange;
mod footprint;
mod groups;
mod health;
mod http;
mod listing;
mod login;
mod pem;
mod record_requests;
mod remembered;
mod request;
mod retention;
mod secrets;
mod session;
mod sessions;
mod sizes;
mod stream;
mod text;
pub mod tls;
mod token;
mod topic_changes;
pub mod topic_config;
mod topics;
mod worker;

pub use access::{Access, BrokerAddress};
pub use admin::Member;
pub use brokers::Brokers;
pub use caller::CallObserver;
pub(crate) use canary::CanaryTopic;
pub use capabilities::{as_reported, capabilities, capabilities_of};
pub use descriptions::TopicState;
pub use error::Error;
pub use exchange::exchange;
pub use health::Inquiry;
pub use listing::Listing;
pub use login::Login;
pub use remembered::Freshness;
pub use secrets::without_secrets;
pub use tls::{Certificate, Tls};
pub use token::Token;
