//! Random tables, statements, DDL, edits of the settings, copies, kills and failovers. After each round,
//! the replayed topic and the lake must have the rows that a new pipeline with those settings would give,
//! or the source must report why they do not.
//!
//! `PROPTEST_RNG_SEED` repeats the statements and kills of a run, but not their timing.

mod database;
mod ddl;
mod grammar;
mod hidden;
mod lake;
mod marks;
mod new_broker;
mod ordinary;
mod replay;
mod settings;
mod steps;
mod table;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use fastrand::Rng;
use rivven_test_support::depth;
use rivven_test_support::wait::eventually;
use serde_json::{Value, json};

pub(crate) use self::database::Database;
pub(crate) use self::replay::replay;
use self::settings::{Settings, TOPICS};
pub(crate) use self::table::Engine;
use self::table::{Table, pick};
use crate::support::backup::Archive;
use crate::support::broker::Broker;
use crate::support::lake::{Lake, Readers};
use crate::support::relay::Service;
use crate::support::worker::Worker;

const TOPIC: &str = TOPICS[0];
const TABLES: usize = 3;
/// The table whose column `k` can be masked.
const MASKED: usize = 2;
/// How long a table may differ, because a source notices some DDL only at its next look.
const PATIENCE: Duration = Duration::from_mins(3);

async fn campaign(engine: Engine) {
    let given = std::env::var("PROPTEST_RNG_SEED").ok();
    let first = given.map_or(1, |seed| seed.parse::<u64>().unwrap());
    // An even seed publishes all tables, so a search always includes one.
    let last = depth::size(first, first, first.next_multiple_of(2));
    for seed in first..=last {
        println!("{engine:?}, PROPTEST_RNG_SEED={seed}");
        let mut run = Run::start(engine, seed).await;
        // Loads the views.
        run.check().await;
        assert!(
            run.lake.contains("small").await,
            "a search of the lake must find published values"
        );
        assert_eq!(
            run.replace_broker().await,
            0,
            "the first copies must replace the rows"
        );
        if depth::is_long() {
            let forms = grammar::shuffled(&mut run.rng, engine);
            run.alter_in_forms(forms).await;
        }
        for round in 0..depth::size(1, 6, 12) {
            println!("round {round}");
            run.round().await;
            for _ in 0..2 {
                run.migrate_hidden_column().await;
            }
            // Replicas read the whole log, so later rounds have fewer failovers.
            if round % 6 < 2 {
                run.fail_over(round % 2 == 1).await;
            }
        }
        run.check().await;
        run.replace_broker().await;
        if engine != Engine::Postgres {
            run.import_tablespace().await;
        }
    }
}

/// A sample of the forms that only the long campaign runs in full.
async fn alter_computed_values(engine: Engine) {
    let mut run = Run::start(engine, rivven_test_support::seed::seed(1)).await;
    run.check().await;
    let forms = grammar::with_computed_values(&mut run.rng, engine);
    run.alter_in_forms(forms).await;
}

struct Run {
    rng: Rng,
    tables: Vec<Table>,
    settings: Settings,
    worker: Worker,
    broker: Broker,
    database: Database,
    service: Service,
    readers: Readers,
    lake: Lake,
    /// The forms of `ALTER TABLE` that are drawn next.
    forms: Vec<&'static str>,
    /// The migrations of hidden columns that are drawn next.
    migrations: Vec<hidden::Migration>,
}

