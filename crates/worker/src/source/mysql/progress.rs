//! Decides where `mysql-cdc` starts, and saves how far it has come.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use mysql_async::Conn;

use super::binlog::gtid::{Gtid, Gtids};
use super::binlog_reader::{self, BinlogReader, Start};
use super::config::Config;
use super::server::{self, Position, Server};
use super::state::State;
use super::visibility;
use crate::source::after_checkpoint::AfterCheckpoint;
use crate::source::checkpoint;
use crate::source::checkpoint::{CannotResume, Checkpoint, Checkpoints, EarlierRuns};
use crate::source::last_records::LastRecords;
use crate::source::publisher::Publisher;
use crate::source::registry::TableRegistry;
use crate::source::selection::SnapshotMode;
use crate::source::table_state::{Event, Repair, TableState};
use crate::status::Status;

/// A binlog file begins with a magic number of four bytes.
const FIRST_EVENT_OFFSET: u64 = 4;
pub(super) const UNLOGGED: &str = "the server does not log its changes: check binlog-do-db, binlog-ignore-db and log_replica_updates";

/// Whether a checkpoint gets the stream's present position.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Save {
    Always,
    /// Changes of uncaptured tables alone do not move it, so that an idle source writes nothing.
    IfWorthwhile,
}

/// A table that needs a new copy.
pub(super) struct Invalidation {
    pub(super) table: String,
    pub(super) cause: &'static str,
}

/// The server's GTIDs, read after the stream's start. They include transactions that it has not reached.
struct EarlyGtids {
    gtids: Gtids,
    /// From here on, they are exactly those of the published transactions.
    exact_from: Position,
}

#[derive(Default)]
pub(super) struct Progress<'a> {
    /// The checkpoint topic, which a source in the snapshot mode `initial_only` does not have.
    pub(super) checkpoints: Option<Checkpoints<'a, State>>,
    pub(super) saved: Checkpoint<State>,
    /// The state after all changes that were pushed to the publisher. It becomes `saved` at a checkpoint.
    pub(super) state: State,
    early: Option<EarlyGtids>,
    /// The tables that a failover or a skipped part of the binlog has made stale. Their copies must be
    /// planned before the first checkpoint.
    pub(super) invalid: Vec<Invalidation>,
    /// The source starts at the end of the log, not at a checkpoint.
    pub(super) skips_log: bool,
}

/// What is needed to query the server about its log.
pub(super) struct Database<'a> {
    pub(super) config: &'a Config,
    pub(super) server: &'a Server,
    pub(super) connection: &'a mut Conn,
}

impl Database<'_> {
    async fn state_at_end(&mut self) -> Result<State> {
        let position = server::log_end(self.connection).await?;
        let start = Position {
            offset: FIRST_EVENT_OFFSET,
            ..position.clone()
        };
        Ok(State {
            server: self.server.identity.clone(),
            fingerprint: binlog_reader::first_fingerprint(
                self.config,
                self.server,
                Start::At(&start),
            )
            .await?,
            position,
            tracks_prepared: true,
            ..State::default()
        })
    }

    fn has_log_of(&self, state: &State) -> bool {
        state.server == self.server.identity && state.gtid_only_until.is_none()
    }

    /// Returns the reason, if any, why the server cannot send every change after a checkpoint.
    async fn why_not_resumable(&mut self, state: &State) -> Result<Option<String>> {
        let config = self.config;
        let server = self.server;
        let position = &state.position;
        if self.has_log_of(state) {
            let files = server::log_files(self.connection).await?;
            let holds = |end: &Position| end.file == position.file && end.offset >= position.offset;
            let is_there = files.iter().any(holds)
                && match state.fingerprint {
                    Some(fingerprint) => fingerprint.is_in(&position.file, config, server).await?,
                    None => true,
                };
            return Ok((!is_there).then(|| format!("the log at {position} was purged or reset")));
        }
        let gtids = state
            .gtids
            .as_ref()
            .filter(|gtids| server.has_gtids && !gtids.is_empty());
        let Some(gtids) = gtids else {
            return Ok(Some(format!(
                "the log at {position} is on another server, and there are no GTIDs to continue with"
            )));
        };
        let name = if server.is_mariadb {
            "gtid_current_pos"
        } else {
            "gtid_executed"
        };
        let cause = if !server::gtids(self.connection, name).await?.contains(gtids) {
            "lacks transactions that the source has read"
        } else if binlog_reader::first_fingerprint(config, server, Start::After(gtids))
            .await?
            .is_none()
        {
            "has purged the next transactions, or never logged them"
        } else {
            return Ok(None);
        };
        Ok(Some(format!(
            "the database is another server, which {cause}"
        )))
    }
}

