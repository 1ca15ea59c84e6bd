//! Table copies in chunks, while the application keeps writing.

use rivven_test_support::bounds;
use rivven_test_support::depth;
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::support::cdc::{Cdc, LARGE, is_stale, sorted, waits_for};
use crate::support::postgres::PASSWORD;
use crate::support::process::Process;

fn state_topic() -> String {
    let hash = crc32fast::hash(b"cdc.events\0postgres\0rivven_slot");
    format!("rivven-connect-state.in.{hash:08x}")
}

/// Runs `sql` in a transaction that stays open until the table `go` has the row `step`.
pub(super) async fn hold(cdc: &Cdc, sql: &str, step: u32) -> Process {
    let sql = format!(
        "DO $$ BEGIN {sql}; PERFORM pg_advisory_xact_lock({step});
        WHILE NOT EXISTS (SELECT FROM go WHERE step = {step}) LOOP PERFORM pg_sleep(0.05); END LOOP; END $$"
    );
    let session = Process::start(cdc.database.psql(&sql), Signal::KILL);
    let is_open =
        format!("EXISTS(SELECT FROM pg_locks WHERE locktype = 'advisory' AND objid = {step})");
    cdc.database.wait_for(&is_open).await;
    session
}

#[tokio::test]
async fn a_copy_resumes_at_its_last_chunk_without_missing_rows_whose_key_changed() {
    // In this collation the keys are not in the order of their bytes. A large row stops the copy.
    let mut cdc = Cdc::start(&format!(
        r#"CREATE TABLE t (v text, n int, name text COLLATE "en-x-icu", large text, PRIMARY KEY (name, n));
        INSERT INTO t SELECT 'old', n, name, CASE WHEN n = 1 THEN {LARGE} END
            FROM generate_series(1, 40) n, unnest(ARRAY['a', 'B''\', 'c', 'D']) name;
        UPDATE t SET v = repeat('x', 9000000) WHERE (name, n) = ('c', 2);
        CREATE TABLE users (email text PRIMARY KEY, v text); ALTER TABLE users REPLICA IDENTITY FULL;
        INSERT INTO users SELECT 'private' || n + 100, '' FROM generate_series(1, 99) n;
        INSERT INTO users VALUES ('private999', repeat('x', 9000000))"#
    ))
    .await;
    let tables = json!(["t", { "table": "users", "column_masks": { "email": "*" } }]);
    let mut worker = cdc.worker(&tables, &json!({}));
    is_stale(&worker, "public.t", "its copy has failed").await;
    is_stale(&worker, "public.users", "its copy has failed").await;
    assert_eq!(worker.process.terminate().await, Some(0));
    let earlier = cdc.broker.copy_volume();
    cdc.database.sql(
        "UPDATE t SET v = 'new' WHERE name = 'c' AND n < 3;
        UPDATE t SET name = 'a', n = 0 WHERE (name, n) = ('D', 1);
        UPDATE t SET name = 'e' WHERE name = 'a' AND n IN (1, 2);
        DELETE FROM t WHERE n = 7",
    );
    worker.process.restart();
    worker
        .assert_error("in", "running", "cannot copy public.users")
        .await;
    cdc.converges("t").await;
    assert_eq!(cdc.count("t", "truncate").await, 0);
    let events = cdc.events("t").await;
    let has_key = |event: &&Value| event["data"]["name"] == "a" && event["data"]["n"] == "9";
    assert_eq!(events.iter().filter(has_key).count(), 1);
    let everything = format!("{:?}", cdc.broker.records(&state_topic()).await)
        + &worker.get("/health").await.1
        + &worker.process.log();
    assert!(everything.contains("cursor") && !everything.contains("private"));

    // Simulate a kill between publishing the chunks and saving their checkpoint.
    worker.process.kill();
    cdc.broker.put_back(&earlier, &state_topic()).await;
    // The whole old row would be too large to publish.
    cdc.database
        .sql("ALTER TABLE users REPLICA IDENTITY DEFAULT");
    cdc.database.sql("DELETE FROM users WHERE v <> ''; DELETE FROM t WHERE n = 8; UPDATE t SET n = -n WHERE name = 'c'");
    worker.process.restart();
    cdc.database.published().await;
    cdc.converges("t").await;
    cdc.converges_to("users", "SELECT '*' AS email, v FROM users")
        .await;
}

#[tokio::test]
async fn a_blocked_copy_reports_the_cause_while_streaming_continues() {
    let mut cdc = Cdc::start(
        "CREATE TABLE t (id int PRIMARY KEY, v int); INSERT INTO t VALUES (1, 0);
        CREATE TABLE u (LIKE t INCLUDING ALL); CREATE TABLE go (step int)",
    )
    .await;
    // Commits that wait for a synchronous standby are streamed, but stay invisible to queries.
    cdc.database
        .sql("ALTER SYSTEM SET synchronous_standby_names = 'absent'");
    cdc.database
        .sql("ALTER SYSTEM SET synchronous_commit = local");
    cdc.database.process.restart();
    let database = &cdc.database;
    database.wait_for("true").await;
    let streams = async |id: u32| {
        database.sql(&format!("INSERT INTO t VALUES ({id})"));
        cdc.converges("t").await;
    };

    let _open = hold(&cdc, "INSERT INTO u VALUES (1)", 1).await;
    let mut worker = cdc.worker(&json!(["t"]), &json!({}));
    waits_for(&worker, "the end of transaction").await;
    database.sql("INSERT INTO go VALUES (1)");
    database.published().await;
    assert_eq!(worker.process.terminate().await, Some(0));

    // This row was written before its table was published, so only the copy can bring it.
    let _open = hold(&cdc, "INSERT INTO u VALUES (2)", 2).await;
    let mut worker = cdc.worker(&json!(["t", "u"]), &json!({}));
    let report = waits_for(&worker, "the end of transaction").await;
    assert_eq!(report["copy"]["table"], "public.u");
    streams(2).await;
    database.sql("INSERT INTO go VALUES (2)");
    database.wait_for("count(*) = 2 FROM u").await;
    cdc.converges("u").await;

    let update = database.psql("SET synchronous_commit = on; UPDATE u SET v = 1");
    let mut update = Process::start(update, Signal::KILL);
    cdc.converges_to("u", "SELECT id, 1 AS v FROM u").await;
    assert_eq!(worker.process.terminate().await, Some(0));
    assert_eq!(worker.exec(&["copy", "in", "u"]).await.0, 0);
    worker.process.restart();
    waits_for(&worker, "the end of transaction").await;
    assert_eq!(database.sql("SELECT count(v) FROM u"), "0");
    database
        .sql("SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep'");
    assert_eq!(update.exit_code().await, Some(0));
    database.published().await;
    cdc.converges("u").await;
}

async fn large_copy(identity: &str) {
    let in_other_suites = depth::size((1500, 30), (20_000, 100), (100_000, 1000));
    let (narrow, wide) = bounds::limit((1_000_000, 1000), in_other_suites);
    // The wide rows begin in the middle of a chunk, after the chunk size has adapted to narrow rows.
    let cdc = Cdc::start(&format!(
        "CREATE TABLE t (id int, v int, body text COMPRESSION lz4);
        INSERT INTO t SELECT n, 0, md5(n::text) FROM generate_series(1, {narrow}) n;
        INSERT INTO t SELECT {narrow} + n, 0, repeat('x', 200000) FROM generate_series(1, {wide}) n;
        {identity}; ANALYZE t;
        CREATE TABLE stop (); CREATE TABLE waits (seconds float8)"
    ))
    .await;
    let application = "DO $$ DECLARE n int := 0; began timestamptz; BEGIN WHILE NOT EXISTS (SELECT FROM stop) LOOP
            n := n + 1; began := clock_timestamp();
            UPDATE t SET v = n WHERE id = n * 997 % 1000;
            COMMIT;
            IF n % 5 = 0 THEN ALTER TABLE t ALTER v SET DEFAULT 1; END IF;
            INSERT INTO waits VALUES (extract(epoch FROM clock_timestamp() - began));
            COMMIT;
            PERFORM pg_sleep(0.1);
        END LOOP; END $$";
    let mut application = Process::start(cdc.database.psql(application), Signal::KILL);
    let worker = cdc.worker(&json!(["t"]), &json!({}));
    if !depth::is_long() {
        // Pausing the broker simulates a long copy, which must hold no lock while it waits.
        worker.processed("in", 1).await;
        cdc.broker.process.signal(Signal::STOP);
        cdc.database.sql("ALTER TABLE t ADD added int");
        cdc.broker.process.signal(Signal::CONT);
    }
    // Wait in steps, so that each step has its own timeout.
    for count in (0..=narrow).step_by(10_000) {
        worker.processed("in", count).await;
    }
    cdc.database.published().await;
    cdc.database.sql("INSERT INTO stop DEFAULT VALUES");
    assert_eq!(application.exit_code().await, Some(0));
    let (peak, longest) = (
        worker.process.peak_mib(),
        cdc.database.sql("SELECT max(seconds) FROM waits"),
    );
    println!(
        "copy of {} rows: peak {peak} MiB, longest statement {longest} s",
        narrow + wide
    );
    assert!(peak < 128);
    assert!(
        worker
            .process
            .log()
            .contains(&format!("copied {} rows", narrow + wide))
    );
    if depth::is_long() {
        // A lock for the whole copy would block a statement for minutes.
        assert!(longest.parse::<f64>().unwrap() < bounds::limit(1.0, 20.0));
    } else {
        cdc.database.published().await;
        cdc.converges("t").await;
    }
}

/// Runs `ddl` while the copy of a table without a key waits for the broker. Returns how often it began again.
async fn alter_during_a_copy(grant: &str, ddl: &str) -> usize {
    // The masked values make the rows too large for one read, but keep the records small.
    let cdc = Cdc::start(&format!(
        "CREATE TABLE t (n int, pad text COMPRESSION lz4) PARTITION BY LIST ((n % 2));
        CREATE TABLE even PARTITION OF t FOR VALUES IN (0) WITH (fillfactor = 10);
        CREATE TABLE odd PARTITION OF t DEFAULT;
        ALTER TABLE t REPLICA IDENTITY FULL; ALTER TABLE even REPLICA IDENTITY FULL; ALTER TABLE odd REPLICA IDENTITY FULL;
        INSERT INTO t SELECT n, repeat('x', CASE WHEN n > 200 THEN 20000 END) FROM generate_series(1, 3000) n;
        CREATE PUBLICATION rivven_pub FOR TABLE t WITH (publish_via_partition_root);
        CREATE USER reader REPLICATION PASSWORD $q${PASSWORD}$q$; GRANT {grant} ON t TO reader"
    ))
    .await;
    let tables = json!([{ "table": "t", "column_masks": { "pad": "*" } }]);
    let worker = cdc.worker(&tables, &json!({ "user": "reader" }));
    worker.process.logs("copying the rows").await;
    worker.processed("in", 1).await;
    cdc.broker.process.signal(Signal::STOP);
    cdc.database.sql(&format!(
        "SET lock_timeout = '10s'; DELETE FROM t WHERE n IN (1, 2990); {ddl}"
    ));
    cdc.broker.process.signal(Signal::CONT);
    cdc.database.published().await;
    cdc.converges_to("t", "SELECT n, '*' AS pad FROM t").await;
    cdc.count("t", "truncate").await
}

#[tokio::test]
async fn ddl_does_not_wait_for_a_copy_without_a_key() {
    let ddl = "ALTER TABLE t ADD added int; UPDATE t SET n = -n WHERE n IN (2, 2999)";
    assert_eq!(alter_during_a_copy("SELECT", ddl).await, 0);
}

mod benchmark {
    use super::*;

    #[tokio::test]
    async fn a_large_copy_runs_in_bounded_memory_without_blocking_statements() {
        large_copy("ALTER TABLE t ADD PRIMARY KEY (id)").await;
    }
}

mod long {
    use super::*;

    #[tokio::test]
    async fn copies_match_their_tables_despite_concurrent_writes_and_kills() {
        let cdc = Cdc::start(&format!(
        "CREATE TABLE keyed (id int PRIMARY KEY, v int, large text);
        INSERT INTO keyed SELECT n, 0, CASE WHEN n % 10 = 0 THEN {LARGE} END FROM generate_series(1, 400) n;
        CREATE TABLE added (v int);
        CREATE TABLE hidden (id int PRIMARY KEY, v int);
        INSERT INTO hidden SELECT generate_series(1, 100), 0;
        ALTER TABLE hidden REPLICA IDENTITY FULL;
        CREATE TABLE keyless AS SELECT n % 20 AS v FROM generate_series(1, 60) n;
        ALTER TABLE added REPLICA IDENTITY FULL; ALTER TABLE keyless REPLICA IDENTITY FULL;
        CREATE TABLE stop ()"
    ))
    .await;
        let writer = "DO $$ DECLARE n int := 0; BEGIN WHILE NOT EXISTS (SELECT FROM stop) LOOP
            n := n + 1;
            UPDATE keyed SET v = n WHERE id = n * 30 % 400;
            UPDATE keyed SET id = -id WHERE abs(id) = n * 70 % 410 + n % 2;
            INSERT INTO added VALUES (n);
            UPDATE hidden SET v = n WHERE id = 100 - n % 30;
            UPDATE keyless SET v = n % 20 WHERE ctid = (SELECT min(ctid) FROM keyless WHERE v = n % 7);
            COMMIT;
            PERFORM pg_sleep(0.02 + coalesce(least(max(pg_current_wal_lsn() - write_lsn) / 1e5, 0.5), 0))
                FROM pg_stat_replication;
        END LOOP; END $$";
        let mut writer = Process::start(cdc.database.psql(writer), Signal::KILL);
        let tables = ["added", "keyed", "keyless"];
        let hidden = json!({ "table": "hidden", "exclude_columns": ["id"] });
        let mut worker = cdc.worker(&json!(["added", "keyed", "keyless", hidden]), &json!({}));
        cdc.database.published().await;
        for records in [1, 100, 300] {
            for table in ["keyed", "keyless"] {
                assert_eq!(worker.exec(&["copy", "in", table]).await.0, 0);
            }
            worker.process.restart();
            worker.processed("in", records).await;
        }
        cdc.database.published().await;
        cdc.database.sql("INSERT INTO stop DEFAULT VALUES");
        assert_eq!(writer.exit_code().await, Some(0));
        cdc.database.published().await;
        for table in tables {
            cdc.converges(table).await;
        }
        cdc.converges_to("hidden", "SELECT v FROM hidden").await;
        // This table's only copy had no `truncate`, so duplicated rows would remain.
        let rows = cdc.database.sql("SELECT count(*) FROM added");
        let mut inserts = cdc.events("added").await;
        inserts.retain(|it| it["event_type"] == "insert");
        assert_eq!(sorted(&inserts).len().to_string(), rows);
    }

    #[tokio::test]
    async fn a_copy_without_a_key_begins_again_after_a_rewrite() {
        alter_during_a_copy("SELECT", "ALTER TABLE t ALTER pad TYPE varchar(20000)").await;
    }

    #[tokio::test]
    async fn a_copy_without_a_key_gives_way_to_ddl_if_it_needs_one_query() {
        alter_during_a_copy("SELECT (n, pad)", "ALTER TABLE t ADD CHECK (true)").await;
    }

    mod benchmark {
        use super::*;

        #[tokio::test]
        async fn a_large_copy_without_a_key_runs_in_bounded_memory_without_blocking_statements() {
            large_copy("ALTER TABLE t REPLICA IDENTITY FULL; CREATE INDEX ON t (id)").await;
        }
    }
}
