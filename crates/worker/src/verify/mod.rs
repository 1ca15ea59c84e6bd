//! The command `verify`, which compares the tables of a CDC source with their replayed topics.

mod history;
mod idle_timeout;
mod outcome;
mod pass;
mod record;
mod replay;
mod rows;
mod running;
mod schedule;
mod tables;
mod topics;

use std::time::Duration;

use anyhow::{Result, anyhow};

use self::pass::{Comparison, DEFAULT_MEMORY_KIB, MIN_MEMORY_KIB};
use self::running::RunningSource;
pub(crate) use self::schedule::Schedule;
use crate::connector::Connector;
use crate::context::Context;
use crate::status::Verdict;

/// The exit code if a table could not be compared.
pub(crate) const UNKNOWN: i32 = 2;

#[derive(clap::Args)]
pub(crate) struct Options {
    /// The name of the source.
    pub(crate) source: String,
    /// The tables, as SCHEMA.TABLE or TABLE. The default is all that the source captures.
    tables: Vec<String>,
    /// How long to wait for the source to reach the end of the log, or to finish a copy.
    #[arg(long, default_value_t = 120)]
    timeout_secs: u64,
    /// The memory for the hashes of rows. Less of it means more passes.
    #[arg(long, default_value_t = DEFAULT_MEMORY_KIB, value_parser = clap::value_parser!(u32).range(i64::from(MIN_MEMORY_KIB)..))]
    memory_kib: u32,
}

/// Prints what it finds, and returns the exit code.
pub(crate) async fn run(
    context: &Context,
    connector: &dyn Connector,
    options: &Options,
) -> Result<i32> {
    match compare(context, connector, options).await {
        Ok(Verdict::Equal) => Ok(0),
        Ok(Verdict::Differs) => Ok(1),
        Ok(Verdict::Unknown) => Ok(UNKNOWN),
        Err(error) => Err(anyhow!(context.status.redactor.full_message(&error))),
    }
}

async fn compare(
    context: &Context,
    connector: &dyn Connector,
    options: &Options,
) -> Result<Verdict> {
    let database = connector.verifiable_database()?;
    let timeout = Duration::from_secs(options.timeout_secs);
    let comparison = Comparison {
        context,
        database,
        source: RunningSource::new(&context.status, database, timeout)
            .in_other_process(&context.config.settings.health)?,
        memory_bytes: usize::try_from(options.memory_kib)? << 10,
        is_throttled: false,
    };
    let mut worst = Verdict::Equal;
    let print = |name: &str, verdict, text: &str| {
        println!("{name}: {text}");
        worst = worst.max(verdict);
    };
    match tables::compare(&comparison, options.tables.clone(), print).await {
        Err(error) if worst == Verdict::Differs => {
            let message = context.status.redactor.full_message(&error);
            println!("The other tables were not compared: {message}");
        }
        result => result?,
    }
    Ok(worst)
}
