//! `rivven-backup`: saves the records of a Rivven broker, and brings them back.

use std::fmt::Write as _;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, Result, bail};
use clap::{Args, Parser, Subcommand, ValueEnum};
use rivven_backup::archive::Archive;
use rivven_backup::broker::Broker;
use rivven_backup::keep::{Keep, Pruned, prune};
use rivven_backup::topics::{Choice, choose};
use rivven_backup::{create, loss, progress, publish, verify, volume};
use serde::Serialize;
use serde_json::{Value, json};
use tokio::signal::unix::{SignalKind, signal};

/// How many protected restore points go into the termination message, which takes 4 KiB.
const MOST_REPORTED: usize = 20;

/// Saves the records of a Rivven broker, and brings them back.
///
/// An archive is a folder, or a bucket: `s3://BUCKET/PATH`, `gs://BUCKET/PATH`,
/// `az://CONTAINER/PATH`.
/// Credentials are taken from the environment, by the names that the tools of these clouds use.
#[derive(Debug, Parser)]
#[command(name = "rivven-backup", version)]
struct Cli {
    #[command(subcommand)]
    command: Command,
    /// How the result is printed
    #[arg(short = 'o', long, global = true, value_enum, default_value_t)]
    format: Format,
    /// Tell by HTTP on this port how far `create` or `restore` is
    #[arg(
        long,
        global = true,
        value_name = "PORT",
        env = "RIVVEN_BACKUP_PROGRESS_PORT"
    )]
    progress_port: Option<u16>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
enum Format {
    #[default]
    Text,
    /// One line of JSON
    Json,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Add to an archive what a broker has and the archive does not, and write a restore point
    Create(CreateArgs),
    /// Show the restore points of an archive
    List(Source),
    /// Read back what restore points name, and compare it with what was written
    Verify(VerifyArgs),
    /// Delete old restore points, and the files that no other one needs
    Prune(PruneArgs),
    /// Let a restore point expire that is protected because the broker has lost its records
    ConfirmLoss(ConfirmArgs),
    /// Bring records back: exactly, on the volume of a broker that has not started yet, or into a
    /// running broker
    Restore(RestoreArgs),
}

#[derive(Debug, Args)]
struct CreateArgs {
    /// The broker, as HOST:PORT
    #[arg(
        long,
        visible_alias = "server",
        env = "RIVVEN_BROKER",
        default_value = "127.0.0.1:9092"
    )]
    broker: String,
    /// The archive. Each cluster needs one of its own
    #[arg(long, value_name = "URL")]
    output: String,
    #[command(flatten)]
    choice: Choice,
    /// From 0 (not at all) to 9 (the smallest files)
    #[arg(
        long,
        value_name = "LEVEL",
        num_args = 0..=1,
        default_value_t = 1,
        default_missing_value = "1",
        value_parser = clap::value_parser!(u32).range(0..=9)
    )]
    compress: u32,
    #[command(flatten)]
    keep: Keep,
    /// Confirm the loss of these restore points first, if they are still protected
    #[arg(
        long,
        value_name = "NAMES",
        value_delimiter = ',',
        env = "RIVVEN_BACKUP_CONFIRM_LOSS"
    )]
    confirm_loss: Vec<String>,
    /// Write what was saved into this file too, if all was, as a short line of JSON: in a pod,
    /// /dev/termination-log
    #[arg(long, value_name = "FILE")]
    result: Option<PathBuf>,
}

#[derive(Debug, Args)]
struct Source {
    /// The archive
    #[arg(long = "source", value_name = "URL")]
    url: String,
}

#[derive(Debug, Args)]
struct VerifyArgs {
    #[command(flatten)]
    source: Source,
    /// Only this restore point
    #[arg(long, value_name = "NAME")]
    point: Option<String>,
}

#[derive(Debug, Args)]
struct ConfirmArgs {
    #[command(flatten)]
    source: Source,
    /// The restore point, by its name or time
    #[arg(long, value_name = "NAME")]
    point: String,
}

