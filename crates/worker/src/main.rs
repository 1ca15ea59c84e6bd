//! Runs the sources and sinks of a configuration file. The crate's `README.md` is the tour of the code and
//! explains its terms, and `docs/reference/worker.md` is the manual.

mod backlog;
mod broker;
mod change_record;
mod column_type;
mod config;
mod connector;
mod context;
mod database;
mod error;
mod http;
mod json_array;
mod metrics;
mod redact;
mod retry;
mod server;
mod sink;
mod source;
mod status;
mod tls;
mod validation;
mod variables;
mod verify;

use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use clap::{Parser, Subcommand};
use futures::future::join_all;
use serde_json::Value;
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;
use tracing_subscriber::filter::{EnvFilter, filter_fn};
use tracing_subscriber::prelude::*;

use crate::config::Config;
use crate::connector::Connector;
use crate::context::Context;
use crate::redact::Redactor;
use crate::source::checkpoint;
use crate::status::{Role, Status};
use crate::validation::Outcome;
use crate::variables::Escaping;
use crate::verify::Schedule;

/// Shorter than the ten seconds after which Kubernetes kills a worker.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(8);

/// Runs the sources and sinks of a configuration file.
#[derive(Parser)]
#[command(version)]
struct Arguments {
    /// The configuration file, or `env:NAME` for the text of a variable.
    #[arg(short, long, global = true, default_value = "connect.yaml")]
    config: PathBuf,
    /// Log more.
    #[arg(short, long, global = true)]
    verbose: bool,
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Subcommand)]
enum Command {
    /// Run all enabled connectors (the default).
    Run,
    /// Check the file without connecting to anything.
    Validate {
        /// Write the errors to this file as JSON, and exit with 0 even if there are some.
        #[arg(long)]
        result: Option<PathBuf>,
        /// The variables `SOURCE_KEY_…` and `SINK_KEY_…` are not escaped.
        #[arg(long)]
        plain_variables: bool,
    },
    /// Let a CDC source that has stopped at missing changes copy its tables again.
    StartOver {
        /// The name of the source.
        source: String,
    },
    /// Let a CDC source copy one table again, while it keeps streaming.
    Copy {
        /// The name of the source.
        source: String,
        /// The table, as `schema.table`.
        table: String,
    },
    /// Compare the tables of a running CDC source with their topics. Exits with 0 if all are equal,
    /// with 1 if one differs, and with 2 if it could not compare.
    Verify(verify::Options),
}

/// A valid connector, with the schedule on which `verify` compares its tables.
struct Created {
    connector: Arc<dyn Connector>,
    schedule: Option<Schedule>,
}

/// An enabled entry of the configuration file.
struct Configured {
    context: Context,
    /// An error if the entry is invalid, which does not stop the other connectors.
    connector: Result<Created>,
}

// A fixed number of threads, so that memory does not grow with the size of the node.
#[tokio::main(worker_threads = 2)]
async fn main() {
    tune_allocator();
    let arguments = Arguments::parse();
    init_logging(arguments.verbose);
    let _ = rustls::crypto::ring::default_provider().install_default();
    // `verify` reserves exit code 1 for a table that differs.
    let failure = match arguments.command {
        Some(Command::Verify(_)) => verify::UNKNOWN,
        _ => 1,
    };
    let code = execute(arguments).await.unwrap_or_else(|error| {
        eprintln!("error: {error:#}");
        failure
    });
    // Returning would wait for blocked threads, such as a DNS lookup.
    std::process::exit(code);
}

/// By default glibc keeps the freed buffers of large records, once for each thread. Safe code can
/// change that only through a variable that is read at the start, so the process replaces itself.
fn tune_allocator() {
    const THRESHOLD: &str = "MALLOC_MMAP_THRESHOLD_";
    if std::env::var_os(THRESHOLD).is_none()
        && let Ok(program) = std::env::current_exe()
    {
        // If this fails, the worker only needs more memory.
        let _ = std::process::Command::new(program)
            .args(std::env::args_os().skip(1))
            .env(THRESHOLD, "1048576")
            .exec();
    }
}

fn init_logging(verbose: bool) {
    let level = if verbose { "debug" } else { "info" };
    tracing_subscriber::registry()
        .with(EnvFilter::try_from_default_env().unwrap_or_else(|_| level.into()))
        // Libraries log URLs and requests without redaction.
        .with(filter_fn(|event| {
            event.target().starts_with(module_path!())
        }))
        .with(
            tracing_subscriber::fmt::layer()
                .with_target(false)
                .with_writer(std::io::stderr),
        )
        .init();
}