impl Run {
    async fn start(engine: Engine, seed: u64) -> Self {
        let (broker, database) = (Broker::start().await, Database::start(engine).await);
        let (mut rng, mut tables, settings) = (Rng::with_seed(seed), Vec::new(), Settings::first());
        for index in 0..TABLES {
            let table = Table::random(&mut rng, engine, &format!("t{index}"), index == MASKED);
            let statements = [table.create(), vec![table.insert(&mut rng, ddl::ROWS)]].concat();
            log(&statements);
            database.execute(&statements).await;
            tables.push(table);
        }
        if engine == Engine::Postgres {
            database
                .execute(&[grammar::POSTGRES_SETUP.to_owned()])
                .await;
            // Only such a publication lets a whole table become unlogged.
            if seed.is_multiple_of(2) {
                let all = "CREATE PUBLICATION rivven_pub FOR ALL TABLES WITH (publish_via_partition_root)";
                database.execute(&[all.to_owned()]).await;
            }
        }
        let mut source = database.source(&Value::Null);
        for (name, value) in settings
            .config(engine, database.schema())
            .as_object()
            .unwrap()
        {
            source["config"][name] = value.clone();
        }
        let service = Service::start(database.address(), &mut source["config"]).await;
        source["topic_config"] = json!({ "partitions": rng.u8(1..4) });
        source["config"]["ordering"] = json!(pick(&mut rng, &["partition", "row"]));
        let lake = Lake::start().await;
        let mut sink = lake.merging_sink("cdc.*");
        sink["config"]["compression"] = json!("none");
        let config = json!({ "sources": { "in": source }, "sinks": { "out": sink } });
        Self {
            worker: Worker::start(&broker, config),
            readers: lake.readers(),
            lake,
            service,
            forms: Vec::new(),
            migrations: Vec::new(),
            rng,
            tables,
            settings,
            broker,
            database,
        }
    }

    fn stream(&self, index: usize) -> String {
        format!("{}.{}", self.database.schema(), self.tables[index].name)
    }

    async fn report(&self) -> Value {
        let report = self.worker.reports("in", |_| true).await;
        assert_ne!(report["status"], "failed", "{report}");
        report
    }

    fn transactions(&mut self, count: usize) -> Vec<String> {
        let transaction = |_| table::transaction(&mut self.rng, &self.tables);
        (0..count).flat_map(transaction).collect()
    }

    async fn round(&mut self) {
        for _ in 0..4 {
            let index = self.rng.usize(..TABLES);
            let (others, mut statements) = (self.transactions(6), Vec::new());
            let choice = self.rng.u8(..6);
            match choice {
                0 if self.settings.rules[index].is_selected => self.copy(index).await,
                0 | 1 => {}
                _ => {
                    statements =
                        ddl::random(&mut self.rng, &mut self.tables[index], index == MASKED);
                }
            }
            log(&statements);
            // The other session fails where the DDL comes first.
            tokio::join!(
                self.database.execute(&statements),
                self.database.run(&others)
            );
            if choice == 0 || self.rng.bool() {
                self.kill().await;
            }
            if self.rng.u8(..3) == 0 {
                self.edit().await;
            }
            let writes = self.transactions(6);
            self.write(&writes).await;
        }
        self.rebuild().await;
        // At rest, so that no other reason for a copy hides a change that the source has missed.
        self.check().await;
        for index in 0..TABLES {
            self.alter(index).await;
        }
        self.check().await;
        for _ in 0..3 {
            self.edit().await;
            self.check().await;
        }
        self.verify_while_writing().await;
    }

    /// Takes the broker back to a backup. The source publishes the rest again, in the other form.
    async fn rebuild(&mut self) {
        let (archive, writes) = (Archive::new(), self.transactions(8));
        archive.create(&self.broker);
        self.write(&writes).await;
        self.worker.exec(&["verify", "in", &self.stream(0)]).await;
        self.worker.process.kill();
        archive.rebuild(&mut self.broker).await;
        self.settings.packs ^= true;
        println!("rebuild; with packs: {}", self.settings.packs);
        let edit = json!({ "pack_changes": self.settings.packs });
        self.worker.edit(&edit);
    }

    /// Edits the settings while the application writes, and perhaps takes that back.
    async fn edit(&mut self) {
        let (before, engine) = (self.settings.clone(), self.tables[0].engine);
        let must_revert = self.settings.edit(&mut self.rng, engine);
        self.restart().await;
        if must_revert || self.rng.u8(..3) == 0 {
            // Otherwise the revert comes wherever the source happens to be.
            if self.rng.bool() {
                self.worker.exec(&["verify", "in", &self.stream(0)]).await;
            }
            self.settings = before;
            self.restart().await;
        }
    }

    /// Stops or kills the worker, and starts it with the present settings.
    async fn restart(&mut self) {
        self.settings.packs = self.rng.bool();
        let config = self
            .settings
            .config(self.tables[0].engine, self.database.schema());
        let (is_killed, writes) = (self.rng.bool(), [(); 2].map(|()| self.transactions(4)));
        println!("edit, after a kill: {is_killed}; {config}");
        self.write(&writes[0]).await;
        // A worker that does not answer yet has no handler for the signal.
        self.report().await;
        if !is_killed {
            assert_eq!(self.worker.process.terminate().await, Some(0));
        }
        self.worker.edit(&config);
        self.write(&writes[1]).await;
        if self.rng.u8(..3) == 0 {
            self.kill().await;
        }
    }

