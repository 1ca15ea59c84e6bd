//! `kubectl rivven groups`: shows the offsets and the lag of consumer groups.

use std::process::ExitCode;

use anyhow::Result;
use clap::Args;
use rivven_contract::lag::{self, Commits, Logs};
use serde::Serialize;

use super::access::AccessArgs;
use super::catalog::{self, Standing};
use super::tunnel::{self, Purpose};
use crate::args::Format;
use crate::server::{Error, Target};
use crate::text::{self, Cell, plain};

/// Which groups to show.
#[derive(Clone, Debug, Args)]
pub struct GroupsArgs {
    /// A consumer group. Default: all.
    group: Option<String>,
    /// Output format.
    #[arg(short, long, value_enum, value_name = "FORMAT")]
    output: Option<Format>,
    #[command(flatten)]
    access: AccessArgs,
}

#[derive(Serialize)]
pub struct Row {
    group: String,
    topic: String,
    partition: u32,
    start: u64,
    offset: Option<u64>,
    end: u64,
    lag: u64,
    /// The records after the commit that were deleted.
    deleted: u64,
}

/// Prints a row for each group and partition.
pub async fn run(args: &GroupsArgs, target: &Target) -> Result<ExitCode> {
    let mut broker = tunnel::connect(&args.access, target, Purpose::Read).await?;
    let groups = catalog::commits(&mut broker, args.group.as_deref()).await?;
    let logs = catalog::logs_read_by(&mut broker, groups.values()).await?;
    let rows: Vec<_> = groups
        .iter()
        .flat_map(|(group, commits)| rows(&logs, group, commits))
        .collect();
    let shown = match args.output {
        Some(Format::Json) => text::json(&rows)?,
        None if rows.is_empty() => {
            "No committed offsets found in the groups and topics that you may see.\n".to_owned()
        }
        None => table(&rows),
    };
    text::print(&shown).map_err(Error::Output)?;
    Ok(ExitCode::SUCCESS)
}

pub fn rows(logs: &Logs, group: &str, commits: &Commits) -> Vec<Row> {
    let row = |it: Standing| Row {
        group: group.to_owned(),
        topic: it.partition.topic,
        partition: it.partition.index,
        start: it.bounds.start,
        offset: it.committed,
        end: it.bounds.end,
        lag: lag::of_partition(&it.bounds, it.committed),
        deleted: it
            .committed
            .map_or(0, |offset| it.bounds.start.saturating_sub(offset)),
    };
    catalog::standings(logs, commits)
        .into_iter()
        .map(row)
        .collect()
}

pub fn table(rows: &[Row]) -> String {
    let mut head = vec![
        "GROUP",
        "TOPIC",
        "PARTITION",
        "START",
        "OFFSET",
        "END",
        "LAG",
    ];
    if rows.iter().any(|row| row.deleted > 0) {
        head.push("DELETED UNREAD");
    }
    let rows: Vec<_> = rows
        .iter()
        .map(|row| cells(row)[..head.len()].to_vec())
        .collect();
    text::table(0, &head, &rows, text::room())
}

fn cells(row: &Row) -> Vec<Cell> {
    let texts = [
        plain(&row.group),
        plain(&row.topic),
        row.partition.to_string(),
        row.start.to_string(),
        row.offset
            .map_or_else(|| "-".to_owned(), |offset| offset.to_string()),
        row.end.to_string(),
        row.lag.to_string(),
        row.deleted.to_string(),
    ];
    texts.map(Cell::from).to_vec()
}
