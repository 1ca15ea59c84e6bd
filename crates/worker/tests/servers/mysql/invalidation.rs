//! Rows that are added or removed without row events in the binary log.

use mysql_async::prelude::Queryable;
use rivven_test_support::depth;
use serde_json::{Value, json};

use super::case::{Case, TABLE, cases, flavors, numbers, stale};
use crate::support::broker::Broker;
use crate::support::mysql::{Flavor, Mysql};
use crate::support::worker::Worker;

#[tokio::test]
async fn a_table_with_unlogged_changes_is_copied_again_or_reported_as_stale() {
    for flavor in flavors(Flavor::Mariadb) {
        let options = [
            "--lower-case-table-names=1",
            "--binlog-ignore-db=not_logged",
        ];
        let (broker, server) = (Broker::start().await, Mysql::start(flavor, &options).await);
        cases!(&broker, &server; ddl, harmless_ddl, new_tables, never_copies, logged_statements, foreign_keys, not_logged);
        if depth::is_long() {
            cases!(&broker, &server; cascades_do_not_flood);
        }
    }
}

#[tokio::test]
async fn a_statement_causes_a_copy_only_if_it_may_have_changed_rows() {
    for flavor in flavors(Flavor::Mariadb) {
        let (broker, server) = (Broker::start().await, Mysql::start(flavor, &[]).await);
        cases!(&broker, &server; changed_columns, rebuilds, catalog_ahead, gbk_client);
        if flavor == Flavor::Mariadb {
            cases!(&broker, &server; two_phases);
        }
    }
}

async fn changed_columns(case: Case<'_>) {
    let worker = case
        .capture(
            "CREATE TABLE t (id int NOT NULL, v varchar(9) NOT NULL, UNIQUE (id));
            INSERT INTO t VALUES (1, '日本語のテキスト')",
        )
        .await;
    let mut steps = vec![
        (false, "MODIFY v varchar(300) NOT NULL"),
        (false, "CHANGE v v varchar(300) DEFAULT 'a' COMMENT 'b'"),
        (false, "MODIFY id integer NOT NULL COMMENT 'the key'"),
        (false, "ADD COLUMN period int CHECK (period NOT IN (1))"),
        (false, "ADD at timestamp"),
        (true, "MODIFY v varchar(3)"),
        (true, "MODIFY v varchar(9), DEFAULT CHARACTER SET latin1"),
        (true, "MODIFY `period` int NOT NULL"),
        (true, "MODIFY id int NULL"),
    ];
    if !case.is_mysql() {
        let with_values = "ADD COLUMN IF NOT EXISTS filled int NOT NULL DEFAULT 1";
        let with_nulls = "ADD COLUMN IF NOT EXISTS blank int NULL";
        steps.extend([(true, with_values), (false, with_values)]);
        steps.extend([(false, with_nulls), (false, with_nulls)]);
    }
    for (is_copied, clauses) in steps {
        let before = case.history("t").await;
        // Strict mode would refuse to cut or replace values.
        let mode = if is_copied { "''" } else { "DEFAULT" };
        case.sql(&format!("SET sql_mode = {mode}; ALTER TABLE t {clauses}"))
            .await;
        case.assert_equal(&worker, "t").await;
        assert_eq!(case.history("t").await != before, is_copied, "{clauses}");
    }

    // The server then replaces the column's NULLs.
    let before = case.history("t").await;
    case.sql("SET sql_mode = '', explicit_defaults_for_timestamp = OFF; ALTER TABLE t MODIFY at timestamp").await;
    case.idle(&worker).await;
    assert_ne!(case.history("t").await, before);
}

/// The server copies the table for each statement, and can change columns that the statement does not name.
async fn rebuilds(case: Case<'_>) {
    let worker = case
        .capture(
            "SET sql_mode = '';
            CREATE TABLE invoices (id int PRIMARY KEY, n int(5) ZEROFILL, name varchar(20) AS (concat('INV-', n)));
            INSERT INTO invoices (id, n) VALUES (1, 42);
            CREATE TABLE people (id int PRIMARY KEY, name varchar(50), born date);
            INSERT INTO people VALUES (1, 'a', '1980-00-00');
            CREATE TABLE plain (id int PRIMARY KEY, name varchar(50)); INSERT INTO plain VALUES (1, 'a')",
        )
        .await;
    case.sql(
        "SET sql_mode = 'STRICT_ALL_TABLES'; ALTER TABLE people FORCE, ALGORITHM = COPY; SET sql_mode = '';
        ALTER TABLE plain MODIFY name varchar(255); ALTER TABLE plain FORCE, ALGORITHM = COPY;
        ALTER TABLE plain ADD INDEX (name), ADD note text; OPTIMIZE TABLE plain",
    )
    .await;
    case.idle(&worker).await;
    assert_eq!(
        case.history("plain").await + &case.history("people").await,
        "II"
    );

    for statement in [
        "ALTER TABLE invoices ADD note text",
        "CREATE FULLTEXT INDEX words ON invoices (note)",
        "OPTIMIZE TABLE plain, invoices",
        "DROP INDEX words ON invoices",
    ] {
        let before = case.history("invoices").await;
        case.sql(statement).await;
        case.idle(&worker).await;
        assert_ne!(case.history("invoices").await, before, "{statement}");
    }

    case.sql(
        "ALTER TABLE invoices MODIFY n int(8) ZEROFILL;
        SET sql_mode = 'NO_ZERO_IN_DATE'; ALTER TABLE people FORCE, ALGORITHM = COPY",
    )
    .await;
    case.assert_equal(&worker, "people").await;
    let events = case.sorted("invoices").await;
    assert_eq!(events.last().unwrap()["data"]["name"], "INV-00000042");
}