/// Returns the exit code.
async fn execute(arguments: Arguments) -> Result<i32> {
    let escaping = match arguments.command {
        Some(Command::Validate {
            plain_variables: true,
            ..
        }) => Escaping::Plain,
        _ => Escaping::Escaped,
    };
    let config = Config::load(&arguments.config, escaping);
    if let Some(Command::Validate {
        result: Some(path), ..
    }) = &arguments.command
    {
        validate(config).write(path)?;
        return Ok(0);
    }
    let config = Arc::new(config?);
    let stop = CancellationToken::new();
    let connectors = create_all(&config, &stop);
    match &arguments.command {
        Some(Command::StartOver { source }) => {
            let (context, connector) = find_source(connectors, source)?;
            let refusal = "this command is only for postgres-cdc and mysql-cdc: name such a source";
            let database = connector.database().context(refusal)?;
            checkpoint::allow_start_over(&context, database.identity()).await?;
            println!(
                "If {source} has stopped at missing changes, it continues without them at its next retry."
            );
        }
        Some(Command::Copy { source, table }) => {
            let (context, connector) = find_source(connectors, source)?;
            let refusal = "only postgres-cdc and mysql-cdc copy tables: name such a source";
            let database = connector.database().context(refusal)?;
            database.check_request(&context, table).await?;
            checkpoint::request_copy(&context, database.identity(), table).await?;
            println!(
                "{source} will copy {table} again. Its status shows the progress, or an error."
            );
        }
        Some(Command::Verify(options)) => {
            let (context, connector) = find_source(connectors, &options.source)?;
            return verify::run(&context, &*connector, options).await;
        }
        Some(Command::Validate { .. }) => ensure!(
            report_invalid(&connectors) == 0,
            "some connectors are invalid: correct the settings named above"
        ),
        Some(Command::Run) | None => {
            report_invalid(&connectors);
            run(&config, connectors, &stop).await?;
        }
    }
    Ok(0)
}

fn validate(config: Result<Config>) -> Outcome {
    let config = match config {
        Ok(config) => Arc::new(config),
        Err(error) => return Outcome::refusal(format!("{error:#}")),
    };
    let connectors = create_all(&config, &CancellationToken::new());
    report_invalid(&connectors);
    let mut outcome = Outcome::default();
    for Configured { context, connector } in &connectors {
        if let Err(error) = connector {
            outcome.add(&context.status, error);
        }
    }
    outcome
}

fn create_all(config: &Arc<Config>, stop: &CancellationToken) -> Vec<Configured> {
    let mut connectors = Vec::new();
    for (role, entries) in [(Role::Source, &config.sources), (Role::Sink, &config.sinks)] {
        for (name, written) in entries {
            let Some(entry) = config::if_enabled(written) else {
                continue;
            };
            let status = Arc::new(Status::new(role, name, Redactor::new(&entry)));
            let connector =
                create(role, entry).map_err(|error| validation::with_origin(error, written));
            let context = Context {
                config: config.clone(),
                status,
                stop: stop.clone(),
            };
            connectors.push(Configured { context, connector });
        }
    }
    connectors
}

fn create(role: Role, mut entry: Value) -> Result<Created> {
    let (connector, verify) = match role {
        Role::Source => {
            let config = entry.get_mut("config").and_then(Value::as_object_mut);
            let verify = config.and_then(|config| config.remove("verify"));
            (source::create(&entry)?, verify)
        }
        Role::Sink => (sink::create(&entry)?, None),
    };
    let schedule = verify.map(|settings| Schedule::new(&settings, &*connector));
    Ok(Created {
        connector: connector.into(),
        schedule: schedule.transpose()?,
    })
}

/// Reports invalid and suspicious settings. Returns the number of invalid connectors.
fn report_invalid(connectors: &[Configured]) -> usize {
    let mut count = 0;
    for Configured { context, connector } in connectors {
        match connector {
            Ok(Created { connector, .. }) => {
                for warning in connector.warnings(context) {
                    context.status.warn(&warning);
                }
            }
            Err(error) => {
                context.status.fail(error);
                count += 1;
            }
        }
    }
    count
}

fn find_source(connectors: Vec<Configured>, name: &str) -> Result<(Context, Arc<dyn Connector>)> {
    let Configured {
        context,
        connector: created,
    } = connectors
        .into_iter()
        .find(|Configured { context, .. }| {
            context.status.role == Role::Source && context.status.name == name
        })
        .with_context(|| format!("this worker has no source {name}: check the name and the pod"))?;
    Ok((context, created?.connector))
}

async fn run(config: &Config, connectors: Vec<Configured>, stop: &CancellationToken) -> Result<()> {
    if connectors.is_empty() {
        tracing::warn!("no connector is enabled");
        return Ok(());
    }
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let statuses = connectors
        .iter()
        .map(|Configured { context, .. }| context.status.clone());
    server::start(&config.settings, statuses.collect()).await?;

    let mut finite = Vec::new();
    let mut endless = Vec::new();
    for Configured { context, connector } in connectors {
        let Ok(Created {
            connector,
            schedule,
        }) = connector
        else {
            continue;
        };
        if let Some(schedule) = schedule {
            schedule.start(connector.clone(), context.clone());
        }
        let tasks = if connector.is_finite() {
            &mut finite
        } else {
            &mut endless
        };
        tasks.push(tokio::spawn(connector::supervise(connector, context)));
    }
    let has_finite = !finite.is_empty();
    let complete = tokio::select! {
        results = join_all(finite), if has_finite => results.iter().all(Result::is_ok),
        _ = terminate.recv() => !has_finite,
        _ = interrupt.recv() => !has_finite,
    };
    stop.cancel();
    if tokio::time::timeout(SHUTDOWN_TIMEOUT, join_all(endless))
        .await
        .is_err()
    {
        tracing::warn!(
            "some connectors did not stop in time; the next start repeats their last records"
        );
    }
    // A Job would take exit code 0 for completion.
    ensure!(
        complete,
        "stopped before all finite sources had ended: start the worker again"
    );
    Ok(())
}
