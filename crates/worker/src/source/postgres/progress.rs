//! Tracks the progress of `postgres-cdc`, and checks that the replication slot can resume there.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::catalog::CapturedTable;
use super::config::Config;
use super::connection::{Connection, Purpose};
use super::exclusions::Exclusions;
use super::pgoutput::Lsn;
use super::replay_window::{ReplayWindow, Signature, is_from_window};
use super::server::{self, Identity, Server};
use super::slot::{self, Slot};
use crate::context::Context;
use crate::source::after_checkpoint::AfterCheckpoint;
use crate::source::checkpoint::Start;
use crate::source::checkpoint::{CannotResume, Checkpoint, Checkpoints, EarlierRuns};
use crate::source::event::Generation;
use crate::source::publisher::Publisher;
use crate::source::registry::StoredStates;

/// PostgreSQL's part of a checkpoint. A stored one may have neither `position` nor `server`.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct State {
    /// False in the checkpoint that a source writes before it creates a new slot.
    has_slot: bool,
    /// The OIDs of the tables that were copied at least once.
    pub(crate) copied: BTreeSet<u32>,
    #[serde(default)]
    pub(crate) copies: StoredStates,
    /// The requested copies, in a checkpoint whose `copies` lack `is_requested`. It is only read.
    #[serde(default, skip_serializing)]
    pub(crate) requested: BTreeSet<String>,
    #[serde(flatten)]
    pub(crate) exclusions: Exclusions,
    /// The OIDs of the tables that somebody has removed from the publication.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) removed: BTreeSet<u32>,
    /// The end of the last transaction or copy that had records. Other transactions do not move
    /// it, so that an idle source writes no checkpoints.
    pub(crate) position: Option<Lsn>,
    server: Option<Identity>,
    /// Published records depend on the WAL up to here, so a server must have it after a failover. It is after
    /// `position` within a transaction, and when a copy has read rows ahead of the stream.
    #[serde(rename = "shown", default, skip_serializing_if = "Option::is_none")]
    required_lsn: Option<Lsn>,
    /// The tables that lack changes, or get those of another table, because a partitioned table was renamed
    /// and the stream still uses its old name. This is stored because a new stream has the right names, and
    /// could not detect it.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) misnamed: BTreeSet<String>,
}

/// A position that can be compared across starts from scratch, which may be on another server.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct GenerationLsn {
    generation: Generation,
    lsn: Lsn,
}

/// The state that is kept when the source restarts within the process.
#[derive(Default)]
pub(crate) struct Shared {
    published: AtomicU64,
    /// [`State::required_lsn`] with its generation, including what no checkpoint has.
    required_lsn: Mutex<Option<GenerationLsn>>,
}

impl Shared {
    /// At the last check, the broker had every change before this position.
    pub(crate) fn published(&self) -> Lsn {
        Lsn(self.published.load(Ordering::Relaxed))
    }
}

pub(crate) struct Progress<'a> {
    pub(crate) checkpoints: Checkpoints<'a, State>,
    shared: &'a Shared,
    window: ReplayWindow,
    /// The checkpoint that is written next.
    pub(crate) current: Checkpoint<State>,
    /// Every transaction before this position has been pushed to the publisher.
    pub(crate) processed_lsn: Lsn,
}

impl<'a> Progress<'a> {
    /// Loads a checkpoint, and makes sure that the slot exists.
    pub(crate) async fn load(
        shared: &'a Shared,
        context: &Context,
        config: &Config,
        mut checkpoints: Checkpoints<'a, State>,
        tables: &[CapturedTable],
        connection: &mut Connection,
        publisher: &mut Publisher,
    ) -> Result<Self> {
        let slot = slot::find_unused(connection, config).await?;
        if slot
            .as_ref()
            .is_some_and(|slot| slot.lacks_failover && !slot.is_lost)
        {
            slot::allow_failover(config).await;
        }
        let server = Server::inspect(config).await?;
        let earlier_runs = match &slot {
            Some(slot) if slot.confirmed.is_some_and(is_from_window) => EarlierRuns::Certain,
            Some(_) => EarlierRuns::Possible,
            None => EarlierRuns::None,
        };
        let topic = |it: &CapturedTable| (it.rule.name(), it.topic.clone());
        let topics = tables.iter().map(topic).collect();
        let confirmed = confirmed(slot);
        let check_resume =
            |checkpoint: &Checkpoint<State>, is_rebuilt, after_checkpoint: &AfterCheckpoint| {
                check_resume(
                    checkpoint,
                    required_lsn(checkpoint, shared, after_checkpoint, &server),
                    is_rebuilt,
                    &server,
                    &config.slot_name,
                    confirmed,
                )
            };
        let (Start::Resume(mut current) | Start::Fresh(mut current)) = checkpoints
            .start(topics, earlier_runs, publisher, check_resume)
            .await?;
        let confirmed = if let Some(confirmed) = confirmed {
            confirmed
        } else {
            // Save first, or after a kill the new slot would seem to match a checkpoint without
            // position.
            checkpoints.save_starting_over(publisher).await?;
            slot::create(connection, context, config, tables).await?;
            self::confirmed(slot::find(connection, config).await?)
                .context("the new slot is gone: check who drops it")?
        };
        current.state.has_slot = true;
        current.state.server = Some(server.identity);
        let position = *current.state.position.get_or_insert(confirmed);
        // The WAL kept for replay must stay below the limit at which the server invalidates the slot.
        let allowed = slot::keep_limit(connection).await?.unwrap_or(u64::MAX) / 2;
        let mut window = ReplayWindow::new(
            Duration::from_secs(config.replay_window_secs),
            config.replay_bytes().min(allowed),
            confirmed,
        );
        window.add(position);
        Ok(Self {
            checkpoints,
            shared,
            window,
            current,
            processed_lsn: position.max(confirmed),
        })
    }

