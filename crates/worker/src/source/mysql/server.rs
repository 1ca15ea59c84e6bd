//! Queries the server's settings and the state of its binary log.

use std::collections::HashMap;
use std::sync::Arc;

use anyhow::{Context, Result, anyhow, bail, ensure};
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Error, Row};
use serde::{Deserialize, Serialize};

use super::binlog::charset::{Charset, Charsets, multi_byte_codes};
use super::binlog::gtid::Gtids;
use super::config::Config;
use super::connection::{connect, quote};
use crate::backlog::LogOffset;
use crate::database::ReachedTest;
use crate::source::watchdog::{Observation, Reconnect};

const SYNTAX_ERROR: u16 = 1064;
/// The server variables that the source needs, with their values.
const REQUIRED: [(&str, &str); 4] = [
    ("log_bin", "ON"),
    ("binlog_format", "ROW"),
    ("binlog_row_image", "FULL"),
    // Puts column names into the log. Using the current names instead could assign an old value to the
    // wrong column, and so bypass its mask.
    ("binlog_row_metadata", "FULL"),
];

/// A position in the binlog.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Position {
    pub(crate) file: String,
    pub(crate) offset: u64,
}

impl Position {
    pub(crate) fn into_reached_test(self) -> ReachedTest {
        let parse = |text: &str| {
            let (file, offset) = text.rsplit_once(':')?;
            let file = file.to_owned();
            let offset = offset.parse().ok()?;
            Some(Self { file, offset })
        };
        Box::new(move |text| parse(text).is_some_and(|position| !position.is_before(&self)))
    }

    /// Compares the lengths of the file names first, because their number can gain a digit.
    pub(crate) fn is_before(&self, other: &Self) -> bool {
        (self.file.len(), &self.file, self.offset) < (other.file.len(), &other.file, other.offset)
    }

    /// Whether it is known to be at or after `other`. After `log_bin` was renamed, the names of the files do not
    /// tell their order.
    pub(super) fn has_reached(&self, other: &Self) -> bool {
        let [own_stem, other_stem] =
            [self, other].map(|it| it.file.rsplit_once('.').map(|(stem, _)| stem));
        own_stem == other_stem && !self.is_before(other)
    }
}

/// Padded, so that the texts sort like the positions.
impl std::fmt::Display for Position {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{}:{:010}", self.file, self.offset)
    }
}

#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub(crate) struct Server {
    /// Positions have a meaning only on the server with this identity.
    pub(crate) identity: String,
    pub(crate) is_mariadb: bool,
    /// Every transaction has a GTID.
    pub(crate) has_gtids: bool,
    /// MySQL commits transactions in the order of its log.
    pub(crate) orders_commits: bool,
    /// The server has `lower_case_table_names = 1`.
    pub(crate) lowers_names: bool,
    pub(crate) charsets: Charsets,
}

/// Some global variables or counters. Those that the server lacks are empty.
pub(super) struct Values(pub(super) HashMap<String, String>);

impl Values {
    pub(super) async fn read(connection: &mut Conn, what: &str, names: &[&str]) -> Result<Self> {
        let sql = format!(
            "SHOW {what} WHERE variable_name IN ('{}')",
            names.join("', '")
        );
        Ok(Self(connection.query(sql).await?.into_iter().collect()))
    }

    pub(super) fn get(&self, name: &str) -> &str {
        self.0.get(name).map_or("", String::as_str)
    }
}

async fn variables(connection: &mut Conn, names: &[&str]) -> Result<Values> {
    Values::read(connection, "GLOBAL VARIABLES", names).await
}

async fn identity(connection: &mut Conn) -> Result<String> {
    let values = variables(connection, &["server_id", "server_uuid"]).await?;
    Ok([values.get("server_id"), values.get("server_uuid")].join("/"))
}

