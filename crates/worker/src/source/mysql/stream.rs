//! Follows the binary log, one transaction at a time.

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use anyhow::Result;
use mysql_async::Conn;
use mysql_async::binlog::events::Event;
use tokio::time::{Instant, sleep_until};

use super::binlog::event::{INCIDENT, ROTATE};
use super::changes::XaCommit;
use super::connection::in_time;
use super::log::Log;
use super::output::Output;
use super::server::{self, Position};
use super::state::Prepared;
use super::transaction::{End, Entry, Extent, MAX_BYTES, Transaction};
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
    pub(super) output: Output<'a>,
    log: Log,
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
    pub(super) async fn open(output: Output<'a>, server_id: u32) -> Result<Self> {
        let start = output.progress.state.start();
        Ok(Self {
            log: Log::open(output.config, output.server, start, Some(server_id)).await?,
            output,
            transaction: None,
            held: HashMap::new(),
            xa_commits: VecDeque::new(),
            flush_at: None,
            is_publishing: false,
        })
    }

    /// Publishes the changes before `end`.
    pub(super) async fn follow(&mut self, end: &Position) -> Result<(), Failure> {
        while self.output.progress.state.position.is_before(end) {
            self.advance().await?;
        }
        Ok(())
    }

    /// Publishes the changes that the log has now.
    pub(super) async fn catch_up(&mut self) -> Result<(), Failure> {
        let end = in_time(server::log_end(&mut self.output.connection)).await?;
        self.follow(&end).await
    }

    /// Waits a moment until a new query sees every published change, and returns whether it does.
    pub(super) async fn settle(&mut self, connection: &mut Conn) -> Result<bool> {
        if !self.xa_commits.is_empty() {
            let prepared = in_time(visibility::prepared(connection)).await?;
            // An XA transaction ID can be reused.
            let known = &self.output.progress.state.prepared;
            self.xa_commits
                .retain(|xid| prepared.contains(xid) && !known.contains_key(xid));
        }
        Ok(self.xa_commits.is_empty()
            && in_time(visibility::settle(connection, self.output.server)).await?)
    }

    /// Handles the next event, or what is due before it.
    pub(super) async fn advance(&mut self) -> Result<(), Failure> {
        let context = self.output.context;
        tokio::select! {
            biased;
            () = context.stop.cancelled() => return Err(Failure::Shutdown),
            () = sleep_until(self.flush_at.unwrap_or_else(Instant::now)), if self.flush_at.is_some() => {
                self.flush_at = self.output.publisher.is_busy().then(|| Instant::now() + LINGER);
                if self.flush_at.is_none() {
                    self.output.flush().await?;
                }
            }
            event = self.log.next() => {
                let event = event?;
                context.status.set(State::Running);
                self.handle(event).await?;
                self.flush_at.get_or_insert_with(|| Instant::now() + LINGER);
            }
        }
        Ok(self.output.tick().await?)
    }

    async fn handle(&mut self, event: Event) -> Result<(), Failure> {
        let (header, position) = (event.header(), &self.log.position);
        if header.event_type_raw() == INCIDENT {
            self.output
                .doubt_all("the server reports that its log lacks changes");
        }
        if header.event_type_raw() == ROTATE {
            // A transaction that a crash has cut off ends with its file.
            self.transaction = None;
            if self.output.progress.rotate(position)? {
                self.output.save().await?;
            }
        } else if let Some(next) = Transaction::begin(&event, position)? {
            if self
                .transaction
                .replace(next)
                .is_some_and(|last| last.bytes > 0)
            {
                self.output
                    .doubt_all("the log has a transaction without an end");
            }
        } else if let Some(mut transaction) = self.transaction.take() {
            let output = &self.output;
            let (entry, end) = transaction.read(event, position.offset, output.server, |name| {
                output.matters(name)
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
            self.output.progress.follow(&self.log);
        }
        Ok(())
    }

    async fn finish(
        &mut self,
        transaction: Transaction,
        end: End,
        time: u32,
    ) -> Result<(), Failure> {
        let Transaction {
            extent,
            gtid,
            entries,
            bytes,
            tables,
            ..
        } = transaction;
        match end {
            End::Commit => self.output.publish(&extent, entries, None).await?,
            End::Prepare(xid) => {
                let captured = tables
                    .iter()
                    .filter(|name| self.output.rule(name).is_some());
                let prepared = Prepared {
                    tables: captured.map(ToString::to_string).collect(),
                    extent: (bytes > 0).then_some(extent),
                };
                let held: usize = self.held.values().map(|it| it.bytes).sum();
                if let Some(entries) = entries.filter(|_| held + bytes <= MAX_BYTES) {
                    self.held.insert(xid.clone(), HeldEvents { entries, bytes });
                }
                self.output.progress.state.prepared.insert(xid, prepared);
            }
            End::Decision { xid, is_commit } => {
                let entries = self.held.remove(&xid).map(|it| it.entries);
                if is_commit {
                    self.commit_prepared(&xid, entries, time).await?;
                }
                self.output.progress.state.prepared.remove(&xid);
            }
        }
        self.output.progress.add(gtid);
        self.output.progress.saved.unfinished.clear();
        Ok(())
    }

    async fn commit_prepared(
        &mut self,
        xid: &str,
        entries: Option<Vec<Entry>>,
        time: u32,
    ) -> Result<(), Failure> {
        const CAUSE: &str = "an XA transaction was committed whose rows are not in the log that the source can read";
        let state = &self.output.progress.state;
        let prepared = state.prepared.get(xid).cloned();
        if self.output.server.is_mariadb
            && prepared
                .as_ref()
                .is_none_or(|known| !known.tables.is_empty())
        {
            self.xa_commits.truncate(MAX_XA_COMMITS);
            self.xa_commits.push_front(xid.to_owned());
        }
        let Some(Prepared { tables, extent }) = prepared else {
            if state.began_with_prepared {
                self.output.invalidate_all(CAUSE);
            }
            return Ok(());
        };
        match extent {
            // The changes get the position of the commit, so that they sort after a copy that was
            // read while they were prepared.
            Some(extent) if entries.is_some() || self.is_in_log(&extent).await? => {
                let commit = XaCommit {
                    position: &self.log.position,
                    time,
                };
                self.output.publish(&extent, entries, Some(commit)).await?;
            }
            _ => tables
                .iter()
                .for_each(|table| self.output.roster.invalidate(table, CAUSE)),
        }
        Ok(())
    }

    async fn is_in_log(&mut self, extent: &Extent) -> Result<bool> {
        let files = in_time(server::log_files(&mut self.output.connection)).await?;
        Ok(files.iter().any(|end| end.file == extent.start.file))
    }
}
