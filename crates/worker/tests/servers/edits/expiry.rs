//! Sources whose old checkpoints the operator deletes.

use std::ops::Range;
use std::time::{Duration, Instant};

use rivven_protocol::Response;
use rivven_test_support::wait::eventually;
use rivven_test_support::wire;
use serde_json::{Value, json};

use super::Case;
use super::migrations::masking;
use crate::generated::{Database, Engine};
use crate::support::backup::Archive;
use crate::support::broker::Broker;
use crate::support::cdc::is_stale;
use crate::support::operator::Operator;
use crate::support::worker::Worker;

const INTERVAL: Duration = Duration::from_millis(100);
const MISSING: &str = "checkpoint is missing";

/// A broker with small segments, and a database whose table `t` has a column to mask.
struct Site {
    broker: Broker,
    database: Database,
}

impl Site {
    async fn start(engine: Engine, period: Duration) -> (Self, Operator) {
        let (operator, broker) = Operator::start(period).await;
        let database = Database::start(engine).await;
        let site = Self { broker, database };
        site.case().sql("CREATE TABLE @t (id int PRIMARY KEY, v text, email text); INSERT INTO @t VALUES (1, 'a', 'classified')").await;
        (site, operator)
    }

    fn case(&self) -> Case<'_> {
        Case {
            broker: &self.broker,
            database: &self.database,
            name: "aged",
        }
    }

    /// Like the default, it writes its attachments twice in the `period` for which checkpoints are kept.
    fn worker(&self, period: Duration, sinks: &Value) -> Worker {
        let mut source = self.case().source(&masking("@t", &["email"]));
        source["config"]["include_types"] = json!(true);
        if self.case().is_postgres() {
            source["config"]["replay_window_secs"] = json!(period.as_secs());
        }
        let intervals = format!("{},{}", INTERVAL.as_millis(), period.as_millis() / 2);
        let config = json!({ "sources": { "in": source }, "sinks": sinks });
        Worker::with_environment(
            &self.broker,
            config,
            &[("RIVVEN_TEST_CHECKPOINT_MILLIS", &intervals)],
        )
    }

    async fn checkpoints(&self) -> Range<u64> {
        let request = wire::bounds(&self.case().state_topic(), 0);
        match self.broker.request(request).await {
            Response::OffsetBounds { earliest, latest } => earliest..latest,
            other => panic!("{other:?}"),
        }
    }

    /// Keeps the source busy until the operator has deleted all that its topic has now.
    async fn outlive_checkpoints(&self) {
        let (end, mut count) = (self.checkpoints().await.end, 0);
        eventually("the expiry of checkpoints", async || {
            count += 1;
            self.case()
                .sql(&format!("UPDATE @t SET v = '{count}' WHERE id = 1"))
                .await;
            self.checkpoints().await.start >= end
        })
        .await;
    }

    async fn restore_into_new_broker(&mut self) {
        let (archive, before) = (Archive::new(), self.checkpoints().await);
        archive.create(&self.broker);
        self.broker.lose_volume();
        self.broker.restart().await;
        archive.restore_into(&self.broker);
        assert!(self.checkpoints().await.end < before.end);
    }
}

async fn restores_a_trimmed_topic(engine: Engine) {
    const PERIOD: Duration = Duration::from_secs(1);
    let (mut site, operator) = Site::start(engine, PERIOD).await;
    let mut worker = site.worker(PERIOD, &json!({}));
    site.case().verify(&worker, 0).await;
    site.outlive_checkpoints().await;
    drop(operator);
    let mut last = (0, Instant::now());
    eventually("an idle source to write nothing", async || {
        let end = site.checkpoints().await.end;
        if end != last.0 {
            last = (end, Instant::now());
        }
        last.1.elapsed() > 3 * PERIOD
    })
    .await;

    // The attachments have moved with their checkpoint. Only they tell that `mail` has the masked values.
    assert_eq!(worker.process.terminate().await, Some(0));
    site.restore_into_new_broker().await;
    let case = site.case();
    case.sql("UPDATE @t SET v = 'b'; ALTER TABLE @t RENAME COLUMN email TO mail")
        .await;
    worker.process.restart();
    worker
        .assert_error("in", "unhealthy", "may now be in \"mail\"")
        .await;
    case.edit(&mut worker, &masking("@t", &["mail"])).await;
    case.verify(&worker, 0).await;
    case.assert_hidden(&worker).await;
    assert!(!worker.process.log().contains(MISSING));

    // Now they are missing, and other attachments have their offsets.
    assert_eq!(worker.process.terminate().await, Some(0));
    let end = site.checkpoints().await.end;
    case.delete_attachments().await;
    site.restore_into_new_broker().await;
    let case = site.case();
    for _ in 0..end {
        case.store("attachment", &json!([{}])).await;
    }
    case.sql(
        "UPDATE @t SET v = 'c'; ALTER TABLE @t DROP mail; ALTER TABLE @t ADD more int DEFAULT 5",
    )
    .await;
    worker.edit(&case.settings(&json!({ "tables": ["@t"], "snapshot": { "mode": "never" } })));
    is_stale(&worker, &case.stream("t"), MISSING).await;
    case.has("t", &["c"]).await;
    case.edit(&mut worker, &json!({ "snapshot": { "mode": "initial" } }))
        .await;
    let is_repaired =
        |it: &Value| it["log_position"].is_string() && it["stale_tables"][0].is_null();
    worker.reports("in", is_repaired).await;
    case.verify(&worker, 0).await;
    case.assert_hidden(&worker).await;

    // A request that follows the renumbered checkpoint is not taken for an answered one.
    assert_eq!(worker.process.terminate().await, Some(0));
    case.delete_attachments().await;
    case.store("copy", &json!(case.stream("t"))).await;
    let copies = case.truncates("t").await;
    site.restore_into_new_broker().await;
    worker.edit(&json!({ "snapshot": { "mode": "never" } }));
    eventually("the copy", async || {
        site.case().truncates("t").await > copies
    })
    .await;
}

