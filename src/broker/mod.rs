//! The broker client: load, capabilities by version, requests and cached responses.
//!
//! Anybody who may create a `RivvenCluster` chooses what runs as its brokers, so responses are not
//! trusted: they have a memory budget, and text for a status, Event or log is cut to one line.
//!
//! Each folder imports only from the rows below it:
//!
//! | Folder | Purpose |
//! |---|---|
//! | `operations` | what the rest of the operator asks of brokers |
//! | `cache` | cached responses |
//! | `http` | calls over HTTP |
//! | `calls` | addresses, and calls over the client protocol |
//! | `requests` | the requests of that protocol |
//! | `wire` | one connection |
//! | the files beside this one | errors, credentials, capabilities and expiry |

mod cache;
mod calls;
pub mod capabilities;
mod error;
pub(crate) mod expiry;
mod http;
mod operations;
mod remembered;
mod requests;
mod text;
pub mod tls;
mod token;
pub mod topic_config;
mod wire;

pub use self::cache::brokers::Brokers;
pub(crate) use self::cache::brokers::connector_stats;
pub use self::cache::groups::{Lags, TopicLag};
pub use self::cache::listing::Listing;
pub use self::calls::access::{Access, BrokerAddress};
pub use self::calls::caller::CallObserver;
pub use self::capabilities::{as_reported, capabilities, capabilities_of};
pub use self::error::Error;
pub use self::http::admin::Member;
pub(crate) use self::http::worker::{BrokerStart, ConnectorStats};
pub(crate) use self::operations::canary::CanaryTopic;
pub use self::operations::exchange::{exchange, first_records};
pub use self::operations::health::Inquiry;
pub(crate) use self::operations::lag::{SinkTopics, measure_lags};
pub(crate) use self::operations::lookup::Lookup;
pub(crate) use self::operations::offsets::{Start, commit_start_offsets};
pub(crate) use self::operations::positions::{GroupOffsets, committed_offsets, next_record};
pub(crate) use self::operations::reports::{follower_status, load, proxy_status};
pub use self::remembered::Freshness;
pub use self::requests::descriptions::TopicState;
pub use self::tls::{Certificate, Tls};
pub use self::token::Token;
pub use self::wire::login::Login;
pub(crate) use cache::brokers::Load;
pub use rivven_broker_client::redact::without_secrets;