/// Compared with the catalog, both statements would keep the column's length or increase it.
async fn catalog_ahead(case: Case<'_>) {
    let mut worker = case.capture(TABLE).await;
    case.sql("UPDATE t SET v = 'abcdef'").await;
    case.idle(&worker).await;
    worker.process.kill();
    case.sql(
        "SET sql_mode = ''; ALTER TABLE t MODIFY v varchar(60); ALTER TABLE t MODIFY v varchar(3)",
    )
    .await;
    worker.process.restart();
    case.assert_equal(&worker, "t").await;

    // The source has caught up, so it knows the definition again.
    let before = case.history("t").await;
    case.sql("ALTER TABLE t MODIFY v varchar(4)").await;
    case.idle(&worker).await;
    assert_eq!(case.history("t").await, before);
}

/// The GBK bytes of the name are valid UTF-8 too. The server itself writes the `CREATE` in UTF-8.
async fn gbk_client(case: Case<'_>) {
    let mut worker = case.capture(TABLE).await;
    let mut session = case.session("SET NAMES gbk").await;
    for statement in [
        "CREATE TABLE 学校 SELECT * FROM t",
        "TRUNCATE 学校",
        "INSERT INTO 学校 SELECT * FROM t",
        "DROP TABLE 学校",
    ] {
        let bytes = encoding_rs::GBK.encode(statement).0.into_owned();
        session.query_drop(bytes).await.unwrap();
    }
    let report = case.idle(&worker).await;
    assert_eq!(report["stale_tables"], Value::Null, "{report}");
    assert_eq!(case.history("学校").await, "itit");
    // A misread `CREATE` would leave a table that does not exist in the checkpoints.
    assert_eq!(worker.process.terminate().await, Some(0));
    let misread = encoding_rs::GBK.decode("学校".as_bytes()).0;
    assert!(!case.checkpoints("").await.contains(&*misread));
}

async fn two_phases(case: Case<'_>) {
    let worker = case
        .capture(&format!("{TABLE} INSERT INTO t VALUES (2, 'a')"))
        .await;
    let mut session = case.session("SET binlog_alter_two_phase = ON").await;
    let failing = session.query_drop("ALTER TABLE t ADD UNIQUE (v), RENAME TO u");
    failing.await.unwrap_err();
    let harmless = session.query_drop("ALTER TABLE t MODIFY v varchar(300)");
    harmless.await.unwrap();
    case.assert_equal(&worker, "t").await;
    assert_eq!(case.history("t").await + &case.history("u").await, "II");

    let filling = session.query_drop("ALTER TABLE t ADD w int DEFAULT 1");
    filling.await.unwrap();
    case.assert_equal(&worker, "t").await;
}