#[tokio::test]
async fn a_postgres_source_resumes_after_its_trimmed_topic_is_restored_into_a_running_broker() {
    Box::pin(restores_a_trimmed_topic(Engine::Postgres)).await;
}

#[tokio::test]
async fn a_mariadb_source_resumes_after_its_trimmed_topic_is_restored_into_a_running_broker() {
    Box::pin(restores_a_trimmed_topic(Engine::Mariadb)).await;
}

mod long {
    use rivven_test_support::seed::seed;

    use super::*;
    use crate::generated::replay;
    use crate::support::lake::Lake;

    const PERIOD: Duration = Duration::from_secs(12);
    const COLUMNS: [&str; 5] = ["id", "v", "email", "early", "late"];

    /// The writes to the table, and what they cost on the broker's disk.
    #[derive(Default)]
    struct Load {
        rows: u32,
        /// The largest size that each segment of the checkpoint topic has had.
        segments: std::collections::BTreeMap<std::path::PathBuf, u64>,
        /// For each period, the most bytes on disk, and all bytes that were written until its end.
        periods: Vec<(u64, u64)>,
    }

    impl Load {
        /// Each row soon stops changing, so that no later change hides a lost one.
        async fn run(&mut self, site: &Site, time: Duration) -> u64 {
            let (began, mut peak) = (Instant::now(), 0);
            let mut ticks = tokio::time::interval(2 * INTERVAL);
            while began.elapsed() < time {
                ticks.tick().await;
                self.rows += 1;
                let id = self.rows + 10;
                site.case()
                    .sql(&format!(
                        "INSERT INTO @t (id, v, email) VALUES ({id}, 'new', 'classified');\
                     UPDATE @t SET v = 'old' WHERE id = {id} - 1;\
                     DELETE FROM @t WHERE id = {id} - 5 AND id % 2 = 0"
                    ))
                    .await;
                peak = peak.max(self.measure(site));
            }
            peak
        }

        async fn run_periods(&mut self, site: &Site, count: usize) {
            for _ in 0..count {
                let peak = self.run(site, PERIOD).await;
                self.periods.push((peak, self.segments.values().sum()));
            }
        }

        fn measure(&mut self, site: &Site) -> u64 {
            let topic = site.broker.data.path().join(site.case().state_topic());
            let mut total = 0;
            for file in std::fs::read_dir(topic.join("partition-0")).unwrap() {
                let path = file.unwrap().path();
                let bytes = path.metadata().map_or(0, |it| it.len());
                let largest = self.segments.entry(path).or_default();
                *largest = bytes.max(*largest);
                total += bytes;
            }
            total
        }

        /// At the end, the disk has no more than the writes of the last three periods: one is
        /// kept, half of one precedes it for its attachments, and the rest is for segments and late checks.
        fn assert_bounded(&self) {
            println!(
                "bytes on disk and bytes written, by period: {:?}",
                self.periods
            );
            let [.., (_, earlier), _, _, (on_disk, written)] = self.periods[..] else {
                unreachable!()
            };
            assert!(on_disk <= written - earlier);
        }
    }

