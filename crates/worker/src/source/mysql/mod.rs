//! The source `mysql-cdc`, for MySQL and MariaDB.
//!
//! [`binlog_reader`] reads events, [`transaction`] collects them, and [`stream`] hands each committed
//! transaction to the [`dispatcher`]. [`copier`] and [`keyless`] add the existing rows between transactions.

mod binlog;
mod binlog_reader;
mod captured;
mod catalog;
mod changes;
mod chunk;
mod config;
mod connection;
mod copier;
mod copy_steps;
mod definitions;
mod dispatcher;
mod effects;
mod keyless;
mod layout;
mod locks;
mod progress;
mod recopy_backoff;
mod select;
mod server;
mod state;
mod stream;
mod transaction;
mod verify;
mod visibility;

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use anyhow::{Result, anyhow, ensure};
use async_trait::async_trait;
use futures::TryFutureExt;
use mysql_async::Conn;

use self::binlog_reader::Disconnected;
use self::catalog::Catalog;
use self::config::{Config, Filter};
use self::connection::is_driver_error;
use self::connection::{connect, with_timeout};
use self::copier::Copier;
use self::dispatcher::{Dispatcher, Transient};
use self::progress::{Database, Progress};
use self::server::Server;
use self::stream::Stream;
use super::cdc::{Cdc, ProcessState};
use super::checkpoint::{Checkpoints, note_missing_topics};
use super::existing_name;
use super::last_records::Check;
use super::overlap;
use super::publisher::{Publisher, Target};
use super::registry::{self, TableRegistry};
use super::schema_history::SchemaHistory;
use super::selection::{SnapshotMode, check_exclusions};
use super::watchdog::{self, Reconnect};
use crate::connector::Connector;
use crate::context::Context;
use crate::error::Failure;
use crate::status::State;

pub(crate) struct Mysql {
    cdc: Cdc,
    config: Config,
    filter: Filter,
}

impl Mysql {
    pub(crate) fn new(target: Target, config: Config) -> Result<Self> {
        let filter = Filter::new(&config, &target.topic)?;
        let mode = config.snapshot.mode;
        let cdc = Cdc {
            // Without `server_id`, the name of the checkpoint topic is derived from 1001.
            identity: format!("{}\0{}", target.topic, config.server_id.unwrap_or(1001)),
            target,
            selection: filter.selection.fingerprint(config.database.as_slice()),
            mode,
            skip_failing_tables: config.skip_failing_tables && mode != SnapshotMode::InitialOnly,
            include_types: config.include_types,
            connect_timeout_secs: config.connect_timeout_secs,
            replay_window_secs: 0,
            process: ProcessState::default(),
        };
        Ok(Self {
            cdc,
            config,
            filter,
        })
    }

    /// Two readers with one ID would disconnect each other, so the default differs between sources. An
    /// `initial_only` source may run beside a streaming source with the same settings.
    fn server_id(&self, context: &Context) -> u32 {
        let brokers = &context.config.broker.bootstrap_servers;
        let source = format!(
            "{:?}",
            (
                &context.status.name,
                &self.cdc.target.topic,
                brokers,
                self.is_finite()
            )
        );
        let configured = self
            .config
            .server_id
            .filter(|id| *id != 0 && !self.is_finite());
        // The default is between 2^30 and 2^31, far above the IDs that people give their servers.
        configured.unwrap_or(crc32fast::hash(source.as_bytes()) >> 2 | 1 << 30)
    }

    /// The captured tables whose changes the server does not log, and an error if that is all of them.
    async fn unlogged(
        connection: &mut Conn,
        server: &Server,
        catalog: &Catalog,
    ) -> Result<(BTreeSet<String>, Option<anyhow::Error>)> {
        if let Some(error) = server.replica_error(connection).await? {
            return Ok((catalog.tables.keys().cloned().collect(), Some(error)));
        }
        let is_logged = server::log_filter(connection).await?;
        let tables = catalog
            .tables
            .iter()
            .filter(|(_, table)| !is_logged(&table.rule.schema));
        let names: BTreeSet<_> = tables.map(|(name, _)| name.clone()).collect();
        let error = names.first().filter(|_| names.len() == catalog.tables.len()).map(|name| {
            anyhow!("the server does not log the changes of {name}: correct its binlog-do-db or binlog-ignore-db")
        });
        Ok((names, error))
    }

    /// Fails if the source must not start with this selection of tables.
    async fn check_tables(
        &self,
        context: &Context,
        connection: &mut Conn,
        catalog: &Catalog,
        has_run: bool,
    ) -> Result<()> {
        let problems = catalog.problems(&self.filter);
        let has_table = catalog.tables.values().any(|it| it.problem.is_none());
        // A source that ends could not keep reporting a problem.
        let may_list = (has_table || has_run) && !self.is_finite();
        ensure!(
            problems.is_empty() || may_list,
            registry::describe(&problems)
        );
        ensure!(
            has_table || !problems.is_empty(),
            "there is no table to capture: check database, and grant SELECT"
        );
        let misspelled = catalog::misspelled_exclusions(connection, &self.filter).await?;
        check_exclusions(&context.status, &misspelled, has_run)
    }

