//! Commands and options.

use std::path::PathBuf;

use chrono::{DateTime, Utc};
use clap::{Args, Parser, Subcommand, ValueEnum};
use rivven_contract::versions::TESTED;

use crate::archive::owner::Identity;
use crate::broker::access::{Access, LoginArgs};
use crate::broker::tls::Tls;
use crate::format::topics::Choice;
use crate::maintain::keep::Keep;

/// Saves the records of a Rivven broker, and brings them back.
///
/// An archive is a folder, or a bucket: `s3://BUCKET/PATH`, `gs://BUCKET/PATH`,
/// `az://CONTAINER/PATH`.
/// Credentials are taken from the environment, by the names that the tools of these clouds use.
#[derive(Debug, Parser)]
#[command(name = "rivven-backup", version)]
pub(super) struct Cli {
    #[command(subcommand)]
    pub command: Command,
    /// How the result is printed
    #[arg(short = 'o', long, global = true, value_enum, default_value_t)]
    pub format: Format,
    /// Tell by HTTP on this port how far the command is
    #[arg(
        long,
        global = true,
        value_name = "PORT",
        env = "RIVVEN_BACKUP_PROGRESS_PORT"
    )]
    pub progress_port: Option<u16>,
    /// Write the result into this file too, as a short line of JSON, or else the cause of the failure: in
    /// a pod, /dev/termination-log
    #[arg(long, global = true, value_name = "FILE")]
    pub result: Option<PathBuf>,
    #[command(flatten, next_help_heading = "TLS")]
    tls: Tls,
    #[command(flatten, next_help_heading = "Login")]
    login: LoginArgs,
    #[command(flatten, next_help_heading = "Owner")]
    pub identity: Identity,
}

impl Cli {
    pub fn access(&self) -> Access {
        Access::new(&self.tls, &self.login)
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(super) enum Format {
    #[default]
    Text,
    /// One line of JSON
    Json,
}

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Add to an archive what a broker has and the archive does not, and write a restore point
    Create(CreateArgs),
    /// Save new records every few seconds, until it is stopped
    Follow(FollowArgs),
    /// Show the restore points of an archive
    List(Source),
    /// Read back what restore points name, and compare it with what was written
    Verify(VerifyArgs),
    /// Delete old restore points, and the files that no other one needs
    Prune(PruneArgs),
    /// Accept a loss: let a protected restore point expire, or end the report of records that were not saved
    ConfirmLoss(ConfirmArgs),
    /// Bring records back: exactly, on the volume of a broker that has not started yet, or into a
    /// running broker
    Restore(RestoreArgs),
    /// Check that a restored broker has the records of the live one
    Compare(CompareArgs),
}

#[derive(Debug, Args)]
pub(super) struct SaveArgs {
    /// The broker, as HOST:PORT
    #[arg(
        long,
        visible_alias = "server",
        env = "RIVVEN_BROKER",
        default_value = "127.0.0.1:9092"
    )]
    pub broker: String,
    /// The archive. Each cluster needs one of its own
    #[arg(long, value_name = "URL")]
    pub output: String,
    /// Confirm the loss of these restore points or gaps first, if that is still open
    #[arg(
        long,
        value_name = "NAMES",
        value_delimiter = ',',
        env = "RIVVEN_BACKUP_CONFIRM_LOSS"
    )]
    pub confirm_loss: Vec<String>,

    #[command(flatten)]
    pub choice: Choice,
}

#[derive(Debug, Args)]
pub(super) struct FollowArgs {
    #[command(flatten)]
    pub save: SaveArgs,
    /// How often new records are saved
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
    pub interval_seconds: u32,
}

#[derive(Debug, Args)]
pub(super) struct CompareArgs {
    /// The live broker. The TLS and login options are for this one only
    #[arg(long, value_name = "HOST:PORT", env = "RIVVEN_BROKER")]
    pub broker: String,
    /// The broker on the restored volume
    #[arg(long, value_name = "HOST:PORT")]
    pub restored: String,
    #[command(flatten)]
    pub choice: Choice,
    /// The time that the restore reported; by default, that of the newest restored record
    #[arg(long, value_name = "TIME", value_parser = time)]
    pub until: Option<DateTime<Utc>>,
}

