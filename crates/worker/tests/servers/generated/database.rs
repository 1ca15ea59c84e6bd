//! Runs statements on either kind of database, and reads a table in the notation of records.

use std::net::SocketAddr;

use mysql_async::prelude::Queryable;
use serde_json::Value;

use super::table::{Engine, Table};
use crate::support::mysql::{Flavor, Mysql, replicate, replicated};
use crate::support::postgres::Postgres;

pub(crate) type Row = Vec<Option<String>>;

pub(crate) enum Database {
    Postgres(Postgres),
    Mysql(Mysql),
}

impl Database {
    pub(crate) async fn start(engine: Engine) -> Self {
        match engine {
            Engine::Postgres => Self::Postgres(Postgres::start("").await),
            Engine::Mysql => Self::Mysql(Mysql::start(Flavor::Mysql, &[]).await),
            Engine::Mariadb => Self::Mysql(Mysql::start(Flavor::Mariadb, &[]).await),
        }
    }

    pub(crate) fn address(&self) -> SocketAddr {
        match self {
            Self::Postgres(server) => server.address,
            Self::Mysql(server) => server.address,
        }
    }

    /// Returns a promoted standby with all changes so far. With `goes_on`, this server takes more.
    ///
    /// Returns `None` if a replica cannot apply the log, which happens to MySQL with tables without a key.
    pub(crate) async fn fork(&mut self, goes_on: bool) -> Option<Self> {
        match self {
            Self::Postgres(old) => {
                let new = old.fork().await;
                if goes_on {
                    old.restart().await;
                }
                Some(Self::Postgres(new))
            }
            Self::Mysql(old) => {
                let id = old
                    .rows("SELECT @@server_id + 1")
                    .await
                    .remove(0)
                    .remove(0)
                    .unwrap();
                let new = Mysql::start(
                    old.flavor,
                    &[&format!("--server-id={id}"), "--log-slave-updates"],
                )
                .await;
                replicate(old, &new).await;
                tokio::select! {
                    () = replicated(old, &new) => {}
                    () = new.process.logs("Can't find record") => return None,
                }
                new.sql("STOP REPLICA").await;
                Some(Self::Mysql(new))
            }
        }
    }

    pub(crate) fn schema(&self) -> &'static str {
        match self {
            Self::Postgres(_) => "public",
            Self::Mysql(_) => "shop",
        }
    }

    pub(crate) fn source(&self, tables: &Value) -> Value {
        match self {
            Self::Postgres(server) => server.source(tables),
            Self::Mysql(server) => server.source(tables),
        }
    }

    /// Runs all statements in one session, and returns the errors.
    pub(crate) async fn run(&self, statements: &[String]) -> Vec<String> {
        match self {
            Self::Postgres(server) => {
                let mut psql = server.psql("SET client_encoding = UTF8; SET deadlock_timeout = 50");
                psql.args(statements.iter().flat_map(|statement| ["-c", statement]));
                let output = tokio::task::spawn_blocking(move || psql.output()).await;
                let log = String::from_utf8(output.unwrap().unwrap().stderr).unwrap();
                let errors = log.lines().filter(|line| line.contains("ERROR:"));
                errors.map(str::to_owned).collect()
            }
            Self::Mysql(server) => {
                let (mut session, mut errors) = (server.connect().await, Vec::new());
                session.query_drop("USE shop").await.unwrap();
                for statement in statements {
                    let error = session.query_drop(statement).await.err();
                    errors.extend(error.map(|error| error.to_string()));
                }
                session.disconnect().await.unwrap();
                errors
            }
        }
    }

    /// Returns the paths and the contents of the files that `IMPORT TABLESPACE` needs.
    pub(crate) async fn export(&self, table: &str) -> [(String, Vec<u8>); 2] {
        let Self::Mysql(server) = self else {
            panic!("PostgreSQL cannot export a table's files")
        };
        let mut session = server.connect().await;
        let folder: Option<String> = session.query_first("SELECT @@datadir").await.unwrap();
        let (folder, flush) = (
            folder.unwrap(),
            format!("FLUSH TABLES shop.{table} FOR EXPORT"),
        );
        session.query_drop(flush).await.unwrap();
        let files = ["ibd", "cfg"].map(|extension| {
            let path = format!("{folder}/shop/{table}.{extension}");
            let content = std::fs::read(&path).unwrap();
            (path, content)
        });
        session.disconnect().await.unwrap();
        files
    }

    /// Repeats a statement that lost a deadlock.
    pub(crate) async fn execute(&self, statements: &[String]) {
        for statement in statements {
            while let Some(error) = self.run(std::slice::from_ref(statement)).await.pop() {
                // An earlier statement has set a table option with which no partition can be exchanged.
                if error.contains("Non matching attribute") {
                    break;
                }
                assert!(error.contains("eadlock"), "{statement:.300}: {error}");
            }
        }
    }

    pub(crate) async fn rows(&self, table: &Table, columns: &[&str]) -> Vec<Row> {
        let name = &table.name;
        match self {
            Self::Postgres(server) => {
                // Unlike a cast, `format` writes a value as its type does.
                let text = |it| format!("CASE WHEN {it} IS NOT NULL THEN format('%s', {it}) END");
                let list: Vec<_> = columns.iter().map(text).collect();
                let rows = server.sql(&format!(
                    "SET client_encoding = UTF8; SET TimeZone = UTC; SET DateStyle = ISO;
                    SET bytea_output = hex; SELECT to_json(ARRAY[{}]) FROM {name}",
                    list.join(", ")
                ));
                let rows = rows.lines().map(|row| serde_json::from_str(row).unwrap());
                rows.collect()
            }
            Self::Mysql(server) => {
                let text = |column: &&str| {
                    let mut all = table.columns.iter().copied().chain([("k", table.key_type)]);
                    if all.any(|(name, kind)| name == *column && kind.0.contains("binary")) {
                        return format!(r"CONCAT('\\x', LOWER(HEX({column})))");
                    }
                    (*column).to_owned()
                };
                let list: Vec<_> = columns.iter().map(text).collect();
                let query = format!("SELECT {} FROM shop.{name}", list.join(", "));
                server.rows(&query).await
            }
        }
    }
}
