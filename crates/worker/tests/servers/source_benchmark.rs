//! The speed of a copy and of a stream. The suite of benchmarks runs the full form, which needs release
//! builds (`RIVVEN_WORKER`, `RIVVEN_RELEASED_BROKER`) and an idle machine.

use std::collections::HashSet;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use chrono::{DateTime, Utc};
use futures::future::join_all;
use rivven_protocol::{BatchRecord, MessageData, Request, Response};
use rivven_test_support::proxy::Proxy;
use rivven_test_support::wait::in_time;
use rivven_test_support::{bounds, wire};
use rustix::process::Signal;
use serde_json::{Value, json};
use tokio::net::TcpStream;

use crate::benchmark::MAX_MIB;
use crate::support::backup::Archive;
use crate::support::broker::{Broker, Client};
use crate::support::lake::Lake;
use crate::support::packs::unpack;
use crate::support::postgres::Postgres;
use crate::support::process::{Process, output};
use crate::support::relay::accepted;
use crate::support::worker::Worker;

const COLUMNS: &str = "(id serial PRIMARY KEY, customer_id int, note text)";
const MAX_PACKING_MIB: u64 = 64;
const TICK_MS: u32 = 100;
const BARE_CONNECTIONS: usize = 90;
const TMPFS_MAGIC: rustix::fs::FsWord = 0x0102_1994;

