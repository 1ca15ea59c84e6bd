//! Tells whether a position in the WAL means the same on this server as on an earlier one.

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};

use super::config::Config;
use super::connection::{Connection, Purpose, sqlstate};
use super::login::POOLER;
use super::pgoutput::Lsn;
use crate::source::overlap;

const SYNTAX_ERROR: &str = "42601";

struct TimelineEnd {
    timeline: String,
    end: Lsn,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Identity {
    /// The system identifier, which standbys and physical backups share.
    system: String,
    /// A promotion or a point-in-time recovery starts a new timeline.
    timeline: String,
}

pub(crate) struct Server {
    pub(crate) identity: Identity,
    /// Where the WAL of each timeline ends, as far as this server has it.
    ends: Vec<TimelineEnd>,
}

/// Runs `IDENTIFY_SYSTEM`, which needs a replication connection. Also returns the end of the WAL.
pub(crate) async fn identify(connection: &mut Connection) -> Result<(Identity, Lsn)> {
    let mut values = match connection.execute("IDENTIFY_SYSTEM").await {
        Err(error) if sqlstate(&error) == SYNTAX_ERROR => {
            let advice = format!("the server has opened an ordinary session; {POOLER}");
            return Err(error.context(advice));
        }
        values => values?.into_iter(),
    };
    let mut parse = || {
        let identity = Identity {
            system: values.next()?,
            timeline: values.next()?,
        };
        Some((identity, Lsn::parse(&values.next()?)?))
    };
    parse().context("the server does not identify itself: use PostgreSQL 13 or later")
}

/// The hash by which records name this database. It needs no replication connection, which `initial_only`
/// does not have.
pub(crate) async fn database_id(connection: &mut Connection, config: &Config) -> Result<String> {
    let sql = "SELECT system_identifier FROM pg_control_system()";
    let system = match connection.execute(sql).await {
        // A managed service may withhold the function.
        Err(error) if !sqlstate(&error).is_empty() => String::new(),
        system => system?.concat(),
    };
    Ok(overlap::database_id(
        &system,
        &config.host,
        config.port(),
        &config.database,
    ))
}

impl Server {
    pub(crate) async fn inspect(config: &Config) -> Result<Self> {
        let mut connection = Connection::open(config, Purpose::Replication).await?;
        let (identity, end) = identify(&mut connection).await?;
        let mut ends = vec![TimelineEnd {
            timeline: identity.timeline.clone(),
            end,
        }];
        if identity.timeline != "1" {
            let sql = format!("TIMELINE_HISTORY {}", identity.timeline);
            // Without the file, only checkpoints of the current timeline are usable.
            let history = connection.execute(&sql).await.unwrap_or_default().pop();
            ends.extend(history.unwrap_or_default().lines().filter_map(|line| {
                let mut words = line.split_whitespace();
                Some(TimelineEnd {
                    timeline: words.next()?.to_owned(),
                    end: Lsn::parse(words.next()?)?,
                })
            }));
        }
        connection.close().await?;
        Ok(Self { identity, ends })
    }

    /// Whether this server has the WAL that `origin` wrote before `position`.
    pub(crate) fn continues(&self, origin: &Identity, position: Lsn) -> bool {
        let reaches = |it: &TimelineEnd| it.timeline == origin.timeline && it.end >= position;
        origin.system == self.identity.system && self.ends.iter().any(reaches)
    }
}