    /// Reads the catalog and the checkpoint, plans the copies, and opens the binlog.
    async fn start<'a>(
        &'a self,
        context: &'a Context,
        server: &'a Server,
        mut connection: Conn,
        mut publisher: Publisher,
    ) -> Result<Stream<'a>> {
        let Self { config, filter, .. } = self;
        let mut checkpoints = None;
        let mut has_run = false;
        let mut schema_history = SchemaHistory::default();
        if !self.is_finite() {
            let checkpoints = checkpoints.insert(Checkpoints::open(context, &self.cdc).await?);
            checkpoints.store_rules(&filter.selection).await?;
            has_run = checkpoints.newest().await?.is_some();
            schema_history = checkpoints.newest_schema_history().await?;
        }
        let mut catalog = Catalog::load(&mut connection, server, filter, &schema_history).await?;
        let (unlogged, refusal) = Self::unlogged(&mut connection, server, &catalog).await?;
        let mut refusal = refusal.filter(|_| !self.is_finite());
        // The name of a MySQL table already includes its database.
        publisher.database =
            overlap::database_id(&server.identity, &config.host, config.port(), "");
        // A source that has run before must first record in a checkpoint that changes are missing.
        if !has_run && let Some(error) = refusal.take() {
            return Err(error);
        }
        self.check_tables(context, &mut connection, &catalog, has_run)
            .await?;
        let database = Database {
            config,
            server,
            connection: &mut connection,
        };
        let (progress, registry) = if let Some(checkpoints) = checkpoints {
            let topics = (catalog.tables.iter())
                .map(|(name, table)| (name.clone(), filter.topic(&table.rule)))
                .collect();
            Progress::load(
                checkpoints,
                &topics,
                database,
                &mut publisher,
                &context.status,
            )
            .await?
        } else {
            let registry = TableRegistry::new(context, &self.cdc);
            let is_new = registry.is_first_attempt();
            (Progress::unsaved(database, is_new).await?, registry)
        };
        if progress.skips_log && config.snapshot.mode != SnapshotMode::Never {
            // A new table is in the log before its commit, but in the catalog only after it.
            visibility::wait(&mut connection, server, &context.status).await?;
        }
        // The stream misses the DDL between the first load and its start, so a copy would lack the new columns
        // and tables. After a failover, it misses the DDL that it has already read from the old server.
        if progress.skips_log || progress.state.gtid_only_until.is_some() {
            catalog = Catalog::load(&mut connection, server, filter, &schema_history).await?;
        }
        let mut dispatcher = Dispatcher {
            context,
            config,
            filter,
            server,
            connection,
            catalog,
            publisher,
            progress,
            registry,
            unlogged,
            transient: Transient::default(),
        };
        dispatcher.plan().await?;
        self.cdc.process.has_started.store(true, Ordering::Relaxed);
        if let Some(error) = refusal {
            return Err(error);
        }
        Stream::open(dispatcher, self.server_id(context)).await
    }

    /// Follows the binlog, and runs the copies that become due.
    async fn work(&self, stream: &mut Stream<'_>) -> Result<(), Failure> {
        loop {
            if stream.dispatcher.registry.copying().is_empty() {
                if self.is_finite() {
                    stream.dispatcher.flush().await?;
                    return Ok(stream.dispatcher.publisher.check(Check::Full).await?);
                }
                stream.advance().await?;
                continue;
            }
            let mut copier = Copier::open(&stream.dispatcher).await?;
            stream.dispatcher.context.status.set(State::Running);
            while !stream.dispatcher.registry.copying().is_empty() {
                copier.step(stream).await?;
            }
        }
    }
}

/// Whether the database has failed and not the broker, which can therefore still take a checkpoint.
fn comes_from_database(error: &anyhow::Error) -> bool {
    is_driver_error(error)
        || error.is::<Disconnected>()
        || error.is::<Reconnect>()
        || error.is::<tokio::time::error::Elapsed>()
}

#[async_trait]
impl Connector for Mysql {
    async fn run(&self, context: &Context) -> Result<(), Failure> {
        context.status.lock().health.log_position = None;
        if !self.is_finite() {
            note_missing_topics(context, &self.cdc).await?;
        }
        let publisher = Publisher::open_checked(context, &self.cdc.target).await?;
        let mut connection = connect(&self.config).await?;
        existing_name::report(&context.status, &[("user", &self.config.user)]);
        let server = with_timeout(Server::inspect(&mut connection)).await?;
        let probe = || server.probe(&self.config);
        let start = watchdog::run_watched(
            context,
            &self.cdc,
            Box::pin(self.start(context, &server, connection, publisher)).err_into(),
            probe,
        );
        let Some(mut stream) = context.stop.run_until_cancelled(start).await.transpose()? else {
            return Ok(());
        };
        let Err(failure) =
            watchdog::run_watched(context, &self.cdc, Box::pin(self.work(&mut stream)), probe)
                .await
        else {
            return Ok(());
        };
        let must_save = match &failure {
            // The source must resume at the transaction at which it has stopped.
            Failure::Permanent(_) | Failure::Shutdown => true,
            // After losing the database, the source must require every published transaction from the next
            // server. A checkpoint within a transaction would hide its records from that check.
            Failure::Retriable(error) => comes_from_database(error) && !stream.is_publishing,
        };
        if must_save {
            stream.dispatcher.save().await?;
        }
        Err(failure)
    }

    fn database(&self) -> Option<&dyn crate::database::Database> {
        Some(self)
    }

    fn is_finite(&self) -> bool {
        self.config.snapshot.mode == SnapshotMode::InitialOnly
    }
}