    fn selected(&self) -> Vec<usize> {
        (0..TABLES)
            .filter(|index| self.settings.rules[*index].is_selected)
            .collect()
    }

    async fn alter_in_forms(&mut self, forms: Vec<&'static str>) {
        self.forms = forms;
        while !self.forms.is_empty() {
            for index in 0..TABLES.min(self.forms.len()) {
                self.alter(index).await;
            }
            self.check().await;
        }
    }

    async fn alter(&mut self, index: usize) {
        if self.forms.is_empty() {
            self.forms = grammar::shuffled(&mut self.rng, self.tables[index].engine);
        }
        let form = self.forms.pop().unwrap();
        if grammar::needs_partitions(form) && self.tables[index].partitions.is_none() {
            self.recreate(index, true).await;
        }
        for step in grammar::steps(&mut self.rng, form, &mut self.tables[index]) {
            self.run_step(index, step).await;
        }
    }

    async fn recreate(&mut self, index: usize, is_partitioned: bool) {
        let table = &mut self.tables[index];
        let (engine, name) = (table.engine, table.name.clone());
        loop {
            *table = Table::random(&mut self.rng, engine, &name, index == MASKED);
            if table.partitions.is_some() == is_partitioned {
                break;
            }
        }
        let rows = vec![table.insert(&mut self.rng, ddl::ROWS)];
        let statements = [vec![format!("DROP TABLE {name}")], table.create(), rows].concat();
        log(&statements);
        self.database.execute(&statements).await;
        self.check().await;
    }

    /// Takes a table back to an earlier file. This comes after all failovers, because a replica lacks the file.
    async fn import_tablespace(&mut self) {
        // MariaDB cannot import a partitioned table.
        self.recreate(0, false).await;
        let name = self.tables[0].name.clone();
        let files = self.database.export(&name).await;
        let delete = format!("DELETE FROM {name} WHERE id % 3 = 0");
        self.database.execute(&[delete]).await;
        self.check().await;
        let alter = |what| [format!("ALTER TABLE {name} {what} TABLESPACE")];
        log(&[alter("DISCARD"), alter("IMPORT")].concat());
        self.database.execute(&alter("DISCARD")).await;
        for (path, content) in files {
            std::fs::write(path, content).unwrap();
        }
        self.database.execute(&alter("IMPORT")).await;
        self.check().await;
    }

    async fn fail_over(&mut self, has_loss: bool) {
        println!("fail over; with a loss: {has_loss}");
        let Some(new) = self.database.fork(has_loss).await else {
            return println!("no failover, because the replica cannot apply the log");
        };
        if has_loss {
            let lost = self.tables[0].insert(&mut self.rng, 40);
            self.database.execute(&[lost]).await;
            // Waits until the source has published them.
            self.worker.exec(&["verify", "in", &self.stream(0)]).await;
        }
        self.service.move_to(new.address());
        self.database = new;
        let writes = self.transactions(6);
        self.write(&writes).await;
        if has_loss {
            println!("{}", self.worker.start_over("in").await);
        }
    }

    async fn write(&self, statements: &[String]) {
        for error in self.database.run(statements).await {
            let is_expected = ["uplicate", "transaction is aborted", "savepoint \"s\""];
            assert!(is_expected.iter().any(|it| error.contains(it)), "{error}");
        }
    }

    /// Returns when the source has begun.
    async fn copy(&self, index: usize) {
        let stream = self.stream(index);
        println!("copy {stream}");
        // Waits for the source, so that the next record belongs to this copy.
        self.worker.exec(&["verify", "in", &stream]).await;
        let before = self.report().await["events_processed"].as_u64();
        let (code, text) = self.worker.exec(&["copy", "in", &stream]).await;
        assert_eq!(code, 0, "{text}");
        let has_begun =
            |it: &Value| it["copy"].is_object() || it["events_processed"].as_u64() > before;
        self.worker.reports("in", has_begun).await;
    }

