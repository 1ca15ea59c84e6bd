//! Opens a connection to a broker, and explains why one has failed.

use std::io::{self, ErrorKind};
use std::time::Duration;

use anyhow::Result;
use rivven_broker_client::{Connection, RateLimited};

use crate::config;
use crate::status::Role;
use crate::tls::{Mode, Tls};

pub(super) async fn open(address: &str, config: &config::Broker, role: Role) -> Result<Connection> {
    let settings = &config.tls;
    let files = Tls {
        ca_cert_path: settings.ca_path.clone(),
        client_cert_path: settings.cert_path.clone(),
        client_key_path: settings.key_path.clone(),
        ..Tls::default()
    };
    let tls = match (settings.enabled, settings.insecure) {
        (false, _) => None,
        (true, true) => Some(files.client_config(Mode::Require)?),
        (true, false) => Some(files.client_config(Mode::VerifyFull)?),
    };
    let tls = tls.map(|tls| (tls, settings.server_name.as_deref()));
    let limit = Duration::from_millis(config.connection_timeout_ms);
    // The proxy hides the records after an open transaction from most clients. It knows a source by this name
    // and shows it all, because a source would take its own hidden records for lost.
    let name = match role {
        Role::Source => "rivven-worker-source",
        Role::Sink => "rivven-worker",
    };
    let mut connection = Connection::open(address, tls, name, limit).await?;
    if let Some(login) = &config.login {
        login.log_in(&mut connection, limit).await?;
    }
    Ok(connection)
}

fn io_cause(error: &anyhow::Error) -> Option<&io::Error> {
    error.chain().find_map(|cause| cause.downcast_ref())
}

/// Whether the other side has closed the connection.
pub(crate) fn is_closed(error: &anyhow::Error) -> bool {
    io_cause(error).is_some_and(|io| {
        matches!(
            io.kind(),
            ErrorKind::ConnectionReset | ErrorKind::BrokenPipe | ErrorKind::UnexpectedEof
        )
    })
}

pub(super) fn is_tls_error(error: &anyhow::Error) -> bool {
    error
        .chain()
        .any(<dyn std::error::Error>::is::<rustls::Error>)
        || io_cause(error)
            .and_then(io::Error::get_ref)
            .is_some_and(<dyn std::error::Error + Send + Sync>::is::<rustls::Error>)
}

/// Suggests a cause, because a broker that rejects a certificate or plaintext often just disconnects.
pub(super) fn advice(error: &anyhow::Error, address: &str, tls: bool) -> String {
    let is_closed = is_closed(error);
    if error.is::<RateLimited>() {
        format!(
            "the broker {address} limits the rate of requests; if this goes on, use more workers"
        )
    } else if is_tls_error(error) {
        format!(
            "TLS with the broker {address} failed; see the condition CertificateValid of the RivvenCluster and of the RivvenConnect, and check spec.tls of both"
        )
    } else if is_closed && tls {
        format!(
            "the broker {address} closed the connection; unless it restarts, check that it accepts the certificate in spec.tls of the RivvenConnect"
        )
    } else if is_closed {
        format!(
            "the broker {address} closed the connection; unless it restarts, check whether the RivvenConnect needs spec.tls, or whether there are too many connections from this address"
        )
    } else {
        format!("the broker {address} is unavailable; check that it runs")
    }
}