impl Server {
    /// Reads the server's settings, and fails if its binlog is unusable.
    pub(crate) async fn inspect(connection: &mut Conn) -> Result<Self> {
        let mut names = vec![
            "version",
            "gtid_mode",
            "lower_case_table_names",
            "binlog_order_commits",
        ];
        names.extend(REQUIRED.map(|(name, _)| name));
        let values = variables(connection, &names).await?;
        for (name, value) in REQUIRED {
            ensure!(
                !values.get(name).is_empty(),
                "the server has no {name}: upgrade it to MySQL 8 or MariaDB 10.5"
            );
            ensure!(
                values.get(name) == value,
                "the binary log is unusable: set {name} = {value} on the server"
            );
        }
        let is_mariadb = values.get("version").contains("MariaDB");
        Ok(Self {
            identity: identity(connection).await?,
            is_mariadb,
            has_gtids: is_mariadb || values.get("gtid_mode") == "ON",
            orders_commits: values.get("binlog_order_commits") == "ON",
            lowers_names: values.get("lower_case_table_names") == "1",
            charsets: charsets(connection).await?,
        })
    }

    /// Opens another connection to the same server. After a failover, the address leads to a different
    /// one.
    pub(crate) async fn connect(&self, config: &Config) -> Result<Conn> {
        let mut connection = connect(config).await?;
        ensure!(
            identity(&mut connection).await? == self.identity,
            Reconnect::Replaced
        );
        Ok(connection)
    }

    /// Opens a new connection for the watchdog, and reads the end of the binlog.
    pub(crate) async fn probe(&self, config: &Config) -> Result<Observation> {
        let mut connection = connect(config).await?;
        if identity(&mut connection).await? != self.identity {
            return Ok(Observation::OtherServer);
        }
        let end = log_end(&mut connection).await?;
        connection.disconnect().await?;
        Ok(Observation::SameServer {
            end_offset: LogOffset::new(&end.file, end.offset),
            end: end.into_reached_test(),
            stall_cause: None,
        })
    }

    /// Returns an error if the server is a replica that does not log the changes it replicates.
    pub(crate) async fn replica_error(
        &self,
        connection: &mut Conn,
    ) -> Result<Option<anyhow::Error>> {
        let names = ["log_slave_updates", "log_replica_updates"];
        let values = variables(connection, &names).await?;
        if names.iter().any(|name| values.get(name) == "ON") {
            return Ok(None);
        }
        let is_replica = if self.is_mariadb {
            // MariaDB needs another grant for the status of a replica, but not for this counter.
            let values = Values::read(connection, "GLOBAL STATUS", &["Slaves_running"]).await?;
            !matches!(values.get("Slaves_running"), "" | "0")
        } else {
            let channels =
                query_with_fallback(connection, "SHOW REPLICA STATUS", "SHOW SLAVE STATUS").await?;
            channels.iter().any(|channel| {
                let state = ["Replica_SQL_Running", "Slave_SQL_Running"].into_iter();
                state
                    .filter_map(|name| channel.get::<String, _>(name))
                    .any(|state| state == "Yes")
            })
        };
        let setting = if self.is_mariadb {
            "log_slave_updates"
        } else {
            "log_replica_updates"
        };
        Ok(is_replica.then(|| anyhow!(
            "the server is a replica that does not log what it replicates: set {setting} = ON on it, or connect to its source"
        )))
    }
}

pub(crate) async fn gtids(connection: &mut Conn, variable: &str) -> Result<Gtids> {
    // `SHOW VARIABLES` would cut a long value.
    let text: Option<String> = connection
        .query_first(format!("SELECT @@GLOBAL.{variable}"))
        .await?;
    Gtids::parse(&text.unwrap_or_default())
}

