//! Ordinary database work beside a source that has only a login, a mask and exclusions, with the smallest sinks.
//! Many histories run together, each on tables of its own, while the worker is stopped or killed at random.
//!
//! | Oracle | Rule |
//! |---|---|
//! | nothing leaks | No hidden value reaches the topic, also not in lower case or inside a row's text |
//! | nothing is harmed | Each statement ends as it does on a twin database without the source |
//! | nothing is wrong | Each destination equals the table, or the status reports the table, and not needlessly |

mod history;
mod oracles;

use std::time::{Duration, Instant};

use fastrand::Rng;
use rivven_test_support::wait::eventually;
use rivven_test_support::{depth, seed};
use serde_json::{Value, json};

use self::history::{History, Kind, Step};
use super::{Database, Engine, PATIENCE, TOPIC, log};
use crate::support::broker::Broker;
use crate::support::destinations::Destinations;
use crate::support::lake::Readers;
use crate::support::worker::Worker;

/// More would make each look at the lake slow.
const HISTORIES_PER_RUN: usize = 60;
const POSTGRES_SETUP: &str = "CREATE SCHEMA shop; ALTER DATABASE postgres SET search_path = shop;
    CREATE SCHEMA repack; ALTER EXTENSION plpgsql ADD SCHEMA repack";

async fn campaign(engine: Engine, start_database: impl AsyncFn() -> Database) {
    let mut rng = Rng::with_seed(seed::seed(1));
    let kinds = Kind::all(engine);
    let count = depth::size(kinds.len(), HISTORIES_PER_RUN, 300);
    let all: Vec<_> = kinds.into_iter().cycle().take(count).collect();
    for kinds in all.chunks(HISTORIES_PER_RUN) {
        let history =
            |(number, kind): (usize, &Kind)| History::random(rng.fork(), engine, *kind, number);
        let histories = kinds.iter().enumerate().map(history).collect();
        let broker = Broker::start().await;
        let databases = [start_database().await, start_database().await];
        let mut run = Run::start(rng.fork(), histories, broker, databases).await;
        while run.histories.iter().any(|it| !it.steps.is_empty()) {
            run.round().await;
        }
        run.judge().await;
    }
}

struct Run {
    rng: Rng,
    histories: Vec<History>,
    worker: Worker,
    is_stopped: bool,
    /// The number of tables that were created to see that the source has caught up.
    markers: u32,
    readers: Readers,
    destinations: Destinations,
    broker: Broker,
    database: Database,
    /// It gets the same statements, and has no source.
    twin: Database,
}

impl Run {
    async fn start(
        mut rng: Rng,
        histories: Vec<History>,
        broker: Broker,
        databases: [Database; 2],
    ) -> Self {
        let setup: Vec<_> = histories.iter().flat_map(|it| it.setup.clone()).collect();
        log(&setup);
        for database in &databases {
            if let Database::Postgres(server) = database {
                server.sql(POSTGRES_SETUP);
            }
            assert_eq!(database.run(&setup).await, [""; 0]);
        }
        let [database, twin] = databases;
        let excluded = histories.iter().filter(|it| it.kind.is_excluded());
        let excluded: Value = excluded.map(|it| format!("shop.{}", it.table)).collect();
        let mut source =
            database.source(&json!([{ "table": "*", "column_masks": { "email": "***" } }]));
        source["config"]["exclude_tables"] = excluded;
        broker.create(TOPIC, rng.u32(1..4)).await;
        let destinations = Destinations::start().await;
        let config = json!({ "sources": { "in": source }, "sinks": destinations.sinks(TOPIC) });
        let mut run = Self {
            worker: Worker::start(&broker, config),
            readers: destinations.lake.readers(),
            is_stopped: false,
            markers: 0,
            rng,
            histories,
            destinations,
            broker,
            database,
            twin,
        };
        run.worker.running("in").await;
        run.catch_up().await;
        run
    }

