//! The client for a Rivven broker, with the workarounds that release 0.0.22 needs.
//!
//! | Item | Job |
//! |---|---|
//! | [`Connection`] | exchanges one request at a time, with or without TLS |
//! | [`Login`] | logs a connection in |
//! | [`tls`] | checks certificates, and builds the TLS configuration of a connection |
//! | [`Transport`] | is yours to implement: it chooses the connection, and decides whether to retry |
//! | [`Client`] | sends typed requests about topics, records and offsets through a transport |
//! | [`Reader`] | reads a partition, also across offsets at which the broker returns nothing |
//!
//! Errors are [`anyhow::Error`]s. Downcast one to [`Denied`], [`Refused`] or [`RateLimited`] to learn what the
//! broker answered.
//!
//! # Example
//!
//! This writes a record to the broker at `address`, and reads it back.
//!
//! ```
//! use std::time::Duration;
//!
//! use anyhow::Result;
//! use rivven_broker_client::{Client, Connection, Partition, Reader, Transport};
//! use rivven_protocol::{BatchRecord, Request, Response};
//!
//! const TIMEOUT: Duration = Duration::from_secs(30);
//!
//! /// One connection to one broker, without retries.
//! struct Direct(Connection);
//!
//! impl Transport for Direct {
//!     const READS_COMMITTED: bool = true;
//!
//!     async fn send(&mut self, _: Option<&Partition>, request: &Request) -> Result<Response> {
//!         self.0.exchange(request, TIMEOUT).await
//!     }
//! }
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<()> {
//! # use rivven_test_broker::{Broker, Config, config::Mode};
//! # let folder = tempfile::tempdir()?;
//! # let config = Config::for_tests(Mode::Standalone, "broker", folder.path());
//! # let no_peers = std::sync::Arc::new(|_: &str, _| ([127, 0, 0, 1], 0).into());
//! # let broker = Broker::start(config, no_peers).await?;
//! # let address = broker.addresses().client.to_string();
//! let connection = Connection::open(&address, None, "example", TIMEOUT).await?;
//! let mut client = Client::new(Direct(connection));
//!
//! client.create_topic("orders", 1).await?;
//! let partition = Partition { topic: "orders".into(), index: 0 };
//! let record = BatchRecord { key: None, value: "two coffees".into() };
//! client.publish(&partition, vec![record]).await?;
//!
//! let offsets = client.bounds(&partition).await?;
//! let mut reader = Reader::new(partition, offsets, None);
//! let records = reader.next(&mut client, 100).await?;
//! assert_eq!(records[0].value, "two coffees");
//! # Ok(())
//! # }
//! ```

pub mod access;
mod connection;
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