#[derive(Debug, Args)]
struct PruneArgs {
    #[command(flatten)]
    source: Source,
    #[command(flatten)]
    keep: Keep,
}

#[derive(Debug, Args)]
struct RestoreArgs {
    #[command(flatten)]
    source: Source,
    /// The restore point, by its name or time; the newest, if none is given
    #[arg(long, value_name = "NAME")]
    point: Option<String>,
    #[command(flatten)]
    choice: Choice,
    /// Call a topic otherwise
    #[arg(long, value_name = "OLD=NEW", value_parser = renaming)]
    rename: Vec<(String, String)>,
    #[command(flatten)]
    destination: Destination,
    /// The version of the broker that will start on the volume
    #[arg(long, value_name = "VERSION", default_value = volume::VERSIONS[0])]
    broker_version: String,
    /// Only tell what would be written into the running broker
    #[arg(long)]
    dry_run: bool,
    /// Write what was restored into this file too, as a short line of JSON: in a pod,
    /// /dev/termination-log
    #[arg(long, value_name = "FILE")]
    result: Option<PathBuf>,
}

#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
struct Destination {
    /// The empty volume of a broker that has not started yet. Everything comes back as it was
    #[arg(long, value_name = "FOLDER")]
    volume: Option<PathBuf>,
    /// A running broker. Records get new timestamps and lose their headers. A folder is taken as
    /// --volume
    #[arg(long, value_name = "HOST:PORT")]
    target: Option<String>,
}

fn renaming(text: &str) -> Result<(String, String), String> {
    let (old, new) = text.split_once('=').ok_or("it has the form OLD=NEW")?;
    Ok((old.to_owned(), new.to_owned()))
}

fn main() -> ExitCode {
    // Rivven's documentation calls it `rivven backup create`.
    let mut words: Vec<_> = std::env::args_os().collect();
    if words.get(1).is_some_and(|word| word == "backup") {
        words.remove(1);
    }
    let cli = Cli::parse_from(words);
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build();
    let outcome = runtime
        .map_err(Into::into)
        .and_then(|runtime| runtime.block_on(until_stopped(run(cli))));
    outcome.unwrap_or_else(|error| {
        eprintln!("rivven-backup: {error:#}");
        ExitCode::FAILURE
    })
}

/// In a container this is the first process, which the kernel does not end by itself. No run needs
/// an end in good order: the next one goes on.
async fn until_stopped(run: impl Future<Output = Result<ExitCode>>) -> Result<ExitCode> {
    let mut stop = signal(SignalKind::terminate())?;
    tokio::select! {
        outcome = run => outcome,
        _ = stop.recv() => bail!("stopped: run the same command again, and it goes on"),
    }
}

async fn run(cli: Cli) -> Result<ExitCode> {
    let printer = Printer(cli.format);
    if let Some(port) = cli.progress_port {
        progress::tell(port).await;
    }
    match cli.command {
        Command::Create(args) => save(args, printer).await,
        Command::List(source) => list(&source.url, printer).await,
        Command::Verify(args) => {
            let found =
                verify::verify(&Archive::open(&args.source.url)?, args.point.as_deref()).await?;
            let mut text = format!(
                "{} restore points, {} files, {} records",
                found.whole.len() + found.broken.len(),
                found.files,
                found.records
            );
            let sound = found.damaged.is_empty();
            if sound {
                text += ": all as they were written";
            }
            for damaged in &found.damaged {
                write!(text, "\nDAMAGED: {damaged}")?;
            }
            if !sound {
                let or_none = |names: &[String]| match names {
                    [] => "none".to_owned(),
                    names => names.join(", "),
                };
                write!(
                    text,
                    "\nrestore points that are whole: {}",
                    or_none(&found.whole)
                )?;
                write!(
                    text,
                    "\nrestore points that are not: {}",
                    or_none(&found.broken)
                )?;
            }
            printer.result(&found, &text)?;
            Ok(if sound {
                ExitCode::SUCCESS
            } else {
                ExitCode::FAILURE
            })
        }
        Command::Prune(args) => {
            let archive = Archive::open(&args.source.url)?;
            let pruned = prune(&archive, args.keep).await?;
            let text = deleted(&pruned) + &losses(&loss::protected(&archive).await?);
            printer.result(&pruned, &text)?;
            Ok(ExitCode::SUCCESS)
        }
        Command::ConfirmLoss(args) => {
            let archive = Archive::open(&args.source.url)?;
            let point = archive.find(Some(&args.point)).await?;
            loss::confirm(&archive, &point).await?;
            let text = format!("restore point {point} now expires like any other");
            printer.result(&json!({ "confirmed": point }), &text)?;
            Ok(ExitCode::SUCCESS)
        }
        Command::Restore(args) => restore(args, printer).await,
    }
}