    /// Runs some steps of each history, and then stops, kills or awaits the source.
    async fn round(&mut self) {
        let mut statements = Vec::new();
        for history in &mut self.histories {
            for _ in 0..self.rng.usize(1..8) {
                match history.steps.pop_front_if(|it| matches!(it, Step::Run(_))) {
                    Some(Step::Run(step)) => statements.extend(step),
                    _ => break,
                }
            }
        }
        log(&statements);
        let (errors, expected) =
            tokio::join!(self.database.run(&statements), self.twin.run(&statements));
        assert_eq!(expected, [""; 0], "a history is invalid");
        assert_eq!(errors, expected, "the source harms the application");
        let is_waiting = |it: &History| !matches!(it.steps.front(), Some(Step::Run(_)));
        match self.rng.u8(..4) {
            0 if !self.histories.iter().all(is_waiting) => {}
            1 if !self.is_stopped => {
                println!("kill the worker");
                self.worker.process.restart();
            }
            _ => {
                self.catch_up().await;
                for history in &mut self.histories {
                    history
                        .steps
                        .pop_front_if(|it| matches!(it, Step::AwaitSource));
                }
                // The stop saves what the source has seen, which a kill in the next round could otherwise lose.
                println!("stop the worker");
                assert_eq!(self.worker.process.terminate().await, Some(0));
                self.is_stopped = true;
                if self.rng.bool() {
                    self.resume().await;
                }
            }
        }
    }

    async fn resume(&mut self) {
        if std::mem::take(&mut self.is_stopped) {
            println!("start the worker");
            self.worker.process.restart();
            self.worker.running("in").await;
        }
    }

    /// Waits until the source has captured a table that is newer than all statements so far, and has no copy left.
    async fn catch_up(&mut self) {
        self.resume().await;
        self.markers += 1;
        let marker = format!("marker{}", self.markers);
        let statements = [
            format!("CREATE TABLE {marker} (id int PRIMARY KEY, n int)"),
            format!("INSERT INTO {marker} VALUES (1, 1)"),
        ];
        self.database.execute(&statements).await;
        let stream = format!("shop.{marker}");
        eventually(&marker, async || {
            let report = self.worker.reports("in", |_| true).await;
            assert_ne!(report["status"], "failed", "{report}");
            let events = self.broker.events(TOPIC, 0).await;
            let is_end =
                |it: &Value| it["stream"] == stream && it["metadata"]["copy"]["end"] == true;
            report["copy"].is_null() && events.iter().any(is_end)
        })
        .await;
    }

    async fn judge(&mut self) {
        self.catch_up().await;
        self.assert_nothing_leaks().await;
        let (tables, began) = (self.tables().await, Instant::now());
        loop {
            let faults = self.faults(&tables).await;
            if faults.is_empty() {
                break;
            }
            assert!(began.elapsed() < PATIENCE, "{}", faults.join("\n"));
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        self.assert_nothing_leaks().await;
        self.assert_no_needless_snapshot().await;
    }
}

#[tokio::test]
async fn postgres() {
    campaign(Engine::Postgres, async || {
        Database::start(Engine::Postgres).await
    })
    .await;
}

#[tokio::test]
async fn mariadb() {
    campaign(Engine::Mariadb, async || {
        Database::start(Engine::Mariadb).await
    })
    .await;
}

mod long {
    mod with_mysql {
        use super::super::*;

        #[tokio::test]
        async fn mysql() {
            campaign(Engine::Mysql, async || Database::start(Engine::Mysql).await).await;
        }
    }

    mod with_postgres_18 {
        use super::super::*;
        use crate::support::certificate::Certificate;
        use crate::support::postgres::{Postgres, programs_of_18};

        /// Only this version sends generated columns.
        #[tokio::test]
        async fn postgres_18() {
            let start = async || {
                Database::Postgres(
                    Postgres::start_with(programs_of_18(), Certificate::new(), "").await,
                )
            };
            campaign(Engine::Postgres, start).await;
        }
    }
}
