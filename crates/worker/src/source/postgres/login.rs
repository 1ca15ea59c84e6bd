//! Connects to PostgreSQL, and turns off the settings of the server that would disturb the source.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use bytes::BytesMut;
use postgres_protocol::authentication::md5_hash;
use postgres_protocol::authentication::sasl::{
    ChannelBinding, SCRAM_SHA_256, SCRAM_SHA_256_PLUS, ScramSha256,
};
use postgres_protocol::message::backend::Message;
use postgres_protocol::message::frontend;
use rivven_broker_client::net::{self, Stream};
use sha2::{Digest, Sha256, Sha384, Sha512};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use x509_cert::Certificate;
use x509_cert::der::Decode;

use super::config::{Binding, Config};
use super::connection::{Connection, Purpose, sqlstate};
use super::publication;
use crate::source::{address, existing_name};
use crate::tls::Mode;

pub(crate) const POOLER: &str = "connect directly, because replication does not pass a pooler";
const SESSION: [(&str, &str); 12] = [
    ("application_name", "rivven-worker"),
    // Values have one format, whatever the server's defaults are.
    ("client_encoding", "UTF8"),
    ("DateStyle", "ISO"),
    ("IntervalStyle", "postgres"),
    ("TimeZone", "UTC"),
    ("bytea_output", "hex"),
    ("extra_float_digits", "3"),
    // A copy takes as long as it needs, and fails if a policy would hide rows.
    ("statement_timeout", "0"),
    ("idle_in_transaction_session_timeout", "0"),
    ("row_security", "off"),
    // The application's statements would queue behind a lock for which the source waits.
    ("lock_timeout", "200ms"),
    // Compiling a query of the catalog takes longer than running it.
    ("jit", "off"),
];

impl Connection {
    pub(crate) async fn open(config: &Config, purpose: Purpose) -> Result<Self> {
        let timeout = Duration::from_secs(config.connect_timeout_secs);
        let open = async {
            let names = [&config.user, &config.database];
            let mut connection = existing_name::log_in(names, |[user, database]| {
                Box::pin(log_in(config, user, database, purpose))
            })
            .await?;
            publication::decide_name(&mut connection, config).await?;
            anyhow::Ok(connection)
        };
        let result = tokio::time::timeout(timeout, open).await;
        result.context("timed out").flatten().map_err(|error| {
            let advice = match sqlstate(&error) {
                // PgBouncer refuses the startup settings with this error code.
                "08P01" => POOLER.to_owned(),
                sqlstate => address::advice(
                    !sqlstate.is_empty(),
                    &config.password,
                    "user, password and database",
                ),
            };
            error.context(format!("cannot connect to PostgreSQL; {advice}"))
        })
    }
}