#[derive(Clone, Copy, PartialEq)]
enum Work {
    Copy,
    /// With this `ordering`.
    Stream(&'static str),
}

/// The seconds that plain broker connections need for `count` such records. Each publishes a share.
async fn bare_seconds(
    broker: &Broker,
    (topic, partitions): (&str, u32),
    records: &[MessageData],
    count: u32,
) -> f64 {
    let mut parts = Vec::new();
    for (index, partition) in (0..BARE_CONNECTIONS).zip((0..partitions).cycle()) {
        let part = records.iter().cycle().take(count as usize);
        let part = part.skip(index).step_by(BARE_CONNECTIONS);
        let part = part.map(|record| BatchRecord {
            key: record.key.clone(),
            value: record.value.clone(),
        });
        parts.push((accepted(broker).await, partition, part.collect::<Vec<_>>()));
    }
    let started = Instant::now();
    let publish = parts
        .into_iter()
        .map(async |(mut client, partition, part)| {
            for batch in part.chunks(100) {
                let request = Request::PublishBatch {
                    topic: topic.into(),
                    partition: Some(partition),
                    records: batch.to_vec(),
                    leader_epoch: None,
                };
                let response = client.request(&request).await;
                assert!(matches!(response, Response::PublishedBatch { .. }));
            }
        });
    join_all(publish).await;
    started.elapsed().as_secs_f64()
}

/// Changes a second that PostgreSQL sends to a client that stores nothing.
fn recvlogical_rate(database: &Postgres, rows: u32) -> f64 {
    database.sql(&format!(
        "CREATE TABLE bare {COLUMNS}; CREATE PUBLICATION bare FOR TABLE bare"
    ));
    database.sql("SELECT pg_create_logical_replication_slot('bare', 'pgoutput')");
    insert(database, "bare", rows);
    let end = database.sql("SELECT pg_current_wal_flush_lsn()");
    let psql = database.psql("");
    let arguments: Vec<_> = psql.get_args().collect();
    let mut command = Command::new(Path::new(psql.get_program()).with_file_name("pg_recvlogical"));
    for pair in arguments.windows(2) {
        if pair[0] == "-h" || pair[0] == "-p" {
            command.args(pair);
        }
    }
    command
        .args([
            "-Upostgres",
            "-dpostgres",
            "--start",
            "--no-loop",
            "-f/dev/null",
        ])
        .args(["--slot=bare", "--option=proto_version=1"])
        .arg("--option=publication_names=bare")
        .arg(format!("--endpos={end}"));
    let started = Instant::now();
    output(&mut command);
    f64::from(rows) / started.elapsed().as_secs_f64()
}

/// Inserts rows in transactions of 100.
fn insert(database: &Postgres, table: &str, rows: u32) {
    database.sql(&format!(
        "DO $$ BEGIN FOR i IN 1..{rows} / 100 LOOP
            INSERT INTO {table} (customer_id, note) SELECT n, md5(n::text) FROM generate_series(1, 100) n;
            COMMIT;
        END LOOP; END $$"
    ));
}

fn rows_or(default: u32) -> u32 {
    std::env::var("RIVVEN_BENCHMARK_ROWS").map_or(default, |rows| rows.parse().unwrap())
}

/// Creates a table and its topic, and returns their source. `RIVVEN_BENCHMARK_TYPES` sets `include_types`.
async fn prepare(broker: &Broker, database: &Postgres, table: &str, partitions: u32) -> Value {
    database.sql(&format!("CREATE TABLE {table} {COLUMNS}"));
    broker.create(table, partitions).await;
    let mut source = database.source(&json!([table]));
    source["topic"] = json!(table);
    source["config"]["slot_name"] = json!(table);
    source["config"]["publication_name"] = json!(table);
    if let Ok(has_types) = std::env::var("RIVVEN_BENCHMARK_TYPES") {
        source["config"]["include_types"] = json!(has_types.parse::<bool>().unwrap());
    }
    source
}

/// The processor time of the database's sessions that have ended.
fn sessions_cpu_seconds(database: &Postgres) -> f64 {
    let file = database.sql("SELECT pg_read_file('postmaster.pid')");
    let path = format!("/proc/{}/stat", file.lines().next().unwrap());
    let stat = std::fs::read_to_string(path).unwrap();
    // `cutime` and `cstime`, in hundredths of a second.
    let ticks = stat.split(' ').skip(15).take(2);
    ticks.map(|it| it.parse::<f64>().unwrap()).sum::<f64>() / 100.0
}

struct Run {
    rate: f64,
    peak_mib: u64,
    /// Where the time went.
    details: String,
    records: Vec<MessageData>,
}

/// Times a worker from its start until the broker has the last row. The topic is named after the table.
/// `baseline` runs right before and right after the worker.
async fn run(
    (broker, address): (&Broker, SocketAddr),
    database: &Postgres,
    source: &Value,
    table: &str,
    rows: u32,
    mut baseline: impl AsyncFnMut(),
) -> Run {
    baseline().await;
    let before = [broker.process.cpu_seconds(), sessions_cpu_seconds(database)];
    let started = Utc::now().timestamp_millis();
    // With the default number of connections.
    let config =
        json!({ "broker": { "bootstrap_servers": [address] }, "sources": { "in": source } });
    let mut worker = Worker::start(broker, config);
    worker.processed("in", rows.into()).await;
    worker.reports("in", |it| it["copy"].is_null()).await;
    database.published().await;
    let of_worker = worker.process.cpu_seconds();
    let of_broker = broker.process.cpu_seconds() - before[0];
    let peak_mib = worker.process.peak_mib();
    assert_eq!(worker.process.terminate().await, Some(0));
    baseline().await;

    let mut records = broker.records(table).await;
    let id = |record: &MessageData| {
        let event: Value = serde_json::from_slice(&record.value).unwrap();
        event["data"]["id"].as_str().unwrap().to_owned()
    };
    let ids: HashSet<_> = records.iter().map(id).collect();
    let of_database = sessions_cpu_seconds(database) - before[1];
    let count = database.sql(&format!("SELECT count(*) FROM {table}"));
    assert_eq!(
        (ids.len(), records.len().to_string()),
        (records.len(), count)
    );
    records.retain(|record| record.timestamp >= started);
    let mut times: Vec<_> = records.iter().map(|record| record.timestamp).collect();
    times.sort_unstable();
    let (first, ended) = (times[0] - started, times[times.len() - 1]);
    let gap = times.windows(2).map(|it| it[1] - it[0]).max().unwrap();
    Run {
        details: format!(
            "first record after {first} ms, longest pause {gap} ms; CPU of the worker {of_worker:.2} s, of PostgreSQL {of_database:.2} s, of the broker {of_broker:.2} s"
        ),
        rate: f64::from(rows) * 1000.0 / f64::from(u32::try_from(ended - started).unwrap()),
        peak_mib,
        records,
    }
}

/// Times a worker on a new table and topic.
async fn measure(
    (broker, address): (&Broker, SocketAddr),
    database: &Postgres,
    (table, partitions): (&str, u32),
    work: Work,
    rows: u32,
    baseline: impl AsyncFnMut(),
) -> Run {
    let mut source = prepare(broker, database, table, partitions).await;
    if let Work::Stream(ordering) = work {
        source["config"]["ordering"] = json!(ordering);
        // The first run copies the table, so that the second one streams.
        insert(database, table, 100);
        run(
            (broker, address),
            database,
            &source,
            table,
            100,
            async || (),
        )
        .await;
    }
    insert(database, table, rows);
    let run = run((broker, address), database, &source, table, rows, baseline).await;
    database
        .wait_for("NOT bool_or(active) FROM pg_replication_slots")
        .await;
    // Otherwise autovacuum would read the table during a later measurement.
    database.sql(&format!(
        "SELECT pg_drop_replication_slot('{table}'); DROP TABLE {table}"
    ));
    run
}

fn median(values: impl IntoIterator<Item = f64>) -> f64 {
    let mut values = Vec::from_iter(values);
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

/// Returns the medians of the worker's rate, the bare rate and their ratio, and the peak memory.
async fn compare(
    broker: &Broker,
    database: &Postgres,
    (name, partitions): (&str, u32),
    work: Work,
    (pairs, rows): (u32, u32),
) -> ([f64; 3], u64) {
    let (at, sample) = ((broker, broker.address), format!("{name}{partitions}"));
    let sample = measure(at, database, (&sample, partitions), work, 100, async || ()).await;
    let (mut results, mut records, mut peak_mib) = (Vec::new(), sample.records, 0);
    for pair in 0..pairs {
        let table = format!("{name}{partitions}{pair}");
        let (topic, mut seconds, mut cpu) = (format!("{table}b"), Vec::new(), 0.0);
        broker.create(&topic, partitions).await;
        // The speed of a shared machine drifts, so half of the records come before the worker's run.
        let half = async || {
            cpu -= broker.process.cpu_seconds();
            seconds.push(bare_seconds(broker, (&topic, partitions), &records, rows / 2).await);
            cpu += broker.process.cpu_seconds();
        };
        let run = measure(at, database, (&table, partitions), work, rows, half).await;
        let (rate, bare) = (run.rate, f64::from(rows) / seconds.iter().sum::<f64>());
        println!("{table}: worker {rate:.0}/s, {}", run.details);
        println!("{table}: bare {bare:.0}/s, in {seconds:.1?} s; CPU of the broker {cpu:.2} s");
        (records, peak_mib) = (run.records, peak_mib.max(run.peak_mib));
        results.push([rate, bare, rate / bare]);
    }
    let medians = [0, 1, 2].map(|column| median(results.iter().map(|it| it[column])));
    (medians, peak_mib)
}

/// A broker on a disk behind its proxy, and a database.
struct Site {
    broker: Broker,
    proxy: Proxy,
    database: Postgres,
}

impl Site {
    async fn source(&self, table: &str, packs: bool) -> Value {
        let mut source = prepare(&self.broker, &self.database, table, 1).await;
        source["config"]["pack_changes"] = json!(packs);
        source
    }

    fn worker(&self, source: &Value, sinks: &Value) -> Worker {
        let broker = json!({ "bootstrap_servers": [self.proxy.address] });
        let config = json!({ "broker": broker, "sources": { "in": source }, "sinks": sinks });
        Worker::start(&self.broker, config)
    }

    /// A worker that has made its first copy.
    async fn streaming(&self, source: &Value, sinks: &Value) -> Worker {
        let worker = self.worker(source, sinks);
        self.database.published().await;
        worker
    }

    /// Stops a worker, and returns its peak memory.
    async fn finish(&self, mut worker: Worker, table: &str) -> u64 {
        let peak_mib = worker.process.peak_mib();
        assert_eq!(worker.process.terminate().await, Some(0));
        let is_free = "NOT bool_or(active) FROM pg_replication_slots";
        self.database.wait_for(is_free).await;
        self.database.sql(&format!(
            "SELECT pg_drop_replication_slot('{table}'); DROP TABLE {table}"
        ));
        peak_mib
    }

    /// The rate from a worker's start until the broker has acknowledged all rows, and the peak memory.
    async fn rate(&self, table: &str, is_copy: bool, packs: bool, rows: u32) -> (f64, u64) {
        let (source, sinks) = (self.source(table, packs).await, json!({}));
        if !is_copy {
            let mut first = self.streaming(&source, &sinks).await;
            assert_eq!(first.process.terminate().await, Some(0));
        }
        insert(&self.database, table, rows);
        let (started, before) = (Instant::now(), self.broker.process.cpu_seconds());
        let worker = self.worker(&source, &sinks);
        // The usual wait pauses for up to a tenth of the time so far, which would count as the worker's.
        let processed = async || worker.reports("in", |_| true).await["events_processed"].as_u64();
        // Each tenth has its own time limit, because all rows take minutes on a slow disk.
        for tenth in 1..=10 {
            in_time(async {
                while processed().await < Some(u64::from(rows) * tenth / 10) {
                    tokio::time::sleep(Duration::from_millis(20)).await;
                }
            })
            .await;
        }
        let seconds = started.elapsed().as_secs_f64();
        let request = wire::bounds(table, 0);
        let Response::OffsetBounds {
            latest: records, ..
        } = self.broker.request(request).await
        else {
            panic!("no bounds of {table}")
        };
        println!(
            "{table}: {rows} rows in {records} records and {seconds:.2} s; CPU of the worker {:.2} s, of the broker {:.2} s",
            worker.process.cpu_seconds(),
            self.broker.process.cpu_seconds() - before
        );
        (f64::from(rows) / seconds, self.finish(worker, table).await)
    }

    /// Inserts `count` rows at each tick, until it has done so `ticks` times.
    fn writer(&self, table: &str, count: u32, ticks: u32) -> Process {
        let statement = format!(
            "DO $$ DECLARE began timestamptz := clock_timestamp(); BEGIN FOR i IN 1..{ticks} LOOP
                PERFORM pg_sleep_until(began + i * interval '{TICK_MS} ms');
                INSERT INTO {table} (customer_id, note) SELECT n, md5(n::text) FROM generate_series(1, {count}) n;
                COMMIT;
            END LOOP; END $$"
        );
        Process::start(self.database.psql(&statement), Signal::KILL)
    }

    /// The median of the milliseconds from the commit of a lone change until a consumer has it.
    async fn latency(&self, table: &str, packs: bool) -> f64 {
        let source = self.source(table, packs).await;
        let worker = self.streaming(&source, &json!({})).await;
        let mut client = Client(TcpStream::connect(self.proxy.address).await.unwrap());
        let (_writer, mut times, mut next) = (self.writer(table, 1, 15), Vec::new(), 0);
        while times.len() < 15 {
            let request = wire::consume(table, 0, next);
            let Response::Messages { messages } = client.request(&request).await else {
                panic!("cannot read {table}")
            };
            for change in messages.into_iter().flat_map(unpack) {
                next = change.offset + 1;
                let event: Value = serde_json::from_slice(&change.value).unwrap();
                let committed: DateTime<Utc> =
                    event["timestamp"].as_str().unwrap().parse().unwrap();
                times.push((Utc::now() - committed).as_seconds_f64() * 1000.0);
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        self.finish(worker, table).await;
        median(times)
    }

    /// Writes at `rate` for `seconds`, beside a backup. Returns the most rows that were in the table but
    /// not in the lake, for each third of that time, and the peak memory.
    async fn backlog(&self, rate: u32, seconds: u32) -> ([u64; 3], u64) {
        let (lake, archive, table) = (Lake::start().await, Archive::new(), "lake");
        let (mut source, mut sink) = (self.source(table, true).await, lake.sink(table));
        source["config"]["include_types"] = json!(true);
        sink["config"]["flush_interval_secs"] = json!(1);
        let worker = self.streaming(&source, &json!({ "out": sink })).await;
        let mut backup = archive.follow_at(self.proxy.address);
        let (count, ticks) = (rate * TICK_MS / 1000, seconds * 1000 / TICK_MS);
        let (_writer, started) = (self.writer(table, count, ticks), Instant::now());
        let mut most = [0; 3];
        while let Some(most) = most.get_mut(third(started, seconds)) {
            let due = (started.elapsed() * rate).as_secs();
            let stored = worker.reports("out", |_| true).await["events_processed"].as_u64();
            *most = due.saturating_sub(stored.unwrap()).max(*most);
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        worker.processed("out", (count * ticks).into()).await;
        backup.assert_running();
        (most, self.finish(worker, table).await)
    }
}

fn third(started: Instant, seconds: u32) -> usize {
    usize::try_from((started.elapsed() * 3 / seconds).as_secs()).unwrap()
}

mod long {
    use super::*;

    #[tokio::test]
    async fn a_packing_source_is_many_times_as_fast_in_the_same_order() {
        let broker = Broker::start_on_disk().await;
        let site = Site {
            proxy: Proxy::start(env!("CARGO_BIN_EXE_rivven-worker"), &broker, &[]).await,
            broker,
            database: Postgres::start("").await,
        };
        let is_full = bounds::are_exact();
        let (pairs, rows) = if is_full {
            (5, rows_or(200_000))
        } else {
            (1, 2000)
        };
        let mut lines = vec![
            "| Work | Without | With `pack_changes` | Ratio | Peak memory | With ten times the rows |".to_owned(),
            "|---|---|---|---|---|---|".to_owned(),
        ];
        let (mut holds, mut ordered) = (true, 0.0);
        // Without packs, a run has fewer rows, so that it takes about as long.
        for (name, is_copy, share, target) in [("stream", false, 100, 45.0), ("copy", true, 8, 5.0)]
        {
            let (mut results, mut peak_mib) = (Vec::new(), 0);
            for pair in 0..pairs {
                let few = (rows / share).next_multiple_of(100);
                let (plain, _) = site
                    .rate(&format!("{name}{pair}"), is_copy, false, few)
                    .await;
                let (packed, mib) = site
                    .rate(&format!("{name}{pair}p"), is_copy, true, rows)
                    .await;
                results.push([plain, packed, packed / plain]);
                peak_mib = peak_mib.max(mib);
            }
            let (_, large_mib) = site.rate(name, is_copy, true, rows * 10).await;
            let [plain, packed, ratio] =
                [0, 1, 2].map(|at| median(results.iter().map(|it| it[at])));
            holds &= ratio >= target && peak_mib.max(large_mib) < MAX_PACKING_MIB;
            ordered = if is_copy { ordered } else { plain };
            lines.push(format!("| {name} | {plain:.0}/s | {packed:.0}/s | {ratio:.2} | {peak_mib} MiB | {large_mib} MiB |"));
        }
        let mut times = Vec::new();
        for pair in 0..pairs {
            let plain = site.latency(&format!("lone{pair}"), false).await;
            let packed = site.latency(&format!("lone{pair}p"), true).await;
            times.push([plain, packed, packed / plain]);
        }
        let [plain, packed, ratio] = [0, 1, 2].map(|at| median(times.iter().map(|it| it[at])));
        holds &= ratio < 1.5;
        lines.push(format!(
            "| a lone change | {plain:.1} ms | {packed:.1} ms | {ratio:.2} | | |"
        ));
        println!("\n{}", lines.join("\n"));

        let rate: u32 = format!("{:.0}0", ordered * 2.0).parse().unwrap();
        let (rate, seconds) = if is_full { (rate, 45) } else { (100, 3) };
        let (most, peak_mib) = site.backlog(rate, seconds).await;
        println!(
            "{rate} rows a second for {seconds} s: the lake lacks at most {most:?} rows in each third; peak memory {peak_mib} MiB"
        );
        // A batch waits for up to a second.
        holds &= most[2] <= most[0] + u64::from(rate) && peak_mib < MAX_PACKING_MIB;
        assert!(holds || !is_full, "a target of performance.md is missed");
    }

    #[tokio::test]
    async fn sources_publish_about_as_fast_as_plain_broker_connections() {
        let is_full = bounds::are_exact();
        let rows = rows_or(if is_full { 240_000 } else { 200 });
        let (broker, database) = (Broker::start_on_disk().await, Postgres::start("").await);
        let is_in_memory = rustix::fs::statfs(broker.data.path()).unwrap().f_type == TMPFS_MAGIC;
        assert!(!(is_full && is_in_memory), "/var/tmp must be on a disk");
        let mut lines = vec![
        "| Work | Partitions | Rows | Runs | Worker | 90 bare connections | Ratio | Peak memory |"
            .to_owned(),
        "|---|---|---|---|---|---|---|---|".to_owned(),
    ];
        let mut holds = true;
        for partitions in [1, 6] {
            for (name, title, work, rows, target) in [
                ("copy", "copy", Work::Copy, rows.min(80_000), 0.8),
                (
                    "stream",
                    "stream, `ordering: row`",
                    Work::Stream("row"),
                    rows,
                    0.9,
                ),
            ] {
                let pairs = if is_full { 5 } else { 1 };
                let ([rate, bare, ratio], peak_mib) =
                    compare(&broker, &database, (name, partitions), work, (pairs, rows)).await;
                holds &= ratio >= bounds::limit(target, target / 3.0) && peak_mib < MAX_MIB;
                lines.push(format!("| {title} | {partitions} | {rows} | {pairs} | {rate:.0}/s | {bare:.0}/s | {ratio:.2} | {peak_mib} MiB |"));
            }
        }
        for partitions in [1, 6, 24].into_iter().filter(|_| is_full) {
            let (table, rows) = (format!("ordered{partitions}"), 1000 * (partitions + 1));
            let (at, work) = ((&broker, broker.address), Work::Stream("partition"));
            let Run { rate, peak_mib, .. } =
                measure(at, &database, (&table, partitions), work, rows, async || ()).await;
            holds &= peak_mib < MAX_MIB;
            lines.push(format!("| stream, `ordering: partition` | {partitions} | {rows} | 1 | {rate:.0}/s | | | {peak_mib} MiB |"));
        }
        println!("\n{}", lines.join("\n"));
        println!("pg_recvlogical: {:.0}/s", recvlogical_rate(&database, rows));
        assert!(
            holds || !is_full,
            "a stream must reach a ratio of 0.9 and a copy 0.8, with less than {MAX_MIB} MiB"
        );
    }

    #[tokio::test]
    async fn a_source_is_about_as_fast_through_the_proxy() {
        let is_full = bounds::are_exact();
        let (pairs, rows) = if is_full {
            // Many short pairs, because the speed of a shared disk changes within seconds.
            (15, rows_or(12_000))
        } else {
            (1, 200)
        };
        let broker = Broker::start_on_disk().await;
        let proxy = Proxy::start(env!("CARGO_BIN_EXE_rivven-worker"), &broker, &[]).await;
        let (database, mut ratios) = (Postgres::start("").await, Vec::new());
        for pair in 0..pairs {
            let (mut rates, mut seconds) = ([0.0; 2], [[0.0; 2]; 2]);
            for side in [pair % 2, 1 - pair % 2] {
                let (table, address) = (
                    &format!("orders{pair}{side}"),
                    [broker.address, proxy.address][side],
                );
                let cpu = || [&broker.process, &proxy.process].map(Process::cpu_seconds);
                let (before, work) = (cpu(), Work::Stream("row"));
                let run = measure(
                    (&broker, address),
                    &database,
                    (table, 1),
                    work,
                    rows,
                    async || (),
                )
                .await;
                rates[side] = run.rate;
                seconds[side] = [0, 1].map(|index| cpu()[index] - before[index]);
            }
            let ([bare, proxied], [of_broker, of_proxy]) = (rates, seconds[1]);
            println!(
                "bare {bare:.0} rows/s, proxy {proxied:.0} rows/s; CPU of the proxy {of_proxy:.2} s, of the broker behind it {of_broker:.2} s"
            );
            ratios.push(proxied / bare);
        }
        let (median, peak) = (median(ratios), proxy.process.peak_kib());
        println!(
            "{rows} rows with `ordering: row`: ratio {median:.2} (median of {pairs}), peak RSS of the proxy {peak} KiB"
        );
        assert!(peak < 32 * 1024 && (!is_full || median >= bounds::limit(0.9, 0.3)));
    }
}