/// The tables of which readers may have records from after the checkpoint.
fn changed_before_failover(
    after: &AfterCheckpoint,
    topics: &BTreeMap<String, String>,
) -> Vec<Invalidation> {
    let (tables, cause) = if after.is_incomplete {
        (
            topics.keys(),
            "the broker has lost records from the time of a failover",
        )
    } else {
        (
            after.positions.keys(),
            "it was changed between the last checkpoint and a failover",
        )
    };
    tables
        .map(|table| Invalidation {
            table: table.clone(),
            cause,
        })
        .collect()
}

impl<'a> Progress<'a> {
    /// Starts at the end of the log, and saves nothing.
    pub(super) async fn unsaved(mut database: Database<'_>, is_new: bool) -> Result<Self> {
        let mut progress = Self {
            state: database.state_at_end().await?,
            skips_log: true,
            ..Self::default()
        };
        progress.saved.is_new = is_new;
        Ok(progress)
    }

    /// Loads a checkpoint, or starts at the end of the log.
    pub(super) async fn load(
        mut checkpoints: Checkpoints<'a, State>,
        topics: &BTreeMap<String, String>,
        mut database: Database<'_>,
        publisher: &mut Publisher,
        status: &Status,
    ) -> Result<(Self, TableRegistry<'a>)> {
        let mut checked = checkpoints
            .newest()
            .await?
            .map(|checkpoint| checkpoint.state);
        let mut invalid = Vec::new();
        let (mut saved, skips_log) = loop {
            let obstacle = match &checked {
                Some(state) => database.why_not_resumable(state).await?,
                None => None,
            };
            let check_resume = |checkpoint: &Checkpoint<State>, _, _: &AfterCheckpoint| {
                let is_checked = checked.as_ref() == Some(&checkpoint.state);
                obstacle
                    .clone()
                    .filter(|_| is_checked)
                    .map(CannotResume::Loss)
            };
            let start =
                checkpoints.start(topics.clone(), EarlierRuns::None, publisher, check_resume);
            let checkpoint = match start.await? {
                checkpoint::Start::Fresh(checkpoint) => break (checkpoint, true),
                checkpoint::Start::Resume(checkpoint) => checkpoint,
            };
            if checked.as_ref() == Some(&checkpoint.state) {
                break (checkpoint, false);
            }
            // The broker has lost records, so the server must have the log after this older one.
            publisher.last_records = Some(LastRecords::default());
            checked = Some(checkpoint.state);
        };
        if skips_log {
            if checked.is_some() && database.config.snapshot.mode == SnapshotMode::Never {
                let cause = "the source may have skipped changes, and made no copy";
                invalid.extend(topics.keys().map(|it| Invalidation {
                    table: it.clone(),
                    cause,
                }));
            }
            saved.state = database.state_at_end().await?;
            saved.state.hidden = checked.map(|state| state.hidden).unwrap_or_default();
        }
        let mut registry = checkpoints.registry(&saved).await?;
        let Database {
            server, connection, ..
        } = database;
        let state = &mut saved.state;
        if state.server != server.identity {
            tracing::warn!("the database is another server; the source continues there by GTIDs");
            // The new log has other positions, which must sort after all that were published.
            saved.generation = saved.generation.next();
            state.server.clone_from(&server.identity);
            // These records have no GTIDs: the new server may lack their changes, or send them again.
            invalid.extend(changed_before_failover(
                checkpoints.after_checkpoint(),
                topics,
            ));
            state.position = Position::default();
            state.fingerprint = None;
            state.gtid_only_until = Some(server::log_end(connection).await?);
            for transaction in state.prepared.values_mut() {
                transaction.binlog_range = None;
            }
        }
        let mut early = None;
        if server.has_gtids && state.gtids.is_none() {
            // Otherwise the set would lack a transaction before the start that is still committing.
            visibility::wait(connection, server, status).await?;
            let name = if server.is_mariadb {
                "gtid_binlog_pos"
            } else {
                "gtid_executed"
            };
            early = Some(EarlyGtids {
                gtids: server::gtids(connection, name).await?,
                exact_from: server::log_end(connection).await?,
            });
        }
        let mut progress = Self {
            checkpoints: Some(checkpoints),
            state: state.clone(),
            saved,
            early,
            invalid,
            skips_log,
        };
        progress.adopt_gtids();
        progress.load_tables(&mut registry);
        Ok((progress, registry))
    }

