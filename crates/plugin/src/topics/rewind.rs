//! `kubectl rivven rewind`: moves the offsets of a consumer group that nobody uses.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use clap::Args;
use rivven_broker_client::COMMITS_PER_FLUSH;
use rivven_contract::lag::Commits;
use rivven_contract::shell;

use super::access::AccessArgs;
use super::catalog::{self, Standing};
use super::position::Position;
use super::sinks::Sinks;
use super::tunnel::{self, Broker, Purpose};
use crate::duration;
use crate::server::{Error, Target};
use crate::text::{self, Cell, count, plain, say};

/// Which group to move, and where.
#[derive(Clone, Debug, Args)]
pub struct RewindArgs {
    /// The consumer group.
    group: String,
    /// start, end, an offset, a time, or an age like 30m.
    #[arg(long, value_name = "POSITION", value_parser = Position::parse)]
    to: Position,
    /// Only these topics, as a,b. A new group needs them.
    #[arg(short, long, alias = "topic", value_delimiter = ',')]
    topics: Vec<String>,
    /// Only this partition.
    #[arg(short, long, value_name = "NUMBER")]
    partition: Option<u32>,
    /// How long to watch for commits.
    // The published consumer commits every five seconds.
    #[arg(long, value_name = "TIME", value_parser = duration::parse, default_value = "6s")]
    watch: Duration,
    /// Only show the move, also while the group is used.
    #[arg(long)]
    dry_run: bool,
    /// Do not ask.
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    access: AccessArgs,
}

struct Move {
    from: Standing,
    to: u64,
}

impl Move {
    fn repeated(&self) -> u64 {
        self.from.next().saturating_sub(self.to)
    }

    fn skipped(&self) -> u64 {
        self.to.saturating_sub(self.from.next())
    }
}

/// Shows the move, asks, and commits it. Until then a closed output is an error, because nothing has moved.
pub async fn run(args: &RewindArgs, target: &Target) -> Result<ExitCode> {
    let group = &args.group;
    let purpose = if args.dry_run {
        Purpose::Read
    } else {
        Purpose::Write
    };
    let broker = &mut tunnel::connect(&args.access, target, purpose).await?;
    broker.transport.end_before_open_transactions();
    if args.topics.is_empty() {
        let known = catalog::groups(broker, Some(group)).await;
        known.map_err(|error| anyhow!("{error:#}; to position a new group, name its --topics"))?;
    }
    let offsets = catalog::offsets(broker, group).await?;
    if offsets.is_empty() {
        say(&format!("{} is a new group.", plain(group))).map_err(Error::Output)?;
    }
    if args.dry_run {
        show(&plan(broker, args, &offsets).await?).map_err(Error::Output)?;
        return Ok(ExitCode::SUCCESS);
    }

    let sinks = Sinks::stopped(&broker.transport.access, group).await?;
    let moves = plan(broker, args, &offsets).await?;
    for forward in moves.iter().filter(|it| it.skipped() > 0) {
        sinks.ensure_may_skip(&forward.from.partition.topic)?;
    }
    show(&moves)?;
    say(
        "Idle members of the group cannot be seen, and their next commit undoes the move. Stop them first.",
    )?;
    sinks.name_unread()?;
    say(&format!(
        "Watching for commits for {}s.",
        args.watch.as_secs()
    ))?;
    tokio::time::sleep(args.watch).await;
    ensure_unused(broker, group, &offsets).await?;
    if !args.yes {
        if !text::ask(&format!("Move {}?", plain(group))).await? {
            say("Nothing was moved. A script confirms with --yes.")?;
            return Ok(ExitCode::FAILURE);
        }
        // The answer can take any time.
        ensure_unused(broker, group, &offsets).await?;
    }
    commit(broker, group, &moves).await?;
    say(&format!(
        "Moved {} in {}. Start its consumers again.",
        plain(group),
        count(moves.len(), "partition")
    ))
    .map_err(Error::Output)?;
    Ok(ExitCode::SUCCESS)
}

async fn plan(broker: &mut Broker, args: &RewindArgs, offsets: &Commits) -> Result<Vec<Move>> {
    let group = &args.group;
    let mut offsets = offsets.clone();
    for topic in &args.topics {
        // It fails for a topic that does not exist.
        catalog::partitions(broker, topic, None).await?;
        offsets.entry(topic.clone()).or_default();
    }
    let logs = catalog::logs_read_by(broker, [&offsets]).await?;
    let mut moves = Vec::new();
    for from in catalog::standings(&logs, &offsets) {
        if (args.topics.is_empty() || args.topics.contains(&from.partition.topic))
            && args
                .partition
                .is_none_or(|only| only == from.partition.index)
        {
            // A commit needs the right to read. Without it on a later topic, the move would end half done.
            broker
                .first_offset(&from.partition, from.bounds.end)
                .await?;
            let to = args.to.find(broker, &from.partition, &from.bounds).await?;
            moves.push(Move { from, to });
        }
    }
    ensure!(
        !moves.is_empty(),
        "{group} reads no such partition; see: kubectl rivven groups {}",
        shell::last_argument(group)
    );
    Ok(moves)
}

fn show(moves: &[Move]) -> std::io::Result<()> {
    let row = |it: &Move| {
        let texts = [
            plain(&it.from.partition.topic),
            it.from.partition.index.to_string(),
            it.from
                .committed
                .map_or_else(|| "-".to_owned(), |offset| offset.to_string()),
            it.to.to_string(),
            it.repeated().to_string(),
            it.skipped().to_string(),
        ];
        texts.map(Cell::from).to_vec()
    };
    let head = ["TOPIC", "PARTITION", "FROM", "TO", "REPEATED", "SKIPPED"];
    text::print(&text::table(
        0,
        &head,
        &moves.iter().map(row).collect::<Vec<_>>(),
        text::room(),
    ))?;
    let repeated: u64 = moves.iter().map(Move::repeated).sum();
    let skipped: u64 = moves.iter().map(Move::skipped).sum();
    say(&format!(
        "\nThis repeats {} and skips {skipped}.",
        count(repeated, "record")
    ))
}

async fn ensure_unused(broker: &mut Broker, group: &str, before: &Commits) -> Result<()> {
    Sinks::stopped(&broker.transport.access, group).await?;
    ensure!(
        catalog::offsets(broker, group).await? == *before,
        "a consumer is committing offsets for {group}, so nothing was moved; stop it first"
    );
    Ok(())
}

async fn commit(broker: &mut Broker, group: &str, moves: &[Move]) -> Result<()> {
    for (done, Move { from, to }) in moves.iter().enumerate() {
        let committed = broker.commit(group, &from.partition, *to).await;
        committed.with_context(|| {
            format!(
                "{done} of {} partitions were moved; fix this, and run the command again",
                moves.len()
            )
        })?;
    }
    // Otherwise a broker that is killed would forget the move.
    for Move { from, to } in moves.iter().cycle().take(COMMITS_PER_FLUSH) {
        let committed = broker.commit(group, &from.partition, *to).await;
        committed
            .context("the move may not be on the disk; fix this, and run the command again")?;
    }
    for Move { from, to } in moves {
        ensure!(
            broker.committed(group, &from.partition).await? == Some(*to),
            "the offset of {} has changed again; stop the consumers of {group}, and run the command again",
            from.partition
        );
    }
    Ok(())
}