/// Reads the collations. For each character set that the worker does not know, or would convert differently, it
/// lets the server convert all characters, and keeps the result as a table.
async fn charsets(connection: &mut Conn) -> Result<Charsets> {
    let from = |table| {
        format!(
            "SELECT id, character_set_name FROM information_schema.{table} WHERE id IS NOT NULL"
        )
    };
    // Since MariaDB 10.10 only the first table is complete. Elsewhere it has no `id`.
    let collations: Vec<(u16, String)> = match connection
        .query(from("collation_character_set_applicability"))
        .await
    {
        Ok(collations) => collations,
        Err(_) => connection.query(from("collations")).await?,
    };
    let mut charsets = Charsets {
        collations: collations.into_iter().collect(),
        tables: HashMap::new(),
    };
    let sql = "SELECT character_set_name FROM information_schema.character_sets WHERE maxlen = 1";
    let mut names: Vec<String> = connection.query(sql).await?;
    names.retain(|name| charsets.named(name).is_none());
    let all_bytes: Vec<u8> = (0..=255).collect();
    for name in names {
        if let Ok(table) = convert(connection, &name, &all_bytes).await?.try_into() {
            charsets
                .tables
                .insert(name, Charset::Bytes(Arc::new(table)));
        }
    }
    for (name, codes) in multi_byte_codes() {
        if !charsets.collations.values().any(|it| it == name) {
            continue;
        }
        // No byte of a code is zero.
        let bytes = codes.iter().flat_map(|code| code.to_be_bytes());
        let bytes: Vec<_> = bytes.filter(|byte| *byte != 0).collect();
        let characters = convert(connection, name, &bytes).await?;
        if characters.len() == codes.len() {
            let table = Arc::new(codes.into_iter().zip(characters).collect());
            charsets
                .tables
                .insert(name.to_owned(), Charset::Codes(table));
        }
    }
    Ok(charsets)
}

/// The characters that the server reads from these bytes. There are none if it refuses the bytes.
async fn convert(connection: &mut Conn, charset: &str, bytes: &[u8]) -> Result<Vec<char>> {
    let sql = format!(
        "SELECT CONVERT(CONVERT(0x{} USING {}) USING utf8mb4)",
        hex::encode(bytes),
        quote(charset)
    );
    let row: Option<Row> = connection.query_first(sql).await?;
    let text: Option<String> = row.and_then(|row| row.get_opt(0)?.ok());
    Ok(text.unwrap_or_default().chars().collect())
}

/// The end of each log file that the server still has, oldest first.
pub(crate) async fn log_files(connection: &mut Conn) -> Result<Vec<Position>> {
    let rows: Vec<Row> = connection
        .query("SHOW BINARY LOGS")
        .await
        .context("cannot list the binary logs; grant REPLICATION CLIENT")?;
    rows.iter().map(position).collect()
}

fn position(row: &Row) -> Result<Position> {
    let (file, offset) = row
        .get(0)
        .zip(row.get(1))
        .context("the log has no position")?;
    Ok(Position { file, offset })
}

/// Runs the second statement if the server does not know the first.
async fn query_with_fallback(connection: &mut Conn, first: &str, second: &str) -> Result<Vec<Row>> {
    let rows = match connection.query(first).await {
        Err(Error::Server(error)) if error.code == SYNTAX_ERROR => connection.query(second).await,
        result => result,
    };
    rows.context("cannot read the status of the server; grant REPLICATION CLIENT")
}

async fn log_status(connection: &mut Conn) -> Result<Row> {
    const OLD: &str = "SHOW MASTER STATUS";
    const NEW: &str = "SHOW BINARY LOG STATUS";
    // MySQL 8.4 has removed the old statement. Versions from 10 on are MariaDB's, which keeps it.
    let mut rows = if ((8, 4, 0)..(10, 0, 0)).contains(&connection.server_version()) {
        query_with_fallback(connection, NEW, OLD).await?
    } else {
        query_with_fallback(connection, OLD, NEW).await?
    };
    match rows.pop() {
        Some(row) => Ok(row),
        None => bail!("there is no binary log: set log_bin on the server"),
    }
}

pub(crate) async fn log_end(connection: &mut Conn) -> Result<Position> {
    position(&log_status(connection).await?)
}

/// Tells whether `binlog-do-db` and `binlog-ignore-db` let the changes of a schema into the log.
pub(crate) async fn log_filter(connection: &mut Conn) -> Result<impl Fn(&str) -> bool + use<>> {
    let status = log_status(connection).await?;
    // These are the columns `Binlog_Do_DB` and `Binlog_Ignore_DB`.
    let [only, ignored] = [2, 3].map(|index| status.get::<String, _>(index).unwrap_or_default());
    Ok(move |schema: &str| {
        let names = |list: &str| list.split(',').any(|entry| entry == schema);
        if only.is_empty() {
            !names(&ignored)
        } else {
            names(&only)
        }
    })
}
