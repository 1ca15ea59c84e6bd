//! TCP connections, with or without TLS.

pub(crate) use rivven_broker_client::net::{Stream, connect, start_tls};