async fn ddl(mut case: Case<'_>) {
    case.config["include_tables"] = json!(["t"]);
    let mut worker = case.capture(TABLE).await;
    let mut steps = vec![
        "DROP TABLE t; CREATE TABLE t (id int PRIMARY KEY, v varchar(50)); INSERT INTO t VALUES (2, 'b')",
        "CREATE TABLE new LIKE t; INSERT INTO new VALUES (3, 'c'); RENAME TABLE t TO old, new TO t",
        "ALTER TABLE t RENAME TO older; ALTER TABLE old RENAME t",
        "TRUNCATE TABLE T; INSERT INTO t VALUES (1, '1.50'), (11, '2'), (21, '3')",
        "ALTER TABLE t ADD added int NOT NULL DEFAULT 7",
        "ALTER TABLE t MODIFY v decimal(5, 1)",
        "ALTER TABLE t RENAME COLUMN v TO w",
        "ALTER TABLE t DROP added",
        "ALTER TABLE t PARTITION BY RANGE (id) (PARTITION a VALUES LESS THAN (10), PARTITION b VALUES LESS THAN (20), PARTITION c VALUES LESS THAN (30));
            ALTER TABLE t DROP PARTITION a",
        "ALTER TABLE t TRUNCATE PARTITION b",
        "CREATE TABLE part LIKE t; ALTER TABLE part REMOVE PARTITIONING; INSERT INTO part VALUES (25, 1); ALTER TABLE t EXCHANGE PARTITION c WITH TABLE part",
        "ALTER TABLE t PARTITION BY LIST (id) (PARTITION a VALUES IN (25, 26)); INSERT INTO t VALUES (26, 1);
            ALTER TABLE t REORGANIZE PARTITION a INTO (PARTITION b VALUES IN (26))",
        "DROP DATABASE ddl; CREATE DATABASE ddl; USE ddl; CREATE TABLE t (id int) SELECT 5 id",
        "ALTER TABLE t ADD PRIMARY KEY (id); DELETE FROM t; INSERT INTO t VALUES (6)",
    ];
    if !case.is_mysql() {
        steps.push("CREATE OR REPLACE TABLE t (id int PRIMARY KEY, v int) SELECT 7 id, 1 v UNION SELECT 8, 1");
        steps.push("ALTER IGNORE TABLE t ADD UNIQUE (v)");
        steps.push("SET STATEMENT lock_wait_timeout = 9 FOR TRUNCATE t");
    }
    for (index, step) in steps.iter().enumerate() {
        eprintln!("{step}");
        // The catalog is then ahead of the log.
        let is_down = index % 4 == 1;
        if is_down {
            worker.process.kill();
        }
        case.sql(step).await;
        if is_down {
            worker.process.restart();
        }
        case.assert_equal(&worker, "t").await;
    }
    case.sql("DROP TABLE t").await;
    assert!(
        stale(&case.idle(&worker).await, "t")
            .unwrap()
            .contains("was dropped")
    );
}

async fn harmless_ddl(case: Case<'_>) {
    let worker = case.capture(TABLE).await;
    case.sql(
        "ALTER TABLE t ADD note text, ADD INDEX i (v), COMMENT 'drop'; CREATE INDEX j ON t (v); DROP INDEX i ON t; OPTIMIZE TABLE t;
        /*!40000 ALTER TABLE t DISABLE KEYS */; CREATE TABLE IF NOT EXISTS t (id int); DROP TABLE IF EXISTS nothing;
        CREATE TEMPORARY TABLE t (id int); TRUNCATE t; DROP TABLE t; INSERT INTO t VALUES (2, 'b', 'c')",
    )
    .await;
    case.assert_equal(&worker, "t").await;
    assert_eq!(
        case.history("t").await + &case.history("nothing").await,
        "Ii"
    );
}

async fn new_tables(mut case: Case<'_>) {
    // With types, each new table also gets a copy.
    case.config["include_types"] = json!(false);
    let mut worker = case.capture(TABLE).await;
    case.sql("CREATE TABLE u LIKE t; INSERT INTO u VALUES (5, 'e'); CREATE TABLE w SELECT * FROM u; RENAME TABLE t TO tmp, u TO t, tmp TO moved").await;
    case.assert_equal(&worker, "t").await;
    assert_eq!(worker.process.terminate().await, Some(0));
    worker.process.restart();
    case.assert_equal(&worker, "moved").await;
    for (table, history) in [
        ("t", "ITI"),
        ("u", "it"),
        ("w", "i"),
        ("tmp", ""),
        ("moved", "TI"),
    ] {
        assert_eq!(case.history(table).await, history, "{table}");
    }
}

async fn never_copies(mut case: Case<'_>) {
    case.config["snapshot"] = json!({ "mode": "never" });
    let mut worker = case.capture(TABLE).await;
    case.sql("ALTER TABLE t ADD added int DEFAULT 7").await;
    let report = case.idle(&worker).await;
    assert_eq!(stale(&report, "t"), Some("DDL has changed its rows"));
    assert!(
        report["last_error"]
            .as_str()
            .unwrap()
            .contains("copy in never_copies.t`"),
        "{report}"
    );
    assert_eq!(worker.process.terminate().await, Some(0));
    worker.process.restart();
    assert!(stale(&case.idle(&worker).await, "t").is_some());
    assert_eq!(case.history("t").await, "");
    // Request the copy while the source is running.
    assert_eq!(worker.exec(&["copy", "in", "never_copies.t"]).await.0, 0);
    worker
        .reports("in", |report| stale(report, "t").is_none())
        .await;
    case.assert_equal(&worker, "t").await;
}