async fn save(args: CreateArgs, printer: Printer) -> Result<ExitCode> {
    let archive = Archive::open(&args.output)?;
    let mut broker = Broker::connect(&args.broker).await?;
    let mut created = create::create(&mut broker, &archive, &args.choice, args.compress).await?;
    let mut text = format!(
        "restore point {}: {} records, {} of them new, in {}",
        created.point,
        created.records,
        created.new_records,
        size(created.bytes)
    );
    for (topic, missing) in &created.missing {
        write!(
            text,
            "\n{topic}: {missing} offsets have no record on the broker (compacted, transactions, or lost there)"
        )?;
    }
    for error in &created.errors {
        write!(text, "\nNOT SAVED: {error}")?;
    }
    if !created.errors.is_empty() {
        printer.result(&created, &text)?;
        return Ok(ExitCode::FAILURE);
    }
    for point in loss::protected(&archive).await? {
        if args.confirm_loss.contains(&point) {
            loss::confirm(&archive, &point).await?;
        }
    }
    if args.keep.is_given() {
        let pruned = prune(&archive, args.keep).await?;
        write!(text, "\n{}", deleted(&pruned))?;
        created.pruned = Some(pruned);
    }
    let protected = loss::protected(&archive).await?;
    let (mut result, mut brief) = (json!(created), created.brief().parse::<Value>()?);
    if !protected.is_empty() {
        result["protected"] = json!(protected);
        brief["protected"] = json!(protected[protected.len().saturating_sub(MOST_REPORTED)..]);
    }
    printer.result(&result, &(text + &losses(&protected)))?;
    leave(args.result.as_deref(), &brief.to_string())?;
    Ok(ExitCode::SUCCESS)
}

/// One line for each protected restore point.
fn losses(protected: &[String]) -> String {
    let line = |point| {
        format!(
            "\nPROTECTED: the broker has lost records of restore point {point}; restore them with `--point {point}`, or let it expire with `rivven-backup confirm-loss --source URL --point {point}`"
        )
    };
    protected.iter().map(line).collect()
}

async fn list(url: &str, printer: Printer) -> Result<ExitCode> {
    let archive = Archive::open(url)?;
    let mut places = vec![url.to_owned()];
    if archive.points().await?.is_empty() {
        places = archive.below().await?;
    }
    let mut points = Vec::new();
    let mut text = format!(
        "{:<18} {:>7} {:>12} {:>10}  ARCHIVE",
        "POINT", "TOPICS", "RECORDS", "SIZE"
    );
    for place in &places {
        let archive = Archive::open(place)?;
        let protected = loss::protected(&archive).await?;
        for name in archive.points().await? {
            let point = archive.read_point(&name).await?;
            let sum = |of: fn(&rivven_backup::point::Partition) -> u64| -> u64 {
                point.partitions().map(|(.., p)| of(p)).sum()
            };
            let (topics, records, bytes) =
                (point.topics.len(), sum(|p| p.records), sum(|p| p.bytes));
            write!(
                text,
                "\n{name:<18} {topics:>7} {records:>12} {:>10}  {place}",
                size(bytes)
            )?;
            points
                .push(json!({ "point": name, "topics": topics, "records": records, "bytes": bytes, "archive": place, "protected": protected.contains(&name) }));
        }
        text += &losses(&protected);
    }
    if points.is_empty() {
        text = format!("{url} holds no restore point");
    }
    printer.result(&points, &text)?;
    Ok(ExitCode::SUCCESS)
}