async fn log_in(
    config: &Config,
    user: &str,
    database: &str,
    purpose: Purpose,
) -> Result<Connection> {
    let stream = connect(config).await?;
    let is_encrypted = matches!(stream, Stream::Right(_));
    let mut awaits_binding = config.channel_binding == Binding::Require;
    let mechanism = if awaits_binding {
        SCRAM_SHA_256_PLUS
    } else {
        SCRAM_SHA_256
    };
    let binding = if awaits_binding {
        ChannelBinding::tls_server_end_point(certificate_hash(&stream)?)
    } else {
        ChannelBinding::unsupported()
    };
    let mut connection = Connection::new(stream);
    let mut parameters = vec![("user", user), ("database", database)];
    parameters.extend(SESSION);
    if purpose == Purpose::Replication {
        parameters.push(("replication", "database"));
    }
    let mut output = BytesMut::new();
    frontend::startup_message(parameters, &mut output)?;
    let password = config.password.as_bytes();
    let mut scram = ScramSha256::new(password, binding);
    let mut settings = String::new();
    loop {
        connection.writer.send(&output.split()).await?;
        match connection.receive().await? {
            Message::AuthenticationSasl(_) => {
                frontend::sasl_initial_response(mechanism, scram.message(), &mut output)?;
            }
            Message::AuthenticationSaslContinue(body) => {
                scram.update(body.data())?;
                frontend::sasl_response(scram.message(), &mut output)?;
            }
            Message::AuthenticationSaslFinal(body) => {
                scram.finish(body.data())?;
                awaits_binding = false;
            }
            _ if awaits_binding => bail!(
                "channel_binding is required, but the server does not ask for scram-sha-256: change its authentication method"
            ),
            Message::AuthenticationMd5Password(body) => {
                let hash = md5_hash(user.as_bytes(), password, body.salt());
                frontend::password_message(hash.as_bytes(), &mut output)?;
            }
            Message::AuthenticationCleartextPassword if is_encrypted => {
                frontend::password_message(password, &mut output)?;
            }
            Message::ParameterStatus(body) => match (body.name()?, body.value()?) {
                ("server_version", version) => {
                    let major = version.split(|c: char| !c.is_ascii_digit()).next();
                    connection.version = major.unwrap_or_default().parse().unwrap_or(0);
                }
                // Otherwise the server refuses a row with invalid UTF-8, even in an excluded column.
                ("server_encoding", "SQL_ASCII") => settings += "SET client_encoding = SQL_ASCII;",
                _ => {}
            },
            Message::AuthenticationOk | Message::BackendKeyData(_) => {}
            Message::ReadyForQuery(_) => break,
            _ => bail!("the server's authentication method is unsupported: use scram-sha-256"),
        }
    }
    if connection.version >= 14 {
        settings += "SET idle_session_timeout = 0;";
    }
    if connection.version >= 17 {
        settings += "SET transaction_timeout = 0;";
    }
    connection.execute(&settings).await?;
    Ok(connection)
}

/// Hashes the server's certificate with the function of its signature, but at least SHA-256 (RFC 5929).
fn certificate_hash(stream: &Stream) -> Result<Vec<u8>> {
    /// The signature algorithms of RSA and of ECDSA.
    const WITH_SHA_384: [&str; 2] = ["1.2.840.113549.1.1.12", "1.2.840.10045.4.3.3"];
    const WITH_SHA_512: [&str; 2] = ["1.2.840.113549.1.1.13", "1.2.840.10045.4.3.4"];
    let Stream::Right(stream) = stream else {
        bail!("channel_binding is required, but the connection has no TLS: turn that on");
    };
    let (_socket, session) = stream.get_ref();
    let chain = session.peer_certificates().unwrap_or_default();
    let der = chain.first().context("the server has no certificate")?;
    let certificate = Certificate::from_der(der)
        .ok()
        .context("the server's certificate is unreadable")?;
    Ok(match &*certificate.signature_algorithm().oid.to_string() {
        id if WITH_SHA_384.contains(&id) => Sha384::digest(der).to_vec(),
        id if WITH_SHA_512.contains(&id) => Sha512::digest(der).to_vec(),
        _ => Sha256::digest(der).to_vec(),
    })
}

async fn connect(config: &Config) -> Result<Stream> {
    let mut stream = net::connect((config.host.as_str(), config.port())).await?;
    let mode = config.tls.mode_or(Mode::Prefer);
    if mode != Mode::Disable {
        let mut request = BytesMut::new();
        frontend::ssl_request(&mut request);
        stream.write_all(&request).await?;
        if stream.read_u8().await? == b'S' {
            return net::start_tls(stream, config.tls.client_config(mode)?, &config.host).await;
        }
        ensure!(
            mode == Mode::Prefer,
            "the server offers no TLS: turn it on, or change tls.mode"
        );
    }
    Ok(Stream::Left(stream))
}

/// A connection for queries that is opened when it is first needed.
#[derive(Default)]
pub(crate) struct LazyConnection {
    pub(crate) connection: Option<Connection>,
}

impl LazyConnection {
    pub(crate) async fn get(&mut self, config: &Config) -> Result<&mut Connection> {
        let connection = match self.connection.take() {
            Some(connection) => connection,
            None => Connection::open(config, Purpose::Queries).await?,
        };
        Ok(self.connection.insert(connection))
    }

    pub(crate) async fn close(&mut self) {
        if let Some(connection) = self.connection.take() {
            // A clean close only avoids a warning in the server's log.
            let _ = connection.close().await;
        }
    }
}
