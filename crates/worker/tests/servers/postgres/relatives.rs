//! Tables whose rows pass from one name to another: partitions, children, and the tables of extensions.

use rivven_test_support::wait::eventually;
use serde_json::{Value, json};

use crate::support::cdc::{Cdc, is_stale};
use crate::support::worker::Worker;

const AUDIT: &str = "CREATE TABLE t (id int PRIMARY KEY);
    CREATE TABLE audit (id int PRIMARY KEY, note text) PARTITION BY LIST (id);
    CREATE TABLE audit_1 PARTITION OF audit FOR VALUES IN (1); INSERT INTO audit VALUES (1, 'classified');
    CREATE TABLE secrets (id int PRIMARY KEY, note text); INSERT INTO secrets VALUES (1, 'classified');
    CREATE TABLE base (id int PRIMARY KEY, note text);
    CREATE SCHEMA repack; ALTER EXTENSION plpgsql ADD SCHEMA repack";

impl Cdc {
    /// Waits until the source has captured a new table, and so has seen all earlier DDL.
    pub(super) async fn catches_up(&self, marker: &str) {
        self.database.sql(&format!(
            "CREATE TABLE {marker} (id int PRIMARY KEY); INSERT INTO {marker} VALUES (1)"
        ));
        self.converges(marker).await;
        self.database.published().await;
    }

    pub(super) fn is_published(&self, table: &str) -> bool {
        let sql = format!("SELECT 1 FROM pg_publication_tables WHERE tablename = '{table}'");
        !self.database.sql(&sql).is_empty()
    }
}

async fn stale_tables(worker: &Worker) -> Vec<String> {
    let report = worker.reports("in", |_| true).await;
    let stale = report["stale_tables"].as_array().into_iter().flatten();
    let name = |it: &Value| it["table"].as_str().unwrap().replace("public.", "");
    stale.map(name).collect()
}

/// Returns the worker, after the rows of the excluded tables have got other names.
async fn move_excluded_rows(cdc: &Cdc) -> Worker {
    let excluded = json!({ "exclude_tables": ["audit", "secrets", "base"] });
    let mut worker = cdc.worker(&json!([]), &excluded);
    worker.running("in").await;
    let database = &cdc.database;
    database.sql("CREATE TABLE audit_2 (LIKE audit INCLUDING ALL)");
    cdc.catches_up("first").await;
    assert!(cdc.is_published("audit_2"));
    // Each write follows its DDL at once, before the source can have polled the catalog.
    database.sql(
        "ALTER TABLE audit ATTACH PARTITION audit_2 FOR VALUES IN (2); INSERT INTO audit VALUES (2, 'classified');
        CREATE TABLE child (PRIMARY KEY (id)) INHERITS (base); INSERT INTO child VALUES (1, 'classified');
        CREATE TABLE parent (LIKE secrets INCLUDING ALL) PARTITION BY LIST (id);
        ALTER TABLE parent ATTACH PARTITION secrets DEFAULT; INSERT INTO parent VALUES (2, 'classified');
        CREATE TABLE repack.log (id int PRIMARY KEY, note text); INSERT INTO repack.log VALUES (1, 'classified')",
    );
    cdc.catches_up("second").await;
    // `audit_2` is listed too, until the catalog shows that it is no table of its own.
    eventually("only the new parent", async || {
        stale_tables(&worker).await == ["parent"]
    })
    .await;

    assert_eq!(worker.process.terminate().await, Some(0));
    database.sql(
        "ALTER TABLE audit DETACH PARTITION audit_1; ALTER TABLE audit DETACH PARTITION audit_2;
        ALTER TABLE child NO INHERIT base; UPDATE audit_2 SET id = id; UPDATE child SET id = id",
    );
    worker.process.restart();
    cdc.catches_up("third").await;
    assert_eq!(
        stale_tables(&worker).await,
        ["audit_1", "audit_2", "child", "parent"]
    );
    for table in [
        "audit", "audit_1", "audit_2", "secrets", "parent", "child", "log",
    ] {
        let records = json!(cdc.events(table).await).to_string();
        assert!(!records.contains("classified"), "{records}");
    }
    worker
}

#[tokio::test]
async fn excluded_rows_stay_out_under_the_name_of_a_relative_until_the_user_asks_for_them() {
    let cdc = Cdc::start(AUDIT).await;
    let worker = move_excluded_rows(&cdc).await;
    for table in ["audit_1", "child", "parent", "log"] {
        assert!(!cdc.is_published(table), "{table}");
    }
    cdc.database
        .sql("ALTER PUBLICATION rivven_pub ADD TABLE parent, repack.log");
    cdc.converges_to("log", "TABLE repack.log").await;
    is_stale(&worker, "public.parent", "or request a copy").await;
    assert_eq!(worker.exec(&["copy", "in", "parent"]).await.0, 0);
    cdc.converges("parent").await;
    cdc.catches_up("last").await;
    cdc.database.sql("INSERT INTO parent VALUES (3, 'wanted')");
    cdc.converges("parent").await;
}

#[tokio::test]
async fn excluded_rows_stay_out_although_the_publication_has_all_tables() {
    let all = "CREATE PUBLICATION rivven_pub FOR ALL TABLES WITH (publish_via_partition_root)";
    move_excluded_rows(&Cdc::start(&format!("{AUDIT}; {all}")).await).await;
}

#[tokio::test]
async fn a_partitioned_table_is_added_only_with_a_key_and_takes_over_an_attached_table() {
    let cdc = Cdc::start(
        "CREATE TABLE keyed (id int PRIMARY KEY) PARTITION BY LIST (id);
        CREATE TABLE keyless (id int) PARTITION BY LIST (id);
        CREATE TABLE deferred (id int PRIMARY KEY DEFERRABLE) PARTITION BY LIST (id);
        CREATE TABLE loaded (id int PRIMARY KEY); INSERT INTO loaded VALUES (1)",
    )
    .await;
    let worker = cdc.worker(&json!([]), &json!({}));
    cdc.converges("loaded").await;
    for table in ["keyless", "deferred"] {
        is_stale(&worker, &format!("public.{table}"), "in its new partitions").await;
        cdc.database.sql(&format!(
            "CREATE TABLE {table}_1 PARTITION OF {table} DEFAULT; INSERT INTO {table} VALUES (1); DELETE FROM {table}"
        ));
    }

    cdc.database
        .sql("ALTER TABLE keyed ATTACH PARTITION loaded DEFAULT");
    eventually("the truncate", async || {
        cdc.count("loaded", "truncate").await == 1
    })
    .await;
    let [row, truncate] = ["keyed", "loaded"].map(async |it| cdc.events(it).await.pop().unwrap());
    let (row, truncate) = (row.await, truncate.await);
    assert_eq!(row["data"], json!({ "id": "1" }));
    let order = |it: &Value| {
        (
            it["metadata"]["position"].to_string(),
            it["metadata"]["sequence"].as_u64(),
        )
    };
    assert!(order(&row) < order(&truncate), "{row} {truncate}");
    cdc.catches_up("last").await;
    assert_eq!(stale_tables(&worker).await, ["deferred", "keyless"]);
}