async fn restore(args: RestoreArgs, printer: Printer) -> Result<ExitCode> {
    let archive = Archive::open(&args.source.url)?;
    let point = archive.point(args.point.as_deref()).await?;
    let name = point.name();
    if args.point.is_none()
        && let Some(before) = loss::protected(&archive).await?.last()
    {
        eprintln!(
            "warning: the broker lost records before restore point {name}; `--point {before}` has them"
        );
    }
    let chosen = choose(point, &args.choice, &args.rename)?;
    let Destination { volume, target } = args.destination;
    // Rivven's documentation gives a folder as the target.
    let (folder, address) = match target {
        Some(target) if target.contains('/') => (Some(target.into()), None),
        target => (volume, target),
    };
    if let Some(folder) = folder {
        anyhow::ensure!(
            !args.dry_run,
            "--dry-run is for a running broker: a volume is written only if it is empty"
        );
        let restored =
            volume::restore(&archive, &name, &chosen, &folder, &args.broker_version).await?;
        let records: u64 = restored.records.values().sum();
        let mut text = format!(
            "{} holds {records} records of {name}; the broker can start",
            folder.display()
        );
        for (topic, config) in restored
            .config
            .iter()
            .filter(|(_, config)| !config.is_empty())
        {
            write!(
                text,
                "\nset again, unless a RivvenTopic does: {topic} {}",
                json!(config)
            )?;
        }
        printer.result(&restored, &text)?;
        let brief = json!({ "point": name, "records": records }).to_string();
        leave(args.result.as_deref(), &brief)?;
        return Ok(ExitCode::SUCCESS);
    }
    let address = address.context("--volume or --target")?;
    let mut broker = Broker::connect(&address).await?;
    let published = publish::restore(&mut broker, &archive, &name, &chosen, args.dry_run).await?;
    let will = if args.dry_run { "would be" } else { "were" };
    let mut text = String::new();
    for (topic, count) in &published.topics {
        writeln!(
            text,
            "{topic}: {} records {will} written, {} were there",
            count.written, count.there
        )?;
    }
    text += "Timestamps are new, and headers are lost: the broker's protocol cannot carry them";
    printer.result(&published, &text)?;
    let sum = |of: fn(&publish::Count) -> u64| published.topics.values().map(of).sum::<u64>();
    let brief = json!({
        "written": sum(|count| count.written),
        "there": sum(|count| count.there),
        "headersLost": sum(|count| count.headers_lost),
    });
    leave(args.result.as_deref(), &brief.to_string())?;
    Ok(ExitCode::SUCCESS)
}

/// The last words of a container, which its status then has.
fn leave(file: Option<&Path>, brief: &str) -> Result<()> {
    let Some(file) = file else { return Ok(()) };
    std::fs::write(file, brief).with_context(|| format!("{} cannot be written", file.display()))
}

#[derive(Clone, Copy)]
struct Printer(Format);

impl Printer {
    fn result(self, result: &impl Serialize, text: &str) -> Result<()> {
        let json = serde_json::to_string(result)?;
        let line = if self.0 == Format::Json { &json } else { text };
        Ok(writeln!(std::io::stdout(), "{line}")?)
    }
}

fn deleted(pruned: &Pruned) -> String {
    format!(
        "{} restore points kept, {} deleted, {} freed",
        pruned.kept.len(),
        pruned.deleted.len(),
        size(pruned.bytes)
    )
}

fn size(bytes: u64) -> String {
    let unit = [("GiB", 30), ("MiB", 20), ("KiB", 10)]
        .into_iter()
        .find(|(_, bits)| bytes >> bits >= 10);
    unit.map_or_else(
        || format!("{bytes} B"),
        |(unit, bits)| format!("{} {unit}", bytes >> bits),
    )
}