    /// Notes that the next records depend on the WAL before `end`, which a later server must have too.
    pub(crate) fn require_wal(&mut self, end: Lsn) {
        if self.current.state.required_lsn.is_none_or(|lsn| lsn < end) {
            self.current.state.required_lsn = Some(end);
            let mut remembered = self.shared.required_lsn.lock();
            *remembered = (*remembered).max(Some(GenerationLsn {
                generation: self.current.generation,
                lsn: end,
            }));
        }
    }

    /// Fails if a new connection leads to another server. The next start then examines that one.
    pub(crate) async fn check_server(&self, connection: &mut Connection) -> Result<()> {
        let (identity, end) = server::identify(connection).await?;
        ensure!(
            self.current.state.server == Some(identity) && end >= self.processed_lsn,
            "the PostgreSQL server was replaced; the source checks whether changes are missing"
        );
        Ok(())
    }

    /// Fails if another client has moved or recreated the slot since [`Self::load`].
    pub(crate) async fn check_slot(&self, config: &Config) -> Result<()> {
        let mut connection = Connection::open(config, Purpose::Queries).await?;
        let confirmed = confirmed(slot::find(&mut connection, config).await?);
        ensure!(
            confirmed.is_some_and(|confirmed| confirmed <= self.processed_lsn),
            "the slot {} was moved or created again; the source checks whether changes are missing",
            config.slot_name
        );
        connection.close().await
    }

    pub(crate) async fn save(&mut self, publisher: &mut Publisher) -> Result<()> {
        if self.checkpoints.save(&mut self.current, publisher).await?
            && let Some(position) = self.current.state.position
        {
            self.window.add(position);
        }
        self.shared
            .published
            .store(self.processed_lsn.0, Ordering::Relaxed);
        Ok(())
    }

    /// The position to confirm, if there is a new one. Valid only right after [`Self::save`].
    pub(crate) fn confirm(&mut self) -> Option<Lsn> {
        let signature = Signature::new(self.current.generation, self.current.state.position?);
        self.window.advance(self.processed_lsn, signature)
    }
}

/// The position of a slot that can still be read.
fn confirmed(slot: Option<Slot>) -> Option<Lsn> {
    slot.filter(|slot| !slot.is_lost)?.confirmed
}

/// The end of the WAL on which the records of a checkpoint, and those after it, depend.
fn required_lsn(
    checkpoint: &Checkpoint<State>,
    shared: &Shared,
    after_checkpoint: &AfterCheckpoint,
    server: &Server,
) -> Option<Lsn> {
    let remembered = shared
        .required_lsn
        .lock()
        .filter(|it| it.generation == checkpoint.generation)
        .map(|it| it.lsn);
    // Without a failover, a higher position can only be that of another source with the same tables.
    let has_failed_over = checkpoint.state.server.as_ref() != Some(&server.identity);
    let prefix = checkpoint.generation.position(&"");
    let end = |position: &String| Lsn::parse(position.strip_prefix(&prefix)?).map(Lsn::next);
    let published = after_checkpoint
        .positions
        .values()
        .filter_map(end)
        .max()
        .filter(|_| has_failed_over);
    checkpoint.state.required_lsn.max(remembered).max(published)
}

/// Says why this server and slot cannot continue at a checkpoint. `confirmed` is the slot's
/// `confirmed_flush_lsn`, if the slot is usable.
fn check_resume(
    checkpoint: &Checkpoint<State>,
    required_lsn: Option<Lsn>,
    is_rebuilt: bool,
    server: &Server,
    slot: &str,
    confirmed: Option<Lsn>,
) -> Option<CannotResume> {
    let loss = |reason: &str| Some(CannotResume::Loss(reason.to_owned()));
    let state = &checkpoint.state;
    if !state.has_slot {
        return Some(CannotResume::StartingOver);
    }
    let Some(confirmed) = confirmed else {
        return loss(&format!("the slot {slot} was dropped or invalidated"));
    };
    let Some((position, origin)) = state.position.zip(state.server.as_ref()) else {
        // A checkpoint without a position relies on a slot to which each change was confirmed at once.
        return if is_rebuilt || is_from_window(confirmed) {
            loss("the broker is back at an earlier state")
        } else {
            None
        };
    };
    if !server.continues(origin, position) {
        return loss("the database is another one, or back at an earlier state");
    }
    if required_lsn.is_some_and(|required_lsn| !server.continues(origin, required_lsn)) {
        return loss(
            "the database lacks changes that were published, as after a failover to a standby that was behind",
        );
    }
    if confirmed > position && !Signature::new(checkpoint.generation, position).is_on(confirmed) {
        return loss(&format!(
            "the slot {slot} is ahead of the checkpoint (after a restore of the broker, or a new slot)"
        ));
    }
    None
}