async fn logged_statements(case: Case<'_>) {
    let worker = case
        .capture(&format!("{TABLE} CREATE TABLE other LIKE t"))
        .await;
    for write in [
        "SET binlog_format = STATEMENT; INSERT INTO t SELECT 2, count(*) FROM other",
        "SET binlog_format = STATEMENT; UPDATE /* both */ logged_statements.`t` SET v = 'b'",
        "SET binlog_row_image = MINIMAL; UPDATE t SET v = 'c' WHERE id = 1",
    ] {
        case.sql(write).await;
        case.assert_equal(&worker, "t").await;
    }
    // That is the end of its first copy.
    assert_eq!(case.history("other").await, "T");
    case.sql("SET binlog_format = STATEMENT; DELETE FROM t WHERE id = 1")
        .await;
    is_repaired(&case, &worker, "t").await;
    assert!(worker.process.log().contains("may differ from the table"));
}

/// The source copies a stale table without being asked.
async fn is_repaired(case: &Case<'_>, worker: &Worker, table: &str) {
    let is_done = |report: &Value| report["stale_tables"].is_null() && report["copy"].is_null();
    case.streamed(worker, is_done).await;
    case.assert_equal(worker, table).await;
}

async fn foreign_keys(mut case: Case<'_>) {
    case.config["include_tables"] = json!(["leaf", "twig", "strict"]);
    let mut worker = case
        .capture(&format!(
            "{TABLE} INSERT INTO t VALUES (2, 'b');
            CREATE TABLE middle (id int PRIMARY KEY, t int, FOREIGN KEY (t) REFERENCES t (id) ON DELETE CASCADE);
            CREATE TABLE leaf (id int PRIMARY KEY, m int UNIQUE COMMENT 'a), b', FOREIGN KEY (m) REFERENCES middle (id) ON DELETE SET NULL ON UPDATE CASCADE);
            CREATE TABLE strict (id int PRIMARY KEY, t int, FOREIGN KEY (t) REFERENCES t (id));
            CREATE TABLE twig (m int, FOREIGN KEY (m) REFERENCES leaf (m) ON UPDATE CASCADE);
            INSERT INTO middle VALUES (1, 1); INSERT INTO leaf VALUES (1, 1); INSERT INTO twig VALUES (1)"
        ))
        .await;
    case.sql("UPDATE t SET v = 'c'; UPDATE middle SET t = 2; INSERT INTO middle VALUES (2, 2)")
        .await;
    case.assert_equal(&worker, "leaf").await;
    for change in ["UPDATE middle SET id = id + 10", "DELETE FROM t"] {
        case.sql(change).await;
        assert_eq!(stale(&case.idle(&worker).await, "strict"), None);
        assert!(worker.process.log().contains("a foreign key"));
        // The checkpoint has the planned copies.
        assert_eq!(worker.process.terminate().await, Some(0));
        worker.process.restart();
        is_repaired(&case, &worker, "leaf").await;
        case.assert_rows("twig").await;
    }
    // That is the end of its first copy.
    assert_eq!(case.history("strict").await, "T");
}

async fn cascades_do_not_flood(case: Case<'_>) {
    let mut worker = case
        .capture(&format!(
            "{TABLE} INSERT INTO t VALUES (2, 'b');
            CREATE TABLE small (id int PRIMARY KEY, t int, FOREIGN KEY (t) REFERENCES t (id) ON DELETE CASCADE);
            CREATE TABLE large (id int PRIMARY KEY, t int, FOREIGN KEY (t) REFERENCES t (id) ON DELETE CASCADE);
            INSERT INTO small VALUES (1, 1); INSERT INTO large SELECT n, 1 + (n < 3) FROM {}",
            numbers(1000)
        ))
        .await;
    case.sql("DELETE FROM t WHERE id = 1").await;
    let is_done = |report: &Value| stale(report, "small").is_none() && report["copy"].is_null();
    let report = case.streamed(&worker, is_done).await;
    case.assert_rows("small").await;
    assert!(
        stale(&report, "large")
            .unwrap()
            .contains("it is copied again at")
    );
    case.request_copy(&mut worker, "large").await;
    case.assert_equal(&worker, "large").await;
}

async fn not_logged(mut case: Case<'_>) {
    case.sql(TABLE).await;
    case.start()
        .assert_error(
            "in",
            "unhealthy",
            "does not log the changes of not_logged.t",
        )
        .await;
    case.config["include_tables"] = json!(["t", "harmless_ddl.t"]);
    assert!(
        stale(&case.idle(&case.start()).await, "t")
            .unwrap()
            .contains("binlog-ignore-db")
    );
}
