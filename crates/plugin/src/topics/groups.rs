//! `kubectl rivven groups`: shows the offsets and the lag of consumer groups.

use std::process::ExitCode;

use anyhow::Result;
use clap::Args;
use serde::Serialize;

use super::access::AccessArgs;
use super::{catalog, tunnel};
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
struct Row {
    group: String,
    topic: String,
    partition: u32,
    start: u64,
    offset: Option<u64>,
    end: u64,
    lag: u64,
}

/// Prints a row for each group and partition.
pub async fn run(args: &GroupsArgs, target: &Target) -> Result<ExitCode> {
    let mut broker = tunnel::connect(&args.access, target).await?;
    let mut rows = Vec::new();
    for group in catalog::groups(&mut broker, args.group.as_deref()).await? {
        let offsets = catalog::offsets(&mut broker, &group).await?;
        for standing in catalog::standings(&mut broker, &offsets).await? {
            rows.push(Row {
                group: group.clone(),
                lag: standing.bounds.end.saturating_sub(standing.next()),
                topic: standing.partition.topic,
                partition: standing.partition.index,
                start: standing.bounds.start,
                offset: standing.committed,
                end: standing.bounds.end,
            });
        }
    }
    let shown = match args.output {
        Some(Format::Json) => text::json(&rows)?,
        None if rows.is_empty() => {
            "No committed offsets found in the groups and topics that you may see.\n".to_owned()
        }
        None => {
            let head = [
                "GROUP",
                "TOPIC",
                "PARTITION",
                "START",
                "OFFSET",
                "END",
                "LAG",
            ];
            text::table(
                0,
                &head,
                &rows.iter().map(cells).collect::<Vec<_>>(),
                text::room(),
            )
        }
    };
    text::print(&shown).map_err(Error::Output)?;
    Ok(ExitCode::SUCCESS)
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
    ];
    texts.map(Cell::from).to_vec()
}