    async fn kill(&mut self) {
        let (is_broker, rows) = (self.rng.u8(..3) == 0, self.rng.u64(..2));
        // A running copy is killed before or after its first chunk.
        let is_due = |it: &Value| it["copy"]["rows"].as_u64().is_none_or(|done| done >= rows);
        let copy = &self.worker.reports("in", is_due).await["copy"];
        if is_broker {
            println!("kill the broker; copy: {copy}");
            self.broker.restart().await;
        } else {
            println!("kill the worker; copy: {copy}");
            self.worker.process.restart();
        }
    }

    /// Waits until the replay of this test, `verify` and the readers of the lake find all tables equal.
    async fn check(&mut self) {
        let mut since = None;
        loop {
            let (code, text) = self.worker.exec(&["verify", "in"]).await;
            let (mut differences, report) = (self.differences().await, self.report().await);
            if code == 0 && differences.is_empty() {
                for index in self.selected() {
                    let table = (&self.tables[index], &self.settings.rules[index]);
                    // A folder that the table has left may keep a part of a copy, and is never merged.
                    let folder = format!("{}/{}", table.1.topic, self.stream(index));
                    eventually("the merge", async || self.lake.is_merged_in(&folder).await).await;
                    differences
                        .extend(lake::differences(&mut self.readers, &self.database, table).await);
                }
            }
            if let Some(first) = differences.first() {
                println!("not yet: {first}");
            }
            if code == 0 && differences.is_empty() {
                return;
            }
            let of_sink = self.worker.reports("out", |_| true).await;
            for index in self.selected() {
                let lists = [&report, &of_sink].map(|it| it["stale_tables"].as_array());
                let mut stale = lists.into_iter().flatten().flatten();
                if let Some(stale) = stale.find(|it| it["table"] == self.stream(index)) {
                    println!("reported: {stale}");
                    self.copy(index).await;
                }
            }
            assert!(
                since.get_or_insert_with(Instant::now).elapsed() < PATIENCE,
                "{text}\n{}\n{report}",
                differences.join("\n")
            );
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }

    async fn differences(&self) -> Vec<String> {
        let (mut records, mut all) = (BTreeMap::new(), Vec::new());
        for topic in TOPICS {
            records.insert(topic, self.broker.records(topic).await);
        }
        self.assert_hidden(records.values().flatten()).await;
        for index in self.selected() {
            let (table, rule) = (&self.tables[index], &self.settings.rules[index]);
            let mut columns = vec!["id", "big", "k"];
            columns.extend(table.columns.iter().map(|column| column.0));
            let topic = replay(&records[rule.topic], &self.stream(index), &columns);
            let rows = rule.apply(&columns, self.database.rows(table, &columns).await);
            let found = replay::differences(rows, topic);
            all.extend(
                found
                    .iter()
                    .map(|row| format!("{} {columns:?}: {row}", table.name)),
            );
        }
        all
    }

    /// The tables are equal, so any difference that `verify` reports is a write in flight.
    async fn verify_while_writing(&mut self) {
        let batches: Vec<_> = (0..8).map(|_| self.transactions(4)).collect();
        let write = async {
            for batch in &batches {
                self.write(batch).await;
                // Spreads the writes over the steps of `verify`.
                tokio::time::sleep(Duration::from_millis(150)).await;
            }
        };
        let ((code, text), ()) = tokio::join!(self.worker.exec(&["verify", "in"]), write);
        assert_ne!(code, 1, "{text}");
    }
}

fn log(statements: &[String]) {
    for statement in statements {
        let end = statement.find(" VALUES (").unwrap_or(statement.len());
        println!("{}", &statement[..end]);
    }
}

#[tokio::test]
async fn postgres() {
    campaign(Engine::Postgres).await;
}

#[tokio::test]
async fn mariadb() {
    campaign(Engine::Mariadb).await;
}

#[tokio::test]
async fn mariadb_with_generated_columns_time_zones_and_modes() {
    alter_computed_values(Engine::Mariadb).await;
}

mod long {
    mod with_mysql {
        use crate::generated::{Engine, alter_computed_values, campaign};

        #[tokio::test]
        async fn mysql_with_generated_columns_time_zones_and_modes() {
            alter_computed_values(Engine::Mysql).await;
        }

        #[tokio::test]
        async fn mysql() {
            campaign(Engine::Mysql).await;
        }
    }
}
