//! Copies tables in chunks between the transactions of the stream, like Debezium's incremental snapshot.
//!
//! A chunk is published at a position of the stream, and one rule makes that right: **its snapshot
//! sees every transaction before that position.** It may also have seen later ones. Their changes
//! follow it, so each row ends at its last change. No row is dropped from a chunk or merged with a
//! change, and therefore these cases need no code:
//!
//! - An update leaves a large value out while its row is not copied yet, or is in the chunk. The
//!   chunk has the value.
//! - A key moves into the copied range. That is an `insert` of the whole row.
//! - `TRUNCATE` runs during the copy. It either is before a chunk, which has seen it, or follows it.
//! - The worker is killed between a chunk and its checkpoint, or the broker is restored. The stream
//!   and the cursor go back together, and the chunks of the earlier run still obey the rule.
//!
//! Records without a key cannot be applied twice. So a table whose key is missing, masked or excluded
//! is one chunk, and the stream leaves out the changes that the chunk has seen.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::time::Duration;

use anyhow::anyhow;
use anyhow::{Context as _, Result};
use tokio::time::Instant;

use super::chunk::{self, Chunk, Read, Request};
use super::connection::sqlstate;
use super::copy_steps::{CopyFailure, INTERRUPTED};
use super::login::LazyConnection;
use super::pgoutput::Lsn;
use super::snapshot::{self, Snapshot};
use super::tables::DepartedTable;
use super::tables::Tables;
use crate::error::Failure;
use crate::source::event::CopyKind;
use crate::source::event::CopyPass;
use crate::source::pacing::{ChunkLimit, pause_before_repeat};
use crate::source::publisher::Publisher;
use crate::source::table::Table;
use crate::source::table_state::Event;

const PAUSE: Duration = Duration::from_millis(300);

/// The retries of a table whose copy has failed.
struct Retry {
    failures: u32,
    due: Instant,
}

/// What a copy was doing when it failed.
#[derive(Clone, Copy)]
enum Stage {
    Reading,
    /// A retry publishes rows again, so it waits much longer.
    Publishing,
}

/// The copy of one table. Only one runs at a time.
struct Job {
    name: String,
    /// The end of the WAL when the job began. No chunk comes before it, because the `truncate` of a
    /// killed run would then sort after the chunk and remove its rows.
    start: Lsn,
    /// Transactions that the next chunk must see: those that were streamed, and those that were
    /// open at the start. The latter may have written before the table was published.
    required: Vec<u32>,
    /// A transaction in `required` that was still not visible after a pause.
    blocker: Option<u32>,
    limit: ChunkLimit,
    /// A chunk that was read and waits for the stream to reach its position.
    chunk: Option<Box<Chunk>>,
    waiting_for: Option<String>,
    next_try: Instant,
}

pub(crate) struct Copier {
    session: LazyConnection,
    pass: CopyPass,
    job: Option<Job>,
    /// How often the copy of a table has failed, and when it is tried again.
    failures: BTreeMap<String, Retry>,
}

impl Copier {
    pub(crate) fn new(kind: CopyKind) -> Self {
        Self {
            session: LazyConnection::default(),
            pass: CopyPass::new(String::new(), kind),
            job: None,
            failures: BTreeMap::new(),
        }
    }

    pub(crate) fn is_failing(&self) -> bool {
        !self.failures.is_empty()
    }

    /// Whether a copy is running, so that [`Self::step`] should be called often.
    pub(crate) fn is_busy(&self) -> bool {
        self.job.is_some()
    }

    /// Records that the stream had a change of this table, which the next chunk must see.
    pub(crate) fn note_change(&mut self, table: &str, xid: u32, commit: Lsn) {
        if let Some(job) = &mut self.job
            && job.name == table
            && job.required.last() != Some(&xid)
            // Transactions that committed before `start` were visible by then, or are already listed.
            && commit >= job.start
        {
            job.required.push(xid);
        }
    }

    /// Publishes the waiting chunk if its snapshot does not see the next transaction. Waiting until then
    /// keeps consumers from seeing a row revert to an older value.
    pub(crate) async fn before_transaction(
        &mut self,
        xid: u32,
        tables: &mut Tables<'_>,
        publisher: &mut Publisher,
    ) -> Result<(), Failure> {
        let chunk = self.job.as_ref().and_then(|job| job.chunk.as_ref());
        if chunk.is_some_and(|chunk| !chunk.snapshot.sees(xid)) {
            self.publish(tables, publisher).await?;
        }
        Ok(())
    }

    /// Does the next piece of work, between two transactions. Returns whether more is ready.
    pub(crate) async fn step(
        &mut self,
        tables: &mut Tables<'_>,
        publisher: &mut Publisher,
    ) -> Result<bool, Failure> {
        self.drop_obsolete_work(tables);
        if self.job.is_none() {
            self.begin(tables).await?;
        }
        let processed_lsn = tables.progress.processed_lsn;
        let Some(job) = &mut self.job else {
            return Ok(false);
        };
        if job.chunk.is_none() && processed_lsn >= job.start && Instant::now() >= job.next_try {
            if let Err(error) = job.read(&mut self.session, tables).await {
                self.fail(error, tables, Stage::Reading)?;
                return Ok(true);
            }
            self.report(tables);
        }
        let chunk = self.job.as_ref().and_then(|job| job.chunk.as_ref());
        let is_due = chunk.is_some_and(|chunk| processed_lsn >= chunk.snapshot.flushed);
        if is_due {
            self.publish(tables, publisher).await?;
        }
        Ok(is_due)
    }

