//! Publishes the changes in the slot, and runs the copies between its transactions.
//!
//! The WAL has no DDL, so a poller sends snapshots of the catalog. A snapshot is applied only when the stream
//! has passed it, because the changes before it belong to the older definitions.

use std::pin::pin;
use std::time::Duration;

use anyhow::{Context as _, Result};
use postgres_protocol::escape::escape_identifier;
use tokio::sync::mpsc::{self, Receiver};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use super::catalog::{CatalogSnapshot, Known};
use super::catalog_poller::CatalogPoller;
use super::changes::Scope;
use super::changes::{Changes, OUT_OF_ORDER, Transaction};
use super::connection::{Connection, CopyData, Purpose, sqlstate};
use super::copier::Copier;
use super::exclusions::Exclusions;
use super::feedback::{Feedback, HEARTBEAT};
use super::pgoutput::TableChange;
use super::pgoutput::{self, Message};
use super::server;
use super::tables::{self, Tables};
use super::types::KnownTypes;
use crate::backlog::LogOffset;
use crate::error::Failure;
use crate::source::event::CopyKind;
use crate::source::event::Origin;
use crate::source::publisher::Publisher;
use crate::source::table::Change;
use crate::status::State;

/// How long a change waits so that it can be published together with later ones.
const LINGER: Duration = Duration::from_millis(20);
/// Before PostgreSQL 18, the error at a change that was logged while there was no publication.
const NO_PUBLICATION: &str = "42704";

struct Stream<'a> {
    connection: Connection,
    publisher: &'a mut Publisher,
    tables: Tables<'a>,
    copier: Copier,
    changes: Changes,
    transaction: Option<Transaction>,
    /// A snapshot of the catalog, which is applied once the stream has passed its position.
    catalog: Option<CatalogSnapshot>,
    /// Until the first catalog snapshot is applied, it is unknown which tables need a copy.
    has_applied_catalog: bool,
    /// Tells the poller which tables it must not add to the publication.
    exclusions: watch::Sender<Exclusions>,
    feedback: &'a Feedback,
}

/// Starts where the checkpoint is, which can be far ahead of the slot, and runs until the worker stops.
pub(crate) async fn run(tables: Tables<'_>, publisher: &mut Publisher) -> Result<(), Failure> {
    let context = tables.context;
    let config = tables.config;
    let first_copies = tables
        .registry
        .names(|state| state.copy().is_some_and(|copy| copy.skips_truncate));
    let kind = if first_copies.is_empty() {
        CopyKind::Repeated
    } else {
        CopyKind::First
    };
    let copier = Copier::new(kind);
    copier.report(&tables);
    let mut connection = Connection::open(config, Purpose::Replication).await?;
    tables.progress.check_server(&mut connection).await?;
    let captured = tables.captured.values();
    let type_ids = captured.flat_map(|it| it.description.type_ids()).collect();
    let types = KnownTypes::read(&mut connection, type_ids).await?;
    start_replication(&mut connection, &tables).await?;
    let feedback = Feedback::new(connection.writer.clone());
    let known = Known {
        oids: tables::known(&tables.baselines),
        removed: tables.progress.current.state.removed.clone(),
        ..Known::default()
    };
    let exclusions = watch::Sender::new(tables.progress.current.state.exclusions.clone());
    let poller = CatalogPoller::new(config, known, exclusions.subscribe());
    let (sender, catalogs) = mpsc::channel(1);
    let mut stream = Stream {
        connection,
        publisher,
        tables,
        copier,
        changes: Changes::new(types),
        transaction: None,
        catalog: None,
        has_applied_catalog: false,
        exclusions,
        feedback: &feedback,
    };
    let result = tokio::select! {
        result = stream.follow(catalogs) => result,
        error = poller.run(context, sender) => Err(Failure::Retriable(error)),
        never = feedback.send_heartbeats() => match never {},
    };
    match &result {
        Err(Failure::Retriable(error)) if sqlstate(error) == NO_PUBLICATION => {
            stream.skip_unreadable().await?;
        }
        Err(Failure::Retriable(_)) => {}
        // After a permanent error, the source must resume at the failed transaction, because the
        // corrected settings may not fit earlier transactions.
        Ok(()) | Err(Failure::Permanent(_) | Failure::Shutdown) => {
            stream.save().await?;
            stream.connection.close().await?;
        }
    }
    result
}

