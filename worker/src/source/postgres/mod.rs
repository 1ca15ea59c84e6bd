//! The source `postgres-cdc`. The slot holds its position, and a checkpoint says which tables have
//! been copied.

mod catalog;
mod config;
mod connection;
mod pgoutput;
mod slot;
mod snapshot;
mod stream;

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Result, ensure};
use async_trait::async_trait;
use serde::{Deserialize, Serialize};

use self::catalog::Captured;
use self::config::Config;
use self::connection::{Connection, Purpose};
use self::pgoutput::Lsn;
use self::snapshot::Snapshot;
use self::stream::Stream;
use super::checkpoint::Checkpoints;
use super::publisher::{Publisher, Target};
use super::selection::{Selection, SnapshotMode, parse_rules};
use crate::connector::{Connector, Context, MONITOR_INTERVAL};
use crate::status::State;

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
struct Checkpoint {
    has_slot: bool,
    /// By OID, so that a table that was dropped and created again is copied again.
    copied: BTreeSet<u32>,
}

pub(crate) struct Postgres {
    target: Target,
    config: Config,
    selection: Selection,
    /// `always` copies once for each start of the worker, not after each error.
    copy_again: AtomicBool,
}

impl Postgres {
    pub(crate) fn new(target: Target, config: Config) -> Result<Self> {
        let is_allowed = |c| matches!(c, 'a'..='z' | '0'..='9' | '_');
        ensure!(
            (1..=63).contains(&config.slot_name.len()) && config.slot_name.chars().all(is_allowed),
            "slot_name is invalid: use up to 63 lower-case letters, digits and underscores"
        );
        let rules = parse_rules(
            &config.tables,
            Some(config.schemas.first().map_or("public", String::as_str)),
        )?;
        let selection = Selection::new(
            rules,
            config.topic_routing.as_ref().unwrap_or(&target.topic),
        )?;
        let copy_again = (config.snapshot.mode == SnapshotMode::Always).into();
        Ok(Self {
            target,
            config,
            selection,
            copy_again,
        })
    }

    /// Everything before streaming. Safe to cancel, as it is safe to kill.
    async fn prepare(&self, context: &Context, publisher: &mut Publisher) -> Result<Vec<Captured>> {
        let config = &self.config;
        let mut connection = Connection::open(config, Purpose::Queries).await?;
        // The publication comes first, because a slot cannot decode changes that are older than it.
        let tables = catalog::prepare(&mut connection, config, &self.selection).await?;
        let mut store = None;
        if !self.is_finite() {
            store = Some(self.resume(context, &mut connection, &tables).await?);
        }
        connection.close().await?;

        let is_copied = |oid| {
            store
                .as_ref()
                .is_some_and(|(_, checkpoint)| checkpoint.copied.contains(&oid))
        };
        let pending: Vec<_> = tables
            .iter()
            .filter(|table| !is_copied(table.description.oid))
            .collect();
        if pending.is_empty() || config.snapshot.mode == SnapshotMode::Never {
            return Ok(tables);
        }
        let mut snapshot = Snapshot::begin(config, &pending).await?;
        if !self.is_finite() {
            // Older changes go first. They include the deletes of rows that an interrupted
            // snapshot has published, and after the snapshot they would undo newer values.
            Stream::open(config, &self.selection, &tables)
                .await?
                .run(context, publisher, snapshot.end)
                .await?;
        }
        context.status.set(State::Running);
        for table in pending {
            if context.stop.is_cancelled() {
                break;
            }
            tracing::info!("copying the rows of {}", table.rule.name());
            snapshot
                .copy(
                    table,
                    self.selection.topic(&config.database, &table.rule),
                    publisher,
                )
                .await?;
            if let Some((checkpoints, checkpoint)) = &mut store {
                checkpoint.copied.insert(table.description.oid);
                checkpoints.save(checkpoint).await?;
            }
        }
        snapshot.close().await?;
        Ok(tables)
    }

    /// Loads the checkpoint, and makes sure that the slot exists.
    async fn resume(
        &self,
        context: &Context,
        connection: &mut Connection,
        tables: &[Captured],
    ) -> Result<(Checkpoints, Checkpoint)> {
        let config = &self.config;
        let mut checkpoints = Checkpoints::open(
            context,
            &[&self.target.topic, &config.database, &config.slot_name],
        )
        .await?;
        let mut saved: Checkpoint = checkpoints.load().await?.unwrap_or_default();
        if slot::find_unused(connection, config)
            .await?
            .is_none_or(|slot| slot.is_lost)
        {
            if saved.has_slot {
                ensure!(
                    config.snapshot.mode.may_start_over(),
                    "the slot {} was dropped or invalidated, so changes may be missing: to start over, set the snapshot mode when_needed or another slot_name",
                    config.slot_name
                );
                tracing::warn!("the slot {} is lost; starting over", config.slot_name);
                // Saved first, or a kill would leave a new slot that passes for the old one.
                saved = Checkpoint::default();
                checkpoints.save(&saved).await?;
            }
            slot::create(connection, config).await?;
        }
        let mut checkpoint = Checkpoint {
            has_slot: true,
            ..saved.clone()
        };
        // A table that is not selected or not published misses changes, and needs a new copy.
        checkpoint.copied.retain(|oid| {
            tables
                .iter()
                .any(|table| table.description.oid == *oid && table.description.is_published)
        });
        if self.copy_again.load(Ordering::Relaxed) {
            checkpoint.copied.clear();
        }
        if checkpoint != saved {
            checkpoints.save(&checkpoint).await?;
        }
        self.copy_again.store(false, Ordering::Relaxed);
        Ok((checkpoints, checkpoint))
    }
}

#[async_trait]
impl Connector for Postgres {
    async fn run(&self, context: &Context) -> Result<()> {
        let mut publisher = Publisher::open(context, &self.target).await?;
        let prepared = context
            .stop
            .run_until_cancelled(self.prepare(context, &mut publisher))
            .await;
        match prepared.transpose()? {
            Some(tables) if !self.is_finite() => {
                let stream = Stream::open(&self.config, &self.selection, &tables).await?;
                stream.run(context, &mut publisher, Lsn(u64::MAX)).await
            }
            _ => Ok(()),
        }
    }

    async fn monitor(&self, context: &Context) -> Result<()> {
        let mut connection = Connection::open(&self.config, Purpose::Queries).await?;
        loop {
            let slot = slot::find(&mut connection, &self.config).await?;
            context.status.lock().retained_wal_bytes = slot.and_then(|slot| slot.retained_bytes);
            tokio::time::sleep(MONITOR_INTERVAL).await;
        }
    }

    fn is_finite(&self) -> bool {
        self.config.snapshot.mode == SnapshotMode::InitialOnly
    }
}
