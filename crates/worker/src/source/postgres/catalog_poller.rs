//! Polls the catalog, because logical replication sends no DDL, and adds new tables to the publication. It
//! runs even while the stream waits for the broker, so it also notices that the server shuts down.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Error, Result};
use tokio::sync::mpsc::Sender;
use tokio::sync::watch;

use super::catalog::{CatalogSnapshot, Known};
use super::config::Config;
use super::connection::{LOCK_NOT_AVAILABLE, sqlstate};
use super::exclusions::Exclusions;
use super::login::LazyConnection;
use super::publication;
use super::publication::Run;
use super::snapshot::Snapshot;
use crate::context::Context;

const INTERVAL: Duration = Duration::from_secs(1);
const RETRY_PUBLISHING: Duration = Duration::from_secs(10);
/// How long the stream has to publish the last changes of a server that shuts down.
const GRACE: Duration = Duration::from_secs(3);
/// No table has this OID. A table that is known under it counts as recreated, and is published again.
const INVALID_OID: u32 = 0;
const SHUTTING_DOWN: &str = "57P03";

/// The `xmax` and `xip` of a snapshot. While they stay the same, no DDL can have committed.
#[derive(PartialEq)]
struct EndedTransactions {
    xmax: u64,
    in_progress: Vec<u64>,
}

/// A selected table that the publication lacks.
struct Unpublished {
    next_try: Instant,
    /// Why the last attempt to add it has failed.
    problem: Option<String>,
}

pub(crate) struct CatalogPoller<'a> {
    config: &'a Config,
    session: LazyConnection,
    known: Known,
    /// The stream has these, because it also learns of excluded tables, and takes the user's requests.
    exclusions: watch::Receiver<Exclusions>,
    /// The transactions that had ended at the last catalog snapshot.
    last_ended: Option<EndedTransactions>,
    /// The tables to add to the publication, by OID.
    unpublished: BTreeMap<u32, Unpublished>,
}

impl<'a> CatalogPoller<'a> {
    pub(crate) fn new(
        config: &'a Config,
        known: Known,
        exclusions: watch::Receiver<Exclusions>,
    ) -> Self {
        Self {
            config,
            session: LazyConnection::default(),
            known,
            exclusions,
            last_ended: None,
            unpublished: BTreeMap::new(),
        }
    }

    /// Sends catalog snapshots until the server shuts down. The caller must then disconnect, because the
    /// shutdown waits until all changes are published, which can take a whole broker outage.
    pub(crate) async fn run(
        mut self,
        context: &Context,
        catalogs: Sender<CatalogSnapshot>,
    ) -> Error {
        let mut failures = 0;
        loop {
            let started = Instant::now();
            match self.poll(&catalogs).await {
                Ok(()) => failures = 0,
                Err(error) if sqlstate(&error) == SHUTTING_DOWN => {
                    tokio::time::sleep(GRACE).await;
                    return error;
                }
                Err(error) if sqlstate(&error) == LOCK_NOT_AVAILABLE => {}
                Err(error) => {
                    self.session = LazyConnection::default();
                    failures += 1;
                    // Reports the third failure in a row, and then one a minute. The first is usually only a
                    // closed connection.
                    if failures % 60 == 3 {
                        let error = error.context("cannot check whether tables were altered");
                        context.status.error(&error);
                    }
                }
            }
            // A large catalog is read less often, so that the load on the server stays low.
            let pause = (started.elapsed() * 10).clamp(INTERVAL, INTERVAL * 10);
            tokio::time::sleep(if failures == 0 { pause } else { INTERVAL }).await;
        }
    }

    /// Sends a new snapshot of the catalog, unless no transaction has ended or the stream has not taken the
    /// last one.
    async fn poll(&mut self, catalogs: &Sender<CatalogSnapshot>) -> Result<()> {
        let snapshot = Snapshot::take(self.session.get(self.config).await?).await?;
        let ended = Some(EndedTransactions {
            xmax: snapshot.xmax,
            in_progress: snapshot.in_progress,
        });
        let is_unchanged = ended == self.last_ended && self.unpublished.is_empty();
        if is_unchanged {
            return Ok(());
        }
        let Ok(permit) = catalogs.try_reserve() else {
            return Ok(());
        };
        let mut catalog = self.catalog().await?;
        if self.publish(&catalog).await? {
            // The publication is new, so no user can have removed the tables that it still lacks.
            if catalog.publication.is_none() {
                for table in &catalog.tables {
                    self.known.oids.insert(table.rule.name(), INVALID_OID);
                }
            }
            catalog = self.catalog().await?;
        }
        for table in &catalog.tables {
            let name = table.rule.name();
            let description = &table.description;
            if description.is_published {
                self.known.oids.insert(name, description.oid);
            } else if let Some(entry) = self.unpublished.get(&description.oid)
                && let Some(problem) = &entry.problem
            {
                catalog.problems.insert(name, problem.clone());
            }
        }
        self.known.removed.clone_from(&catalog.removed);
        permit.send(catalog);
        self.last_ended = ended;
        Ok(())
    }

    async fn catalog(&mut self) -> Result<CatalogSnapshot> {
        let connection = self.session.get(self.config).await?;
        self.known.exclusions = self.exclusions.borrow().clone();
        let mut catalog = CatalogSnapshot::take(connection, self.config, &self.known).await?;
        // A listed table that has become unlogged is already reported as missing.
        if self.config.selection.rules.is_empty() {
            catalog.add_unlogged(connection, &self.known.oids).await?;
        }
        Ok(catalog)
    }

    /// Adds the missing tables to the publication, and returns whether it has added any.
    async fn publish(&mut self, catalog: &CatalogSnapshot) -> Result<bool> {
        let mut earlier = std::mem::take(&mut self.unpublished);
        let now = Instant::now();
        let mut has_added = false;
        for table in catalog.unpublished() {
            let description = &table.description;
            // Wait one interval first, because a migration may be about to publish the table itself.
            let first = Unpublished {
                next_try: now + INTERVAL,
                problem: None,
            };
            let mut entry = earlier.remove(&description.oid).unwrap_or(first);
            if now >= entry.next_try {
                let connection = self.session.get(self.config).await?;
                entry = match catalog.check(description, self.config) {
                    Ok(()) => {
                        let added =
                            publication::add(connection, self.config, &[description], Run::Later)
                                .await;
                        let Err(error) = added else {
                            has_added = true;
                            continue;
                        };
                        Unpublished {
                            next_try: now + RETRY_PUBLISHING,
                            problem: Some(format!("{error:#}")),
                        }
                    }
                    Err(error) => Unpublished {
                        next_try: now,
                        problem: Some(error.to_string()),
                    },
                };
            }
            self.unpublished.insert(description.oid, entry);
        }
        Ok(has_added)
    }
}