    /// Removes the rows of the tables that readers must no longer have.
    pub(crate) async fn truncate_departed(
        &mut self,
        tables: &mut Tables<'_>,
        publisher: &mut Publisher,
    ) -> Result<(), Failure> {
        for DepartedTable { name, topic } in std::mem::take(&mut tables.departed) {
            let progress = &mut tables.progress;
            let position = progress.processed_lsn.previous();
            self.pass = CopyPass::new(
                progress.current.generation.position(&position),
                CopyKind::Repeated,
            );
            Table::without_columns(name, topic)
                .begin_copy(&mut self.pass, publisher)
                .await?;
            progress.current.state.position = Some(progress.processed_lsn);
        }
        Ok(())
    }

    /// Forgets the job and the retries of tables that were dropped, or whose copy must begin again.
    fn drop_obsolete_work(&mut self, tables: &mut Tables<'_>) {
        let restarted = std::mem::take(&mut tables.registry.restarted);
        let is_valid =
            |name: &String| !restarted.contains(name) && tables.captured.contains_key(name);
        self.job.take_if(|job| !is_valid(&job.name));
        self.failures.retain(|name, _| is_valid(name));
    }

    /// Starts the job for the next table that needs a copy.
    async fn begin(&mut self, tables: &Tables<'_>) -> Result<()> {
        let now = Instant::now();
        let is_due = |name: &&String| {
            self.failures
                .get(*name)
                .is_none_or(|retry| now >= retry.due)
        };
        let Some(name) = tables.pending().find(is_due) else {
            self.session.close().await;
            return Ok(());
        };
        tracing::info!("copying the rows of {name}");
        let connection = self.session.get(tables.config).await?;
        // In this order, so that a transaction which commits before `start` is visible or required.
        let start = Snapshot::take(connection).await?.flushed;
        let required = snapshot::writers(connection, &tables.captured[name].description).await?;
        self.job = Some(Job {
            name: name.clone(),
            start,
            required,
            blocker: None,
            limit: ChunkLimit::default(),
            chunk: None,
            waiting_for: Some("the stream to catch up".to_owned()),
            next_try: now,
        });
        self.report(tables);
        Ok(())
    }

    /// Publishes the waiting chunk at the stream's position, and advances or ends its copy.
    async fn publish(
        &mut self,
        tables: &mut Tables<'_>,
        publisher: &mut Publisher,
    ) -> Result<(), Failure> {
        self.drop_obsolete_work(tables);
        let Some(job) = &mut self.job else {
            return Ok(());
        };
        let (Some(mut chunk), name) = (job.chunk.take(), job.name.clone()) else {
            return Ok(());
        };
        let context = tables.context;
        let processed_lsn = tables.progress.processed_lsn;
        // The next transaction can commit exactly at `processed_lsn`, and must sort after the chunk.
        let position = processed_lsn.previous();
        tables
            .progress
            .require_wal(chunk.snapshot.flushed.max(processed_lsn));
        let generation = tables.progress.current.generation;
        self.pass.move_to(generation.position(&position));
        let old = tables.registry.state(&name).copy();
        let begins = old.is_none_or(|it| it.cursor.is_none()) || !chunk.table.has_visible_key();
        let mut id = old.and_then(|it| it.id.clone());
        if begins {
            self.pass.replaces = !old.is_some_and(|it| it.skips_truncate);
            tables.registry.set_skips_truncate(&name, false);
            tables.registry.apply(&name, Event::CopyBegan);
            // After a kill, the next run must know that consumers have an empty table.
            let saved = tables.progress.checkpoints.saved();
            let saved = saved.and_then(|state| state.copies.pending.get(&name));
            if self.pass.replaces && saved.is_none_or(|saved| saved.cursor.is_some()) {
                tables.save(publisher).await?;
            }
            if self.pass.replaces {
                tables.registry.note_copy(&name);
            }
            id = chunk.table.begin_copy(&mut self.pass, publisher).await?;
        }
        self.pass.mark(id.clone());
        let mut rows = tables.registry.state(&name).copy().map_or(0, |it| it.rows);
        let count = || {
            rows += 1;
            if let Some(copy) = &mut context.status.lock().health.copy {
                copy.rows = rows;
            }
        };
        let result = chunk
            .publish(context, tables.config, &mut self.pass, publisher, count)
            .await;
        match result {
            Ok(ControlFlow::Continue(())) => {}
            Ok(ControlFlow::Break(())) => return Ok(()),
            Err(error) => {
                tables.progress.current.state.position = Some(processed_lsn);
                let failure = error.explain_retry(format!("cannot copy {name}"));
                return Ok(self.fail(failure, tables, Stage::Publishing)?);
            }
        }
        self.failures.remove(&name);
        tables.progress.current.state.position = Some(processed_lsn);
        if chunk.cursor.is_some() {
            if let Some(copy) = tables.registry.copy_mut(&name) {
                copy.id = id;
                copy.rows = rows;
                copy.cursor = chunk.cursor;
            }
        } else {
            tracing::info!("copied {rows} rows of {name}");
            if !chunk.table.has_visible_key()
                && let Some(baseline) = tables.baselines.get_mut(&name)
            {
                baseline.copy = Some(chunk.snapshot);
            }
            tables.registry.apply(&name, Event::CopyEnded(None));
            self.job = None;
            // The status may report all copies as finished only when the broker has their records.
            if tables.pending().next().is_none() {
                tables.save(publisher).await?;
            }
        }
        self.report(tables);
        Ok(())
    }

