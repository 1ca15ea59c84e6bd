//! Publishes the changes in the slot, and runs the copies between its transactions.

use std::pin::pin;
use std::time::Duration;

use anyhow::{Context as _, Result};
use postgres_protocol::escape::escape_identifier;
use tokio::sync::mpsc::{self, Receiver};
use tokio::time::{Instant, sleep_until};

use super::catalog::Survey;
use super::changes::Scope;
use super::changes::{Changes, OUT_OF_ORDER, Transaction};
use super::connection::{Connection, CopyData, Purpose, code};
use super::copier::Copier;
use super::feedback::{Feedback, HEARTBEAT};
use super::pgoutput::{self, Message};
use super::server;
use super::tables::{self, Tables};
use super::watch::Watcher;
use crate::error::Failure;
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
    /// A survey of the catalog, which is applied once the stream has passed its position.
    survey: Option<Survey>,
    /// Until the first survey is applied, it is unknown which tables need a copy.
    is_surveyed: bool,
    feedback: &'a Feedback,
}

/// Starts where the checkpoint is, which can be far ahead of the slot, and runs until the worker stops.
pub(crate) async fn run(tables: Tables<'_>, publisher: &mut Publisher) -> Result<(), Failure> {
    let (context, config) = (tables.context, tables.config);
    let clean = tables
        .roster
        .names(|state| state.copy().is_some_and(|copy| copy.is_clean));
    let copier = Copier::new(!clean.is_empty());
    copier.report(&tables);
    let connection = open(&tables).await?;
    let feedback = Feedback::new(connection.writer.clone());
    let watcher = Watcher::new(config, tables::known(&tables.baselines));
    let (sender, surveys) = mpsc::channel(1);
    let mut stream = Stream {
        connection,
        publisher,
        tables,
        copier,
        changes: Changes::default(),
        transaction: None,
        survey: None,
        is_surveyed: false,
        feedback: &feedback,
    };
    let result = tokio::select! {
        result = stream.follow(surveys) => result,
        error = watcher.run(context, sender) => Err(Failure::Retriable(error)),
        never = feedback.beat() => match never {},
    };
    match &result {
        Err(Failure::Retriable(error)) if code(error) == NO_PUBLICATION => {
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

async fn open(tables: &Tables<'_>) -> Result<Connection> {
    let (config, progress) = (tables.config, &tables.progress);
    let mut connection = Connection::open(config, Purpose::Replication).await?;
    progress.check_server(&mut connection).await?;
    let slot = escape_identifier(&config.slot_name);
    // Replication commands do not know the E'' strings of `escape_literal`.
    let publication = escape_identifier(&config.publication_name).replace('\'', "''");
    let options = format!("proto_version '1', publication_names '{publication}'");
    let start = progress.pushed;
    connection.execute("SET lock_timeout = 0").await?;
    connection
        .start_replication(&format!(
            "START_REPLICATION SLOT {slot} LOGICAL {start} ({options})"
        ))
        .await?;
    // Check after the stream has locked the slot, because an advanced slot silently skips changes.
    progress.check_slot(config).await?;
    Ok(connection)
}

impl Stream<'_> {
    async fn follow(&mut self, mut surveys: Receiver<Survey>) -> Result<(), Failure> {
        let context = self.tables.context;
        let mut due = Instant::now() + LINGER;
        // They outlive the loop's turns, because a new timer for each row would wake the other thread.
        let (mut timer, mut stopped) = (pin!(sleep_until(due)), pin!(context.stop.cancelled()));
        loop {
            let is_ready = self.transaction.is_none() && self.between_transactions().await?;
            // Each report also requests the server's position, for which surveys and chunks wait.
            let needs_position = self.survey.is_some() || self.copier.is_busy();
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
                Some(survey) = surveys.recv(), if self.survey.is_none() => self.survey = Some(survey),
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

    /// Returns whether more work is ready.
    async fn between_transactions(&mut self) -> Result<bool, Failure> {
        let pushed = self.tables.progress.pushed;
        if let Some(survey) = self.survey.take_if(|survey| pushed >= survey.lsn_after) {
            let (rules, surveyed) = (self.tables.inherited_rules(), survey.lsn_before);
            self.tables.apply(survey);
            self.changes.update_names(surveyed, &mut self.tables);
            if self.tables.settle(surveyed) || rules != self.tables.inherited_rules() {
                self.changes.forget_rules();
            }
            self.copier
                .clear_former_heirs(&mut self.tables, self.publisher)
                .await?;
            self.is_surveyed = true;
            self.tables.repeated.clear();
            self.copier.report(&self.tables);
        }
        Ok(self.is_surveyed && self.copier.step(&mut self.tables, self.publisher).await?)
    }

    async fn flush(&mut self) -> Result<()> {
        self.publisher.flush().await?;
        if self.tables.progress.store.take_due() {
            self.tables.take_requests(self.publisher).await?;
            self.save().await?;
        } else {
            self.advance();
            self.feedback.send(None).await?;
        }
        self.copier.report(&self.tables);
        let position = self.tables.progress.pushed.to_string();
        self.tables.context.status.lock().log_position = self.is_surveyed.then_some(position);
        Ok(())
    }

    async fn save(&mut self) -> Result<()> {
        self.tables.save(self.publisher).await?;
        self.advance();
        if let Some(position) = self.tables.progress.confirm() {
            self.feedback.send(Some(position)).await?;
        }
        // Also right after a confirmation, which a shutdown would otherwise wait for.
        self.feedback.send(None).await
    }

    /// Valid only right after a flush.
    fn advance(&self) {
        let is_copied = self.is_surveyed && self.tables.pending().next().is_none();
        self.feedback
            .advance(self.tables.progress.pushed, is_copied);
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
                .roster
                .invalidate(name, "the publication was dropped");
        }
        tables.progress.pushed = end;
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
            // Otherwise the slot would hold back the WAL of other tables while ours are idle.
            Message::Keepalive { sent } if self.transaction.is_none() => {
                tables.progress.pushed = tables.progress.pushed.max(sent);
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
                tables.progress.pushed = end;
                tables.progress.current.unfinished.clear();
                if self
                    .transaction
                    .take()
                    .is_some_and(|it| it.origin.sequence > 0)
                {
                    tables.progress.current.state.position = Some(end);
                }
            }
            Message::Relation(relation) => self.changes.announce(relation, tables),
            Message::TooLarge { oid } => {
                let transaction = self.transaction.as_ref().context(OUT_OF_ORDER)?;
                self.changes
                    .prepare(oid, Scope::Row, transaction.commit, tables)
                    .await?;
                self.changes.skip_large(oid, tables)?;
            }
            Message::Changes(changes) => {
                let transaction = self.transaction.as_mut().context(OUT_OF_ORDER)?;
                let (xid, commit) = (transaction.xid, transaction.commit);
                for (oid, change) in changes {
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
