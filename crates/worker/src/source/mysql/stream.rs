//! Follows the binary log, one transaction at a time.

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use anyhow::Result;
use mysql_async::Conn;
use mysql_async::binlog::events::Event;
use tokio::time::{Instant, sleep_until};

use super::binlog::event::{INCIDENT, ROTATE};
use super::binlog_reader::BinlogReader;
use super::changes::XaCommit;
use super::connection::with_timeout;
use super::dispatcher::Dispatcher;
use super::server::{self, Position};
use super::state::Prepared;
use super::transaction::{BinlogRange, End, Entry, MAX_BYTES, Transaction};
use super::visibility;
use crate::error::Failure;
use crate::status::State;

/// How long a change waits so that it can be published together with later ones.
const LINGER: Duration = Duration::from_millis(20);
/// An upper bound for the number of sessions that commit XA transactions at the same time.
const MAX_XA_COMMITS: usize = 1024;

/// The events of a prepared XA transaction, kept so that its commit need not read them again.
struct HeldEvents {
    entries: Vec<Entry>,
    bytes: usize,
}

pub(super) struct Stream<'a> {
    pub(super) dispatcher: Dispatcher<'a>,
    log: BinlogReader,
    transaction: Option<Transaction>,
    /// The events of prepared XA transactions and their size, up to a memory limit.
    held: HashMap<String, HeldEvents>,
    /// The last XA transactions that MariaDB has committed in its log. Unlike others, they can be
    /// missing in a snapshot whose position is after them.
    pub(super) xa_commits: VecDeque<String>,
    flush_at: Option<Instant>,
    /// A part of a transaction may have been published.
    pub(super) is_publishing: bool,
}

impl<'a> Stream<'a> {
    pub(super) async fn open(dispatcher: Dispatcher<'a>, server_id: u32) -> Result<Self> {
        let start = dispatcher.progress.state.start();
        Ok(Self {
            log: BinlogReader::open(dispatcher.config, dispatcher.server, start, Some(server_id))
                .await?,
            dispatcher,
            transaction: None,
            held: HashMap::new(),
            xa_commits: VecDeque::new(),
            flush_at: None,
            is_publishing: false,
        })
    }

    /// Publishes the changes before `end`.
    pub(super) async fn follow(&mut self, end: &Position) -> Result<(), Failure> {
        while self.dispatcher.progress.state.position.is_before(end) {
            self.advance().await?;
        }
        Ok(())
    }

    /// Publishes the changes that the log has now.
    pub(super) async fn catch_up(&mut self) -> Result<(), Failure> {
        let end = with_timeout(server::log_end(&mut self.dispatcher.connection)).await?;
        self.follow(&end).await
    }

    /// Waits a moment until a new query sees every published change, and returns whether it does.
    pub(super) async fn wait_until_visible(&mut self, connection: &mut Conn) -> Result<bool> {
        if !self.xa_commits.is_empty() {
            let prepared = with_timeout(visibility::prepared(connection)).await?;
            // An XA transaction ID can be reused.
            let known = &self.dispatcher.progress.state.prepared;
            self.xa_commits
                .retain(|xid| prepared.contains(xid) && !known.contains_key(xid));
        }
        Ok(self.xa_commits.is_empty()
            && with_timeout(visibility::wait_until_visible(
                connection,
                self.dispatcher.server,
            ))
            .await?)
    }

    /// Handles the next event, or what is due before it.
    pub(super) async fn advance(&mut self) -> Result<(), Failure> {
        let context = self.dispatcher.context;
        tokio::select! {
            biased;
            () = context.stop.cancelled() => return Err(Failure::Shutdown),
            () = sleep_until(self.flush_at.unwrap_or_else(Instant::now)), if self.flush_at.is_some() => {
                self.flush_at = self.dispatcher.publisher.is_busy().then(|| Instant::now() + LINGER);
                if self.flush_at.is_none() {
                    self.dispatcher.flush().await?;
                }
            }
            event = self.log.next() => {
                let event = event?;
                context.status.set(State::Running);
                self.handle(event).await?;
                self.flush_at.get_or_insert_with(|| Instant::now() + LINGER);
            }
        }
        Ok(self.dispatcher.tick().await?)
    }

