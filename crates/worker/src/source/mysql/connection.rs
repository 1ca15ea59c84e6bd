//! Connects to MySQL or MariaDB.

use std::time::Duration;

use anyhow::{Context, Result};
use mysql_async::{ClientIdentity, Conn, DriverError, Error, OptsBuilder, SslOpts};

use super::config::Config;
use crate::source::{address, existing_name};
use crate::tls::Mode;

/// The limit of the protocol. The server sends every event, also those of other tables.
const MAX_PACKET_BYTES: usize = 1 << 30;
/// The server sends a heartbeat every second, so a silence this long is a dead connection.
pub(crate) const READ_TIMEOUT: Duration = Duration::from_mins(2);
/// Lifts the server's limits for this session, which must also survive a broker restart. Text is
/// returned in each column's own character set, as in the binary log.
const SESSION: &str = "SET NAMES utf8mb4, character_set_results = NULL, time_zone = '+00:00',
    sql_mode = 'ALLOW_INVALID_DATES', autocommit = 1, completion_type = 0, sql_quote_show_create = 1,
    sql_select_limit = 18446744073709551615, max_join_size = 18446744073709551615, sql_big_selects = 1,
    net_write_timeout = 600, wait_timeout = 2147483, lock_wait_timeout = 60
    /*!50708 , max_execution_time = 0 */
    /*!80030 , show_gipk_in_create_table_and_information_schema = 1 */
    /*M!100500 , max_statement_time = 0, idle_transaction_timeout = 0,
        idle_readonly_transaction_timeout = 0, system_versioning_asof = DEFAULT */";

/// Fails if the server does not answer.
pub(crate) async fn with_timeout<T>(query: impl Future<Output = Result<T>>) -> Result<T> {
    let result = tokio::time::timeout(READ_TIMEOUT, query).await;
    result.context("MySQL does not answer; check that it runs")?
}

/// The number of an error that the server has sent.
pub(crate) fn error_code(error: &anyhow::Error) -> Option<u16> {
    match error.downcast_ref() {
        Some(Error::Server(error)) => Some(error.code),
        _ => None,
    }
}

/// Whether a query or its connection has failed, as opposed to a request to the broker.
pub(crate) fn is_driver_error(error: &anyhow::Error) -> bool {
    error.is::<Error>()
}

pub(crate) fn quote(identifier: &str) -> String {
    format!("`{}`", identifier.replace('`', "``"))
}

pub(crate) async fn connect(config: &Config) -> Result<Conn> {
    let options = OptsBuilder::default()
        .ip_or_hostname(&config.host)
        .tcp_port(config.port())
        .pass(config.password.as_ref())
        .prefer_socket(false)
        .max_allowed_packet(Some(MAX_PACKET_BYTES))
        // Otherwise the library queries this value before `SESSION` has lifted the time limit of queries.
        .wait_timeout(Some(2_147_483))
        .tcp_keepalive(Some(Duration::from_secs(30)))
        .init(vec![SESSION]);
    let mode = config.tls.mode_or(Mode::Prefer);
    let tls = tls_options(config, mode)?;
    let connect = existing_name::log_in([&config.user], |[user]| {
        let plain = options.clone().user(Some(user));
        let with_tls = plain.clone().ssl_opts(tls.clone());
        async move {
            match Conn::new(with_tls).await {
                Err(Error::Driver(DriverError::NoClientSslFlagFromServer))
                    if mode == Mode::Prefer =>
                {
                    Ok(Conn::new(plain).await?)
                }
                result => Ok(result?),
            }
        }
    });
    let result =
        tokio::time::timeout(Duration::from_secs(config.connect_timeout_secs), connect).await;
    result.context("timed out").flatten().map_err(|error| {
        let password = config.password.as_deref().unwrap_or_default();
        let is_refused = error_code(&error).is_some();
        let advice = address::advice(is_refused, password, "user, password and tls");
        error.context(format!("cannot connect to MySQL; {advice}"))
    })
}

fn tls_options(config: &Config, mode: Mode) -> Result<Option<SslOpts>> {
    let identity = config
        .tls
        .identity()?
        .map(|(certificate, key)| ClientIdentity::new(certificate.into(), key.into()));
    let options = SslOpts::default().with_client_identity(identity);
    Ok(match mode {
        Mode::Disable => None,
        Mode::Prefer | Mode::Require => Some(options.with_danger_accept_invalid_certs(true)),
        Mode::VerifyCa | Mode::VerifyFull => {
            let roots = config
                .tls
                .roots()?
                .into_iter()
                .map(|root| root.to_vec().into());
            // The library skips a wrong name only if the error's text has this word, which rustls no
            // longer prints. But it prints the expected name, and only after the chain is verified.
            let any_name = (mode == Mode::VerifyCa).then_some("NotValidForName.invalid");
            Some(
                options
                    .with_danger_skip_domain_validation(any_name.is_some())
                    .with_danger_tls_hostname_override(any_name)
                    .with_disable_built_in_roots(true)
                    .with_root_certs(roots.collect()),
            )
        }
    })
}