    /// Records a transaction whose changes have been pushed to the publisher.
    pub(super) fn add(&mut self, gtid: Option<Gtid>) {
        let early = self.early.as_mut().map(|it| &mut it.gtids);
        match (gtid, self.state.gtids.as_mut().or(early)) {
            (Some(gtid), Some(gtids)) => gtids.add(gtid),
            (Some(_), None) => {}
            (None, _) => (self.state.gtids, self.early) = (None, None),
        }
    }

    /// Advances to the reader's position. Call it between transactions, after pushing all changes.
    pub(super) fn follow(&mut self, log: &BinlogReader) {
        let state = &mut self.state;
        // A reader that starts by GTIDs first gets the beginning of a file.
        if !state.position.is_before(&log.position) {
            return;
        }
        if log.fingerprint.is_some() || state.position.file != log.position.file {
            state.fingerprint = log.fingerprint;
        }
        state.position.clone_from(&log.position);
        state
            .gtid_only_until
            .take_if(|end| !log.position.is_before(end));
        self.adopt_gtids();
    }

    /// Handles the switch to the next binlog file. If its name sorts before the last one, positions need a
    /// new generation. Returns true then, and the caller must save a checkpoint at once.
    pub(super) fn rotate(&mut self, next: &Position) -> Result<bool> {
        let state = &mut self.state;
        let is_in_order = next.file >= state.position.file && !next.is_before(&state.position);
        if is_in_order || state.gtid_only_until.is_some() {
            return Ok(false);
        }
        // Unless the log was reset, `log_bin` was renamed or the file number gained a digit.
        let stem = |file: &str| {
            file.rsplit_once('.')
                .map(|(stem, number)| (stem.to_owned(), number.len()))
        };
        ensure!(
            stem(&next.file) != stem(&state.position.file),
            "the binary log was reset; the source checks whether changes are missing"
        );
        self.saved.generation = self.saved.generation.next();
        state.position = next.clone();
        state.fingerprint = None;
        Ok(true)
    }

    fn adopt_gtids(&mut self) {
        let position = &self.state.position;
        if let Some(EarlyGtids { gtids, .. }) =
            self.early.take_if(|it| !position.is_before(&it.exact_from))
        {
            self.state.gtids = Some(gtids);
        }
    }

    /// Whether it is time for [`Self::save`].
    pub(super) fn take_due(&mut self) -> bool {
        self.checkpoints.as_mut().is_some_and(Checkpoints::take_due)
    }

    /// Reads the states of the tables from a checkpoint in any stored form.
    fn load_tables(&mut self, registry: &mut TableRegistry<'_>) {
        let state = &mut self.state;
        let mut stored = state.copies.clone();
        // A checkpoint without capture settings does not mark requests, so its copies run in any snapshot mode.
        for copy in stored.pending.values_mut() {
            copy.is_requested |= registry.has_legacy_checkpoint;
        }
        for (table, due) in std::mem::take(&mut state.repairs) {
            stored.repairs.insert(table, Repair::At(due));
        }
        if registry.has_legacy_checkpoint {
            for table in stored.stale.keys() {
                stored
                    .repairs
                    .entry(table.clone())
                    .or_insert(Repair::OnRequest);
            }
        }
        for table in std::mem::take(&mut state.unlogged) {
            stored.block(&table, UNLOGGED);
        }
        registry.load(stored, state.copied.clone());
        for table in &state.hidden {
            registry.apply(table, Event::RenamedFromExcluded);
        }
    }

    /// Saves the position and the states of the tables. It also
    /// notices if the broker has lost records, so an idle source calls it too.
    pub(super) async fn save(
        &mut self,
        registry: &TableRegistry<'_>,
        publisher: &mut Publisher,
        when: Save,
    ) -> Result<()> {
        publisher.flush().await?;
        let Some(checkpoints) = &mut self.checkpoints else {
            return Ok(());
        };
        self.state.copies = registry.stored();
        self.state.copied = registry.names(TableState::is_copied);
        self.state.hidden = registry.names(|state| *state == TableState::Hidden);
        checkpoints.attach_registry(registry)?;
        let is_behind =
            checkpoints.is_behind(publisher) || self.state.is_worth_saving(&self.saved.state);
        if when == Save::Always || is_behind {
            self.saved.state.clone_from(&self.state);
        }
        checkpoints.save(&mut self.saved, publisher).await.map(drop)
    }
}
