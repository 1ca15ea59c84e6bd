//! The command `verify`, which compares the tables of a CDC source with their replayed topics.

mod history;
mod outcome;
mod pass;
mod record;
mod replay;
mod rows;
mod running;
mod topics;

use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, ensure};

use self::outcome::Verdict;
use self::pass::Comparison;
use self::record::Subject;
use self::running::RunningSource;
use crate::connector::{Connector, Context};
use crate::database::Table;
use crate::redact::Redactor;
use crate::source::command;

/// The exit code if a table could not be compared.
pub(crate) const UNKNOWN: i32 = 2;
/// How often the comparison of a table begins, if DDL or a `truncate` interrupts it.
const ATTEMPTS: usize = 3;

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
    #[arg(long, default_value_t = 32 << 10, value_parser = clap::value_parser!(u32).range(16..))]
    memory_kib: u32,
}

/// Prints what it finds, and returns the exit code.
pub(crate) async fn run(
    context: &Context,
    connector: &dyn Connector,
    options: &Options,
) -> Result<i32> {
    let redactor = Redactor::new(&context.config.sources[&options.source]);
    match compare(context, connector, options, &redactor).await {
        Ok(Verdict::Equal) => Ok(0),
        Ok(Verdict::Differs) => Ok(1),
        Ok(Verdict::Unknown) => Ok(UNKNOWN),
        Err(error) => Err(anyhow!(redactor.message(&error))),
    }
}

async fn compare(
    context: &Context,
    connector: &dyn Connector,
    options: &Options,
    redactor: &Redactor,
) -> Result<Verdict> {
    let database = connector
        .database()
        .context("only postgres-cdc and mysql-cdc have tables: name such a source")?;
    ensure!(
        !connector.is_finite(),
        "a source with the snapshot mode initial_only does not follow its tables: name another source"
    );
    let comparison = Comparison {
        context,
        database,
        source: RunningSource::new(context, database, Duration::from_secs(options.timeout_secs))?,
        redactor,
        memory: usize::try_from(options.memory_kib)? << 10,
    };
    let (mut names, mut worst) = (options.tables.clone(), Verdict::Equal);
    for attempts_left in (0..ATTEMPTS).rev() {
        let attempt = async {
            let tables = select(database.tables().await?, &names)?;
            let subjects: Vec<_> = (0..)
                .zip(tables)
                .map(|it| Subject::new(it.0, it.1))
                .collect();
            // A topic that lags can equal a table by chance, and go wrong with its next record.
            let report = comparison.source.catch_up().await?;
            anyhow::Ok((comparison.run(&subjects).await?, subjects, report))
        };
        let (outcomes, subjects, report) = match attempt.await {
            Err(error) if worst == Verdict::Differs => {
                println!(
                    "The other tables were not compared: {}",
                    redactor.message(&error)
                );
                break;
            }
            result => result?,
        };
        names.clear();
        for (subject, outcome) in subjects.iter().zip(outcomes) {
            let name = &subject.table.name;
            if let Some(why) = outcome.interruption.as_ref().filter(|_| attempts_left > 0) {
                tracing::info!("the comparison of {name} begins again, because {why}");
                names.push(name.clone());
                continue;
            }
            let stale = report.stale_tables.iter().find(|it| it.table == *name);
            let cause = stale.map(|stale| stale.cause.as_str());
            let (verdict, text) = outcome.describe(&command::copy(context, name), cause);
            println!("{name}: {text}");
            worst = worst.max(verdict);
        }
        if names.is_empty() {
            break;
        }
    }
    Ok(worst)
}

fn select(mut tables: Vec<Table>, names: &[String]) -> Result<Vec<Table>> {
    let is_named = |table: &Table, name: &String| {
        let schema = table.name.strip_suffix(name);
        schema.is_some_and(|schema| schema.is_empty() || schema.ends_with('.'))
    };
    for name in names {
        ensure!(
            tables.iter().any(|table| is_named(table, name)),
            "the source captures no table {name}: check the name, or name no table to compare all"
        );
    }
    tables.retain(|table| names.is_empty() || names.iter().any(|name| is_named(table, name)));
    ensure!(
        !tables.is_empty(),
        "the source captures no table: check its settings"
    );
    Ok(tables)
}