    async fn handle(&mut self, event: Event) -> Result<(), Failure> {
        let header = event.header();
        let position = &self.log.position;
        if header.event_type_raw() == INCIDENT {
            self.dispatcher.transient.definitions.clear();
            self.dispatcher
                .mark_all_stale("the server reports that its log lacks changes");
        }
        if header.event_type_raw() == ROTATE {
            // A transaction that a crash has cut off ends with its file.
            self.transaction = None;
            if self.dispatcher.progress.rotate(position)? {
                self.dispatcher.save().await?;
            }
        } else if let Some(next) = Transaction::begin(&event, position)? {
            if self
                .transaction
                .replace(next)
                .is_some_and(|last| last.bytes > 0)
            {
                self.dispatcher
                    .mark_all_stale("the log has a transaction without an end");
            }
        } else if let Some(mut transaction) = self.transaction.take() {
            let dispatcher = &self.dispatcher;
            let (entry, end) =
                transaction.read(event, position.offset, dispatcher.server, |name| {
                    dispatcher.is_relevant(name)
                })?;
            if let Some(entry) = entry {
                transaction.keep(entry);
            }
            match end {
                Some(end) => {
                    self.is_publishing = true;
                    self.finish(transaction, end, header.timestamp()).await?;
                    self.is_publishing = false;
                }
                None => self.transaction = Some(transaction),
            }
        }
        if self.transaction.is_none() {
            self.dispatcher.progress.follow(&self.log);
        }
        Ok(())
    }

    /// Publishes a committed transaction, or remembers a prepared one until its commit.
    async fn finish(
        &mut self,
        transaction: Transaction,
        end: End,
        time: u32,
    ) -> Result<(), Failure> {
        let Transaction {
            binlog_range,
            gtid,
            entries,
            bytes,
            tables,
            ..
        } = transaction;
        match end {
            End::Commit => {
                self.dispatcher
                    .publish(&binlog_range, entries, None)
                    .await?;
            }
            End::Prepare(xid) => {
                let captured = tables
                    .iter()
                    .filter(|name| self.dispatcher.rule(name).is_some());
                let prepared = Prepared {
                    tables: captured.map(ToString::to_string).collect(),
                    binlog_range: (bytes > 0).then_some(binlog_range),
                };
                let held: usize = self.held.values().map(|it| it.bytes).sum();
                if held + bytes <= MAX_BYTES
                    && let Some(entries) = entries
                {
                    self.held.insert(xid.clone(), HeldEvents { entries, bytes });
                }
                self.dispatcher
                    .progress
                    .state
                    .prepared
                    .insert(xid, prepared);
            }
            End::XaOutcome { xid, is_commit } => {
                let entries = self.held.remove(&xid).map(|it| it.entries);
                if is_commit {
                    self.commit_prepared(&xid, entries, time).await?;
                }
                self.dispatcher.progress.state.prepared.remove(&xid);
            }
        }
        self.dispatcher.progress.add(gtid);
        self.dispatcher.progress.saved.unfinished.clear();
        Ok(())
    }

    /// Publishes the rows of an XA transaction. If the binlog no longer has them, its tables are copied
    /// again.
    async fn commit_prepared(
        &mut self,
        xid: &str,
        entries: Option<Vec<Entry>>,
        time: u32,
    ) -> Result<(), Failure> {
        const CAUSE: &str = "an XA transaction was committed whose rows are not in the log that the source can read";
        let state = &self.dispatcher.progress.state;
        let prepared = state.prepared.get(xid).cloned();
        if self.dispatcher.server.is_mariadb
            && prepared
                .as_ref()
                .is_none_or(|known| !known.tables.is_empty())
        {
            self.xa_commits.truncate(MAX_XA_COMMITS);
            self.xa_commits.push_front(xid.to_owned());
        }
        let Some(Prepared {
            tables,
            binlog_range,
        }) = prepared
        else {
            if state.tracks_prepared {
                self.dispatcher.invalidate_all(CAUSE);
            }
            return Ok(());
        };
        match binlog_range {
            // The changes get the position of the commit, so that they sort after a copy that was
            // read while they were prepared.
            Some(binlog_range) if entries.is_some() || self.is_in_log(&binlog_range).await? => {
                let commit = XaCommit {
                    position: &self.log.position,
                    time,
                };
                self.dispatcher
                    .publish(&binlog_range, entries, Some(commit))
                    .await?;
            }
            _ => tables
                .iter()
                .for_each(|table| self.dispatcher.registry.invalidate(table, CAUSE)),
        }
        Ok(())
    }

    async fn is_in_log(&mut self, binlog_range: &BinlogRange) -> Result<bool> {
        let files = with_timeout(server::log_files(&mut self.dispatcher.connection)).await?;
        Ok(files.iter().any(|end| end.file == binlog_range.start.file))
    }
}