    async fn assert_equal(site: &Site, lake: &Lake) {
        let case = site.case();
        let query = format!(
            "SELECT concat_ws('|', id, v, '#', early, late) FROM {}",
            case.stream("t")
        );
        let mut expected: Vec<String> = match &site.database {
            Database::Postgres(server) => server.sql(&query).lines().map(str::to_owned).collect(),
            Database::Mysql(server) => server
                .rows(&query)
                .await
                .into_iter()
                .flatten()
                .flatten()
                .collect(),
        };
        expected.sort();
        let lines = |rows: Vec<Vec<Option<String>>>| {
            let values = rows.into_iter().map(|row| row.into_iter().flatten());
            let mut lines: Vec<_> = values.map(|it| it.collect::<Vec<_>>().join("|")).collect();
            lines.sort();
            lines
        };
        let records = site.broker.records(case.name).await;
        assert_eq!(
            lines(replay(&records, &case.stream("t"), &COLUMNS)),
            expected
        );
        site.broker.drained("tables", case.name).await;
        lake.merged().await;
        let (mut readers, folder) = (
            lake.readers(),
            format!("{}/{}", case.name, case.stream("t")),
        );
        for reader in ["view", "pyarrow"] {
            let rows = readers.read(reader, &folder).await.unwrap();
            let rows = rows
                .iter()
                .map(|row| COLUMNS.map(|it| row[it].clone()).into());
            assert_eq!(lines(rows.collect()), expected, "{reader}");
        }
        println!("topic and lake have the table's {} rows", expected.len());
    }

    async fn runs_for_ten_periods(engine: Engine) {
        let (mut site, mut operator) = Site::start(engine, PERIOD).await;
        let (lake, archive, mut load) = (Lake::start().await, Archive::new(), Load::default());
        operator.protect().await;
        let mut worker = site.worker(
            PERIOD,
            &json!({ "lake": lake.merging_sink(site.case().name) }),
        );
        site.case().verify(&worker, 0).await;
        archive.create(&site.broker);
        let follower = archive.follow(&site.broker);
        load.run_periods(&site, 1).await;
        site.case()
            .sql("ALTER TABLE @t ADD early int DEFAULT 4")
            .await;
        load.run_periods(&site, 1).await;
        let masked = json!({ "tables": [{ "table": "@t", "column_masks": { "email": "#" } }] });
        worker.edit(&site.case().settings(&masked));
        load.run_periods(&site, 1).await;
        operator.restart();
        load.run_periods(&site, 2).await;

        // The source must publish again what the backup lacks. It needs a copy only if that has a column
        // which is gone, because the backup also lacks the column's rule.
        let loses_rule = fastrand::Rng::with_seed(seed(1)).u8(..4) > 0;
        println!("the rebuild loses a rule: {loses_rule}");
        let copies = site.case().truncates("t").await;
        archive.create(&site.broker);
        drop(follower);
        let is_postgres = site.case().is_postgres();
        let with_window = |window: Duration| {
            let mut settings = masked.clone();
            if is_postgres {
                settings["replay_window_secs"] = json!(window.as_secs());
            }
            settings
        };
        if loses_rule {
            // On a busy machine this takes longer than a period, and the slot must keep its changes.
            let settings = with_window(100 * PERIOD);
            site.case().mask_for_a_while(&mut worker, &settings).await;
        }
        load.run(&site, PERIOD / 6).await;
        worker.process.kill();
        operator.rebuild(&archive, &mut site.broker).await;
        worker.edit(&site.case().settings(&with_window(PERIOD)));
        let first = site.checkpoints().await.start;
        assert!(first > 0, "the backup has only a trimmed topic");
        load.run_periods(&site, 1).await;
        assert_eq!(
            site.checkpoints().await.start,
            first,
            "the loss is not confirmed"
        );
        operator.confirm_loss().await;
        for _ in 0..4 {
            worker.process.restart();
            load.run_periods(&site, 1).await;
        }
        site.case().verify(&worker, 0).await;
        assert_eq!(site.case().truncates("t").await > copies, loses_rule);
        load.assert_bounded();

        // PostgreSQL does not log this migration, so only an attachment shows it.
        worker.process.kill();
        site.case()
            .sql("ALTER TABLE @t ADD late int DEFAULT 5")
            .await;
        worker.process.restart();
        site.outlive_checkpoints().await;
        site.case().verify(&worker, 0).await;
        assert_equal(&site, &lake).await;
        site.case().assert_hidden(&worker).await;
        assert!(!worker.process.log().contains(MISSING));
    }

    #[tokio::test]
    async fn the_checkpoints_of_a_postgres_source_stop_growing() {
        Box::pin(runs_for_ten_periods(Engine::Postgres)).await;
    }

    #[tokio::test]
    async fn the_checkpoints_of_a_mariadb_source_stop_growing() {
        Box::pin(runs_for_ten_periods(Engine::Mariadb)).await;
    }
}
