//! Arguments that several commands share.

use chrono::{DateTime, SecondsFormat};
use clap::{Args, ValueEnum};

use crate::guest;
use crate::server::{Error, Server, name_of};

/// Which cluster.
#[derive(Clone, Debug, Args)]
pub struct NameArgs {
    /// The cluster.
    #[arg(value_parser = crate::name::object)]
    pub name: String,
}

/// Which cluster a command reads.
#[derive(Clone, Debug, Args)]
pub struct ClusterArgs {
    /// The cluster. Default: the only one in the namespace.
    #[arg(value_parser = crate::name::object)]
    name: Option<String>,
}

impl ClusterArgs {
    pub async fn name(&self, server: &Server) -> Result<String, Error> {
        match &self.name {
            Some(name) => Ok(name.clone()),
            None => Ok(name_of(&guest::only_cluster(server, "name a cluster").await?).to_owned()),
        }
    }
}

/// Of which clusters there shall be a table.
#[derive(Clone, Debug, Args)]
pub struct TableArgs {
    /// A cluster. Default: all in the namespace.
    #[arg(value_parser = crate::name::object)]
    pub name: Option<String>,
    /// Output format.
    #[arg(short, long, value_enum, value_name = "FORMAT")]
    pub output: Option<Format>,
}

/// Output formats other than a table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// For scripts.
    Json,
}

/// Parses an RFC 3339 time, and returns it in UTC.
pub fn time(text: &str) -> Result<String, &'static str> {
    let time = DateTime::parse_from_rfc3339(text).or(Err("write it like 2026-01-31T12:00:00Z"))?;
    Ok(time.to_utc().to_rfc3339_opts(SecondsFormat::AutoSi, true))
}