    /// Schedules a retry, so that an unreadable table blocks neither the stream nor the other copies.
    fn fail(&mut self, failure: CopyFailure, tables: &mut Tables<'_>, stage: Stage) -> Result<()> {
        let Job { name, .. } = self.job.take().context("no copy runs: report this bug")?;
        let count = self.failures.get(&name).map_or(0, |retry| retry.failures);
        let (error, delay) = match failure {
            CopyFailure::Permanent(cause) => {
                // The query may not have ended.
                self.session = LazyConnection::default();
                self.failures.remove(&name);
                tables.registry.apply(&name, Event::CopyFailed(cause));
                self.report(tables);
                return Ok(());
            }
            CopyFailure::Interrupted => (
                anyhow!("cannot copy {name}: {INTERRUPTED}"),
                pause_before_repeat(count),
            ),
            // Without a SQLSTATE, a connection has failed and not the table, so the source restarts.
            CopyFailure::Retriable(error) if sqlstate(&error).is_empty() => return Err(error),
            CopyFailure::Retriable(error) => match stage {
                Stage::Reading => (error, tables.context.config.settings.retry.backoff(count)),
                Stage::Publishing => (error, Duration::from_mins(1 << count.min(10))),
            },
        };
        let retry = Retry {
            failures: count + 1,
            due: Instant::now() + delay,
        };
        self.failures.insert(name, retry);
        tables.context.status.error(&error);
        self.report(tables);
        Ok(())
    }

    /// Brings the status up to date.
    pub(crate) fn report(&self, tables: &Tables<'_>) {
        let name = self.job.as_ref().map(|job| &job.name);
        let name = name.or_else(|| tables.pending().next());
        let name = name.filter(|it| tables.captured.contains_key(*it));
        let rows = name.and_then(|it| tables.captured[it].description.estimated_rows);
        let has_failed = name.is_some_and(|it| self.failures.contains_key(it));
        let waiting_for = match &self.job {
            Some(job) => job.waiting_for.clone(),
            None => has_failed.then(|| "a retry after last_error".into()),
        };
        tables.registry.report(name, rows, waiting_for);
    }
}

impl Job {
    /// Reads the next chunk, or notes what the copy waits for.
    async fn read(
        &mut self,
        session: &mut LazyConnection,
        tables: &Tables<'_>,
    ) -> Result<(), CopyFailure> {
        let pending = tables.registry.state(&self.name).copy();
        // A streamed transaction is visible within a round trip to the standby. The stream pauses
        // for that long, or on a busy table there would always be another one to wait for.
        let mut pauses = [1, 4, 15, 80].into_iter().map(Duration::from_millis);
        let read = loop {
            let request = Request {
                table: &tables.captured[&self.name],
                cursor: pending.and_then(|pending| pending.cursor.as_ref()),
                limit: &mut self.limit,
                has_types: tables.registry.has_types,
                is_marked: pending.is_some_and(|pending| pending.id.is_some()),
                after: &self.required,
                shared_snapshot: None,
            };
            match (
                chunk::read(session, tables.config, request).await?,
                pauses.next(),
            ) {
                (Read::Unseen(xid), Some(pause)) if Some(xid) != self.blocker => {
                    tokio::time::sleep(pause).await;
                }
                (read, _) => break read,
            }
        };
        let waiting_for = match read {
            Read::Chunk(chunk) => {
                self.required.clear();
                self.chunk = Some(chunk);
                self.waiting_for = None;
                return Ok(());
            }
            Read::Unseen(xid) => {
                self.blocker = Some(xid);
                let connection = session.get(tables.config).await?;
                snapshot::name_transaction(connection, Some(xid)).await?
            }
            Read::Locked => Some(chunk::UNLOCK.to_owned()),
            Read::Altered => Some("the new definition of the table".to_owned()),
        };
        // Otherwise the list would grow for as long as the copy waits.
        let now = Snapshot::take(session.get(tables.config).await?).await?;
        self.required.retain(|xid| !now.sees(*xid));
        self.waiting_for = waiting_for;
        self.next_try = Instant::now() + PAUSE;
        Ok(())
    }
}
