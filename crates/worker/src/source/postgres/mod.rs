//! The source `postgres-cdc`.
//!
//! [`stream`] reads a logical replication slot, and [`changes`] turns its messages into records. [`copier`]
//! adds the existing rows between transactions. The WAL has no DDL, so [`catalog_poller`] reads the catalog,
//! and [`baseline`] decides whether a table must be copied again. [`progress`] saves the position.

mod baseline;
mod catalog;
mod catalog_poller;
mod changes;
mod chunk;
mod config;
mod connection;
mod copier;
mod copy_steps;
mod description;
mod exclusions;
mod extensions;
mod feedback;
mod hidden_key;
mod initial_only;
mod keyless;
mod locks;
mod logged_rule;
mod login;
mod lookup;
mod old_rows;
mod pgoutput;
mod probe;
mod progress;
mod publication;
mod replay_window;
mod replica_identity;
mod server;
mod slot;
mod snapshot;
mod stream;
mod tables;
mod types;
mod verify;

use std::sync::atomic::Ordering;
use std::time::Duration;

use self::catalog::Known;
use self::config::Config;
use self::connection::{Connection, Purpose};
use self::progress::{Progress, Shared, State};
use self::tables::Tables;
use super::cdc::{Cdc, ProcessState};
use super::checkpoint::{Checkpoints, note_missing_topics};
use super::existing_name;
use super::publisher::{Publisher, Target};
use super::selection::{Selection, SnapshotMode, parse_rules};
use super::watchdog;
use crate::connector::{Connector, MONITOR_INTERVAL};
use crate::context::Context;
use crate::error::Failure;
use anyhow::{Context as _, Result, ensure};
use async_trait::async_trait;
use tokio::time::timeout;

const QUERY_TIMEOUT: Duration = Duration::from_secs(30);
const MEASUREMENTS_PER_CONNECTION: usize = 15;
const MEASUREMENTS_PER_IDENTITY_CHECK: usize = 3;

pub(crate) struct Postgres {
    cdc: Cdc,
    config: Config,
    shared: Shared,
}

impl Postgres {
    pub(crate) fn new(target: Target, mut config: Config) -> Result<Self> {
        let is_allowed = |c| matches!(c, 'a'..='z' | '0'..='9' | '_');
        ensure!(
            (1..=63).contains(&config.slot_name.len()) && config.slot_name.chars().all(is_allowed),
            "slot_name is invalid: use up to 63 lower-case letters, digits and underscores"
        );
        let schema = config.schemas.first().map_or("public", String::as_str);
        config.selection = Selection::new(
            parse_rules(&config.tables, Some(schema))?,
            parse_rules(&config.exclude_tables, Some(schema))?,
            config.topic_routing.as_ref().unwrap_or(&target.topic),
        )?;
        let cdc = Cdc {
            identity: [
                &*target.topic,
                config.database.untrimmed(),
                &config.slot_name,
            ]
            .join("\0"),
            target,
            selection: config.selection.fingerprint(&config.schemas),
            mode: config.snapshot.mode,
            skip_failing_tables: config.skip_failing_tables,
            include_types: config.include_types,
            connect_timeout_secs: config.connect_timeout_secs,
            replay_window_secs: config.replay_window_secs,
            process: ProcessState::default(),
        };
        Ok(Self {
            cdc,
            config,
            shared: Shared::default(),
        })
    }

    /// Opens a connection for queries. Also returns the server's start time, by which a failover is noticed.
    async fn connect(&self) -> Result<(Connection, String)> {
        let mut connection = Connection::open(&self.config, Purpose::Queries).await?;
        let started = timeout(QUERY_TIMEOUT, probe::start_time(&mut connection)).await;
        Ok((
            connection,
            started.context("PostgreSQL does not answer; check that it runs")??,
        ))
    }

