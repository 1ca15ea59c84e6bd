//! Polls the server's catalog and state, even while the stream waits for the broker.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Error, Result};
use tokio::sync::mpsc::Sender;

use super::catalog::{Known, Survey};
use super::config::Config;
use super::connection::{LOCKED, code};
use super::login::Lazy;
use super::publication;
use super::snapshot::Snapshot;
use crate::connector::Context;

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

pub(crate) struct Watcher<'a> {
    config: &'a Config,
    session: Lazy,
    known: Known,
    /// The transactions that had ended at the last survey.
    last_ended: Option<EndedTransactions>,
    /// The tables to add to the publication, by OID.
    unpublished: BTreeMap<u32, Unpublished>,
}

impl<'a> Watcher<'a> {
    pub(crate) fn new(config: &'a Config, known: Known) -> Self {
        Self {
            config,
            session: Lazy::default(),
            known,
            last_ended: None,
            unpublished: BTreeMap::new(),
        }
    }

    /// Sends catalog surveys until the server shuts down. The caller must then disconnect, because the
    /// shutdown waits until all changes are published, which can take a whole broker outage.
    pub(crate) async fn run(mut self, context: &Context, surveys: Sender<Survey>) -> Error {
        let mut failures = 0;
        loop {
            let started = Instant::now();
            match self.look(&surveys).await {
                Ok(()) => failures = 0,
                Err(error) if code(&error) == SHUTTING_DOWN => {
                    tokio::time::sleep(GRACE).await;
                    return error;
                }
                Err(error) if code(&error) == LOCKED => {}
                Err(error) => {
                    self.session = Lazy::default();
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

    async fn look(&mut self, surveys: &Sender<Survey>) -> Result<()> {
        let snapshot = Snapshot::take(self.session.get(self.config).await?).await?;
        let ended = Some(EndedTransactions {
            xmax: snapshot.next,
            in_progress: snapshot.open,
        });
        let is_unchanged = ended == self.last_ended && self.unpublished.is_empty();
        let Some(permit) = surveys.try_reserve().ok().filter(|_| !is_unchanged) else {
            return Ok(());
        };
        let mut survey = self.survey().await?;
        if self.publish(&survey).await? {
            // The publication is new, so no user can have removed the tables that it still lacks.
            if survey.publication.is_none() {
                for table in &survey.tables {
                    self.known.insert(table.rule.name(), INVALID_OID);
                }
            }
            survey = self.survey().await?;
        }
        for table in &survey.tables {
            let (name, description) = (table.rule.name(), &table.description);
            if description.is_published {
                self.known.insert(name, description.oid);
            } else if let Some(entry) = self.unpublished.get(&description.oid)
                && let Some(problem) = &entry.problem
            {
                survey.problems.insert(name, problem.clone());
            }
        }
        permit.send(survey);
        self.last_ended = ended;
        Ok(())
    }

    async fn survey(&mut self) -> Result<Survey> {
        let connection = self.session.get(self.config).await?;
        let mut survey = Survey::take(connection, self.config, &self.known).await?;
        // A listed table is missed anyway.
        if self.config.selection.rules.is_empty() {
            survey.add_unlogged(connection, &self.known).await?;
        }
        Ok(survey)
    }

    /// Returns whether it has added a table to the publication.
    async fn publish(&mut self, survey: &Survey) -> Result<bool> {
        let mut earlier = std::mem::take(&mut self.unpublished);
        let (now, mut has_added) = (Instant::now(), false);
        for table in survey.unpublished() {
            let description = &table.description;
            // Wait one interval first, because a migration may be about to publish the table itself.
            let first = Unpublished {
                next_try: now + INTERVAL,
                problem: None,
            };
            let mut entry = earlier.remove(&description.oid).unwrap_or(first);
            if now >= entry.next_try {
                let connection = self.session.get(self.config).await?;
                entry = match survey.check(description, self.config) {
                    Ok(()) => {
                        let added =
                            publication::add(connection, self.config, &[description], false).await;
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