async fn start_replication(connection: &mut Connection, tables: &Tables<'_>) -> Result<()> {
    let config = tables.config;
    let progress = &tables.progress;
    let slot = escape_identifier(&config.slot_name);
    // Replication commands do not know the E'' strings of `escape_literal`.
    let publication = escape_identifier(&config.publication_name).replace('\'', "''");
    let options = format!("proto_version '1', publication_names '{publication}'");
    let start = progress.processed_lsn;
    connection.execute("SET lock_timeout = 0").await?;
    connection
        .start_replication(&format!(
            "START_REPLICATION SLOT {slot} LOGICAL {start} ({options})"
        ))
        .await?;
    // Check after the stream has locked the slot, because an advanced slot silently skips changes.
    progress.check_slot(config).await
}

impl Stream<'_> {
    /// Handles messages, catalog snapshots and the flush timer, until the worker stops.
    async fn follow(&mut self, mut catalogs: Receiver<CatalogSnapshot>) -> Result<(), Failure> {
        let context = self.tables.context;
        let mut due = Instant::now() + LINGER;
        // These futures are reused, because a new timer for each row would wake the runtime's other thread.
        let mut timer = pin!(sleep_until(due));
        let mut stopped = pin!(context.stop.cancelled());
        loop {
            let is_ready = self.transaction.is_none() && self.between_transactions().await?;
            // Each report also requests the server's position, for which catalog snapshots and chunks wait.
            let needs_position = self.catalog.is_some() || self.copier.is_busy();
            if self.transaction.is_some() || needs_position {
                due = due.min(Instant::now() + LINGER);
            }
            if timer.deadline() != due {
                timer.as_mut().reset(due);
            }
            tokio::select! {
                biased;
                // Stopping inside a transaction would repeat its first changes.
                () = &mut stopped, if self.transaction.is_none() => return Ok(()),
                () = &mut timer => {
                    if self.publisher.is_busy() {
                        due = Instant::now() + LINGER;
                        if needs_position {
                            self.feedback.send(None).await?;
                        }
                        continue;
                    }
                    self.flush().await?;
                    due = Instant::now() + HEARTBEAT;
                }
                Some(catalog) = catalogs.recv(), if self.catalog.is_none() => self.catalog = Some(catalog),
                data = self.connection.next_copy_data() => {
                    let data = data?;
                    let is_failing = self.copier.is_failing();
                    context.status.set(if is_failing { State::Unhealthy } else { State::Running });
                    self.handle(&data).await?;
                }
                () = std::future::ready(()), if is_ready => {}
            }
        }
    }

    /// Applies a catalog snapshot that the stream has passed, and advances the copy. Returns whether the copy
    /// can continue at once.
    async fn between_transactions(&mut self) -> Result<bool, Failure> {
        let processed_lsn = self.tables.progress.processed_lsn;
        if let Some(catalog) = self
            .catalog
            .take_if(|catalog| processed_lsn >= catalog.lsn_after)
        {
            let rules = self.tables.inherited_rules();
            let catalog_lsn = catalog.lsn_before;
            self.tables.apply(catalog);
            self.changes.update_names(catalog_lsn, &mut self.tables);
            if self.tables.retire_old_rules(catalog_lsn) || rules != self.tables.inherited_rules() {
                self.changes.forget_rules();
            }
            self.share_exclusions();
            self.has_applied_catalog = true;
            self.tables.repeated.clear();
            self.copier.report(&self.tables);
        }
        self.tables.end_attached();
        self.copier
            .truncate_departed(&mut self.tables, self.publisher)
            .await?;
        Ok(self.has_applied_catalog && self.copier.step(&mut self.tables, self.publisher).await?)
    }

    fn share_exclusions(&self) {
        let exclusions = &self.tables.progress.current.state.exclusions;
        self.exclusions.send_replace(exclusions.clone());
    }

    /// Waits until the broker has all records, reports the position, and saves a checkpoint if one is due.
    async fn flush(&mut self) -> Result<()> {
        self.publisher.flush().await?;
        if self.tables.progress.checkpoints.take_due() {
            self.tables.take_requests(self.publisher).await?;
            self.share_exclusions();
            self.save().await?;
        } else {
            self.advance();
            self.feedback.send(None).await?;
        }
        self.copier.report(&self.tables);
        let position = self.tables.progress.processed_lsn;
        let mut report = self.tables.context.status.lock();
        report.health.log_position = self.has_applied_catalog.then(|| position.to_string());
        report.log_offset = Some(LogOffset::new("", position.0));
        Ok(())
    }

    /// Writes a checkpoint, and confirms to the slot what has left the replay window.
    async fn save(&mut self) -> Result<()> {
        self.tables.save(self.publisher).await?;
        self.advance();
        if let Some(position) = self.tables.progress.confirm() {
            self.feedback.send(Some(position)).await?;
        }
        // A server that shuts down waits for the last confirmed position to reach the end of the WAL, unless
        // the last update confirms nothing. So such an update always follows.
        self.feedback.send(None).await
    }

    /// Sets the position that heartbeats report. Call it only right after a flush.
    fn advance(&self) {
        let is_copied = self.has_applied_catalog && self.tables.pending().next().is_none();
        self.feedback
            .advance(self.tables.progress.processed_lsn, is_copied);
    }

    /// Makes the next start begin after a change that the slot can never decode.
    async fn skip_unreadable(&mut self) -> Result<()> {
        let tables = &mut self.tables;
        let mut connection = Connection::open(tables.config, Purpose::Replication).await?;
        tables.progress.check_server(&mut connection).await?;
        let (_, end) = server::identify(&mut connection).await?;
        connection.close().await?;
        for name in tables::known(&tables.baselines).keys() {
            tables
                .registry
                .invalidate(name, "the publication was dropped");
        }
        tables.progress.processed_lsn = end;
        tables.progress.current.state.position = Some(end);
        self.copier.report(tables);
        tables.save(self.publisher).await
    }

    async fn handle(&mut self, data: &CopyData) -> Result<(), Failure> {
        let message = match data {
            CopyData::Whole(data) => pgoutput::decode(data),
            CopyData::Head(head) => pgoutput::decode_head(head),
        };
        let message = message.map_err(|error| {
            Failure::Permanent(format!("cannot decode a change ({error}): report this bug"))
        })?;
        let tables = &mut self.tables;
        match message {
            // The position advances without a change too, or the slot would hold back the WAL of other tables
            // while the captured ones are idle.
            Message::Keepalive { sent } if self.transaction.is_none() => {
                tables.progress.processed_lsn = tables.progress.processed_lsn.max(sent);
            }
            Message::Keepalive { .. } | Message::Irrelevant => {}
            Message::Begin { commit, time, xid } => {
                self.copier
                    .before_transaction(xid, tables, self.publisher)
                    .await?;
                let position = tables.progress.current.generation.position(&commit);
                let origin = Origin {
                    transaction_id: Some(xid.to_string()),
                    ..Origin::log(position, time)
                };
                self.transaction = Some(Transaction {
                    origin,
                    xid,
                    commit,
                });
            }
            Message::Commit { end } => {
                tables.progress.processed_lsn = end;
                tables.progress.current.unfinished.clear();
                if self
                    .transaction
                    .take()
                    .is_some_and(|it| it.origin.sequence > 0)
                {
                    tables.progress.current.state.position = Some(end);
                }
            }
            Message::Relation(relation) => self.changes.on_relation(relation, tables),
            Message::TooLarge { oid } => {
                let transaction = self.transaction.as_ref().context(OUT_OF_ORDER)?;
                self.changes
                    .prepare(oid, Scope::Row, transaction.commit, tables)
                    .await?;
                self.changes.skip_large(oid, tables)?;
            }
            Message::Changes(changes) => {
                let transaction = self.transaction.as_mut().context(OUT_OF_ORDER)?;
                let xid = transaction.xid;
                let commit = transaction.commit;
                for TableChange { oid, change } in changes {
                    let scope = match change {
                        Change::Truncate => Scope::Table,
                        _ => Scope::Row,
                    };
                    if let Some(name) = self.changes.prepare(oid, scope, commit, tables).await? {
                        self.copier.note_change(name, xid, commit);
                        self.changes
                            .publish(oid, change, transaction, tables, self.publisher)
                            .await?;
                    }
                }
            }
        }
        Ok(())
    }
}