    /// Does all the setup before streaming. Safe to cancel, because it also tolerates a kill at any
    /// point.
    async fn prepare<'a>(
        &'a self,
        context: &'a Context,
        mut connection: Connection,
        publisher: &mut Publisher,
    ) -> Result<Tables<'a>> {
        let config = &self.config;

        let names = [
            ("user", &config.user),
            ("database", &config.database),
            ("publication_name", &config.publication_name),
        ];
        existing_name::report(&context.status, &names);
        slot::require_primary(&mut connection).await?;
        let mut checkpoints = Checkpoints::<State>::open(context, &self.cdc).await?;
        checkpoints.store_rules(&config.selection).await?;
        let newest = checkpoints.newest().await?;
        let has_checkpoint = newest.is_some();
        let newest = newest.unwrap_or_default();
        let baselines = checkpoints.attachment(&newest).await?.unwrap_or_default();
        let mut known = Known {
            oids: tables::known(&baselines),
            removed: newest.state.removed,
            exclusions: newest.state.exclusions,
        };
        known.exclusions.retain_entries(&config.selection.excluded);
        let mut schema_history = checkpoints.newest_schema_history().await?;
        tables::add_legacy_columns(&mut schema_history, &baselines);
        // The publication comes first, because a slot cannot decode changes that are older than it.
        let (mut catalog, added) = catalog::prepare(
            &mut connection,
            &context.status,
            config,
            &known,
            &schema_history,
        )
        .await?;
        if !has_checkpoint && added.is_empty() {
            catalog.count_missing_as_removed(config);
        }
        publisher.database = server::database_id(&mut connection, config).await?;
        let mut progress = Progress::load(
            &self.shared,
            context,
            config,
            checkpoints,
            &catalog.tables,
            &mut connection,
            publisher,
        )
        .await?;
        connection.close().await?;

        let baselines = progress.checkpoints.attachment(&progress.current).await?;
        let registry = progress.checkpoints.registry(&progress.current).await?;
        // A source that starts over, or resumes at an older checkpoint, must not forget an excluded table.
        progress.current.state.exclusions = known.exclusions;
        let copied = &mut progress.current.state.copied;
        let has_started_over = baselines.is_none() && copied.is_empty();
        // Newly published tables have missed changes, which a checkpoint without baselines cannot show.
        copied.retain(|oid| !added.contains(oid));
        let baselines = baselines.unwrap_or_default();
        let mut tables = Tables::new(context, config, progress, registry, baselines);
        tables.begin(catalog, &known.oids)?;
        if has_started_over && config.snapshot.mode == SnapshotMode::Never {
            for name in known.oids.keys() {
                tables.registry.invalidate(
                    name,
                    "the source may have skipped changes, and made no copy",
                );
            }
        }
        tables.take_requests(publisher).await?;
        tables.save(publisher).await?;
        self.cdc.process.has_started.store(true, Ordering::Relaxed);
        Ok(tables)
    }
}

#[async_trait]
impl Connector for Postgres {
    async fn run(&self, context: &Context) -> Result<(), Failure> {
        context.status.lock().health.log_position = None;
        if !self.is_finite() {
            note_missing_topics(context, &self.cdc).await?;
        }
        let mut publisher = Publisher::open_checked(context, &self.cdc.target).await?;
        if self.is_finite() {
            let has_types = self.cdc.has_types(None);
            let copy = initial_only::copy(context, &self.config, has_types, &mut publisher);
            let copied = context.stop.run_until_cancelled(copy).await;
            return copied.unwrap_or(Ok(()));
        }
        let Some(connected) = context.stop.run_until_cancelled(self.connect()).await else {
            return Ok(());
        };
        let (connection, started) = connected?;
        let work = async {
            let prepare = self.prepare(context, connection, &mut publisher);
            match context
                .stop
                .run_until_cancelled(Box::pin(prepare))
                .await
                .transpose()?
            {
                Some(tables) => Box::pin(stream::run(tables, &mut publisher)).await,
                None => Ok(()),
            }
        };
        watchdog::run_watched(context, &self.cdc, work, || {
            probe::observe(&self.config, &started)
        })
        .await
    }

    async fn monitor(&self, context: &Context) -> Result<()> {
        loop {
            // After a failover, an old connection would keep showing the old primary.
            let mut connection = Connection::open(&self.config, Purpose::Queries).await?;
            for measurement in 0..MEASUREMENTS_PER_CONNECTION {
                let slot =
                    timeout(QUERY_TIMEOUT, slot::find(&mut connection, &self.config)).await??;
                let wal = slot.and_then(|slot| slot.retained_bytes.zip(slot.restart));
                // WAL that is kept for replay is normal, so it must not be reported as backlog.
                let split = wal.map(|(all, restart)| {
                    let published = self.shared.published().bytes_since(restart);
                    let replay = published.min(self.config.replay_bytes()).min(all);
                    (all - replay, replay)
                });
                {
                    let mut report = context.status.lock();
                    (
                        report.health.retained_wal_bytes,
                        report.health.replay_wal_bytes,
                    ) = split.unzip();
                }
                // This check runs here, because PostgreSQL refuses the application's updates even while the
                // stream is stopped or behind.
                if measurement % MEASUREMENTS_PER_IDENTITY_CHECK == 0 && !self.is_finite() {
                    let check =
                        replica_identity::check(&mut connection, &self.config, &context.status);
                    timeout(QUERY_TIMEOUT, check).await??;
                }
                tokio::time::sleep(MONITOR_INTERVAL).await;
            }
            timeout(QUERY_TIMEOUT, connection.close()).await??;
        }
    }

    fn database(&self) -> Option<&dyn crate::database::Database> {
        Some(self)
    }

    fn is_finite(&self) -> bool {
        self.config.snapshot.mode == SnapshotMode::InitialOnly
    }
}