#[derive(Debug, Args)]
pub(super) struct CreateArgs {
    #[command(flatten)]
    pub save: SaveArgs,
    /// From 0 (not at all) to 9 (the smallest files)
    #[arg(
        long,
        value_name = "LEVEL",
        num_args = 0..=1,
        default_value_t = 1,
        default_missing_value = "1",
        value_parser = clap::value_parser!(u32).range(0..=9)
    )]
    pub compress: u32,
    /// After saving, read back a share of the archive, and repair it. All runs of a day read at most so many
    /// MiB; 0 turns that off
    #[arg(
        long,
        value_name = "MIB",
        default_value_t = 1024,
        env = "RIVVEN_BACKUP_READ_BACK_MIB_PER_DAY"
    )]
    pub read_back_mib_per_day: u32,
    /// The broker has lost records or has a damaged volume: keep the saved records of compacted topics that it lacks
    #[arg(long, env = "RIVVEN_BACKUP_BROKER_DAMAGED")]
    pub broker_damaged: bool,
    #[command(flatten)]
    pub keep: Keep,
}

#[derive(Debug, Args)]
pub(super) struct Source {
    /// The archive
    #[arg(long = "source", value_name = "URL")]
    pub url: String,
}

#[derive(Debug, Args)]
pub(super) struct VerifyArgs {
    #[command(flatten)]
    pub source: Source,
    /// Only this restore point
    #[arg(long, value_name = "NAME")]
    pub point: Option<String>,
}

#[derive(Debug, Args)]
pub(super) struct ConfirmArgs {
    #[command(flatten)]
    pub source: Source,
    /// The restore point, by its name or time, or the gap that `list` names
    #[arg(long, visible_alias = "gap", value_name = "NAME")]
    pub point: String,
}

#[derive(Debug, Args)]
pub(super) struct PruneArgs {
    #[command(flatten)]
    pub source: Source,
    #[command(flatten)]
    pub keep: Keep,
    /// Only delete what the backup of a replaced broker uploaded after the rebuild. `list` names the generation
    #[arg(long, value_name = "GENERATION", conflicts_with_all = ["keep_last", "keep_days"])]
    pub superseded: Option<u32>,
}

#[derive(Debug, Args)]
pub(super) struct RestoreArgs {
    #[command(flatten)]
    pub source: Source,
    /// A restore point by its name, or the newest one at or before a time. By default, all that is saved
    /// is restored, unless the archive has an unconfirmed loss
    #[arg(long, value_name = "NAME")]
    pub point: Option<String>,
    /// Restore the records up to this time, such as 2026-12-18T14:30:00Z
    #[arg(long, value_name = "TIME", value_parser = time, conflicts_with = "point")]
    pub until: Option<DateTime<Utc>>,
    /// Replace a lost volume: skip the offsets of records that may be lost, and note that in the archive
    #[arg(long, conflicts_with_all = ["target", "rename", "dry_run"])]
    pub rebuild: bool,
    /// Only restore what the backup of a replaced broker uploaded after the rebuild. `list` names the generation
    #[arg(long, value_name = "GENERATION", conflicts_with_all = ["until", "rebuild"])]
    pub superseded: Option<u32>,
    #[command(flatten)]
    pub choice: Choice,
    /// Restore a topic under another name, such as `orders=restored.orders`. Choose one that no sink's
    /// pattern matches, or that sink delivers the old records again
    #[arg(long, value_name = "OLD=NEW", value_parser = renaming)]
    pub rename: Vec<(String, String)>,
    #[command(flatten)]
    pub destination: Destination,
    /// The version of the broker that will start on the volume
    #[arg(long, value_name = "VERSION", default_value = TESTED[0])]
    pub broker_version: String,
    /// Leave out the damaged files for which a failed restore has named this id, and restore the rest
    #[arg(long, value_name = "ID", env = "RIVVEN_BACKUP_CONFIRM_DAMAGE")]
    pub confirm_damage: Option<String>,
    /// Only tell what would be written into the running broker
    #[arg(long)]
    pub dry_run: bool,
}

#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
pub(super) struct Destination {
    /// The empty volume of a broker that has not started yet. Everything comes back as it was
    #[arg(long, value_name = "FOLDER")]
    pub volume: Option<PathBuf>,
    /// A running broker. Records get new timestamps and lose their headers. A folder is taken as
    /// --volume
    #[arg(long, value_name = "HOST:PORT")]
    pub target: Option<String>,
}

fn renaming(text: &str) -> Result<(String, String), String> {
    let (old, new) = text.split_once('=').ok_or("it has the form OLD=NEW")?;
    Ok((old.to_owned(), new.to_owned()))
}

fn time(text: &str) -> Result<DateTime<Utc>, &'static str> {
    DateTime::parse_from_rfc3339(text)
        .map(Into::into)
        .map_err(|_| "it has the form 2026-12-18T14:30:00Z")
}
