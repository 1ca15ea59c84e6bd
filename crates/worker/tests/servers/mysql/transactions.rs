//! Only committed rows are published, each with a unique position and sequence.

use std::collections::BTreeSet;

use mysql_async::prelude::Queryable;

use super::case::{Case, TABLE, cases, numbers, place};
use crate::support::broker::Broker;
use crate::support::mysql::{Flavor, Mysql};
use rivven_test_support::depth;

#[tokio::test]
async fn mariadb_source_publishes_only_committed_rows() {
    let (broker, server) = (
        Broker::start().await,
        Mysql::start(Flavor::Mariadb, &[]).await,
    );
    cases!(&broker, &server; compressed, xa_is_published_at_commit, rolled_back, larger_than_memory);
    if depth::is_long() {
        cases!(&broker, &server; xa_prepared_before_the_start, checkpoint_of_an_earlier_worker, log_reset);
    }
}

/// In a compressed transaction of MySQL all events have one position, as in MariaDB 11.4.
async fn compressed(mut case: Case<'_>) {
    case.config["include_tables"] = serde_json::json!(["t"]);
    let mut worker = case
        .capture("CREATE TABLE t (id int PRIMARY KEY, v text); CREATE TABLE other LIKE t")
        .await;
    let switch = if case.is_mysql() {
        "SET binlog_transaction_compression"
    } else {
        "SET GLOBAL log_bin_compress"
    };
    let padding = " ".repeat(300);
    case.sql(&format!(
        "{switch} = ON; INSERT INTO other VALUES (1, REPEAT('x', 999)); TRUNCATE {padding} t; BEGIN; INSERT INTO t VALUES (1, REPEAT('x', 999));
        INSERT INTO t VALUES (2, REPEAT('y', 999)); UPDATE t SET v = REPEAT('z', 999); DELETE FROM t WHERE id = 1; COMMIT; {switch} = OFF"
    ))
    .await;
    case.assert_equal(&worker, "t").await;
    assert_eq!(case.history("t").await, "Ttiiuud");
    // The copy is at the position of those changes.
    case.request_copy(&mut worker, "t").await;
    assert_eq!(case.assert_equal(&worker, "t").await["errors_count"], 0);
    assert_eq!(case.history("t").await, "TtiiuudTI");
}

async fn rolled_back(case: Case<'_>) {
    let worker = case
        .capture(&format!(
            "{TABLE} CREATE TABLE plain (id int PRIMARY KEY) ENGINE = MyISAM"
        ))
        .await;
    case.sql(
        "BEGIN; INSERT INTO t VALUES (2, 'b'); CREATE TEMPORARY TABLE work (n int); ROLLBACK;
        BEGIN; SAVEPOINT s; INSERT INTO t VALUES (3, 'c'); CREATE TEMPORARY TABLE more (n int); ROLLBACK TO s; COMMIT",
    )
    .await;
    // With GTIDs, MySQL refuses to mix the engines in a transaction.
    let plain = if case.is_mysql() {
        "CREATE TEMPORARY TABLE plain2 (n int)"
    } else {
        "INSERT INTO plain VALUES (1)"
    };
    case.sql(&format!(
        "BEGIN; INSERT INTO t VALUES (4, 'd'); SAVEPOINT A; INSERT INTO t VALUES (5, 'e'); SAVEPOINT b; INSERT INTO t VALUES (6, 'f');
        {plain}; ROLLBACK TO b; INSERT INTO t VALUES (7, 'g'); ROLLBACK TO a; INSERT INTO t VALUES (8, 'h'); COMMIT"
    ))
    .await;
    case.assert_equal(&worker, "t").await;
    case.assert_rows("plain").await;
    assert_eq!(case.history("t").await, "Iii");
}

async fn larger_than_memory(mut case: Case<'_>) {
    case.config["include_tables"] = serde_json::json!([{ "table": "t", "exclude_columns": ["v"] }]);
    let worker = case
        .capture("CREATE TABLE t (id int PRIMARY KEY, v mediumtext)")
        .await;
    let insert = |first| {
        format!(
            "INSERT INTO t SELECT n + {first}, REPEAT('x', 500000) FROM {}",
            numbers(10)
        )
    };
    case.sql(&format!(
        "BEGIN; {}; SAVEPOINT s; {}; CREATE TEMPORARY TABLE work (n int); ROLLBACK TO s; {}; COMMIT",
        insert(0),
        insert(10),
        insert(20)
    ))
    .await;
    assert_eq!(case.idle(&worker).await["errors_count"], 0);
    let id = |event: &serde_json::Value| event["data"]["id"].as_str().unwrap().parse().unwrap();
    // The first record marks the end of the empty table's copy.
    let ids: BTreeSet<u32> = case.sorted("t").await[1..].iter().map(id).collect();
    assert_eq!(ids, (1..=10).chain(21..=30).collect());
}

async fn xa_is_published_at_commit(case: Case<'_>) {
    let mut worker = case.capture(TABLE).await;
    let mut sessions = Vec::new();
    for id in 2..=5 {
        let xid = format!("'x{id}', 'B', 7");
        let prepare = format!(
            "XA START {xid}; INSERT INTO t VALUES ({id}, 'x'); UPDATE t SET v = 'y' WHERE id = {id}; XA END {xid}; XA PREPARE {xid}"
        );
        sessions.push(case.session(&prepare).await);
    }
    case.assert_equal(&worker, "t").await;
    sessions[0]
        .query_drop("XA COMMIT 'x2', 'B', 7")
        .await
        .unwrap();
    sessions[1]
        .query_drop("XA ROLLBACK 'x3', 'B', 7")
        .await
        .unwrap();
    case.sql("XA START 'one'; INSERT INTO t VALUES (9, 'z'); XA END 'one'; XA COMMIT 'one' ONE PHASE; FLUSH BINARY LOGS").await;
    case.assert_equal(&worker, "t").await;
    assert_eq!(case.history("t").await, "Iiui");

    // The new process finds the rows in the log, and they sort after the copy, which lacks them.
    case.request_copy(&mut worker, "t").await;
    case.assert_equal(&worker, "t").await;
    sessions[2]
        .query_drop("XA COMMIT 'x4', 'B', 7")
        .await
        .unwrap();
    sessions[3]
        .query_drop("XA ROLLBACK 'x5', 'B', 7")
        .await
        .unwrap();
    assert_eq!(case.assert_equal(&worker, "t").await["errors_count"], 0);
    assert_eq!(case.history("t").await, "IiuiTIIIiu");
}

async fn xa_prepared_before_the_start(case: Case<'_>) {
    case.sql(TABLE).await;
    let mut session = case
        .session("XA START 'x'; INSERT INTO t VALUES (2, 'b'); XA END 'x'; XA PREPARE 'x'")
        .await;
    let worker = case.capture("").await;
    session.query_drop("XA COMMIT 'x'").await.unwrap();
    case.assert_equal(&worker, "t").await;
}

async fn checkpoint_of_an_earlier_worker(case: Case<'_>) {
    case.sql(TABLE).await;
    let mut session = case
        .session("XA START 'old'; UPDATE t SET v = 'b'; XA END 'old'; XA PREPARE 'old'")
        .await;
    let uuid = if case.is_mysql() {
        "@@server_uuid"
    } else {
        "''"
    };
    let server = case
        .server
        .rows(&format!("SELECT concat(@@server_id, '/', {uuid})"))
        .await
        .remove(0)
        .remove(0);
    let (file, offset) = case.log_end().await;
    let checkpoint = serde_json::json!({
        "server": server, "position": { "file": file, "offset": offset }, "copied": [format!("{}.t", case.name)],
        "generation": 0, "is_new": false,
    });
    case.broker.create(&case.state_topic(), 1).await;
    case.broker
        .publish(&case.state_topic(), 0, [checkpoint.to_string()])
        .await;
    // The older worker version has published these rows already.
    session.query_drop("XA COMMIT 'old'").await.unwrap();
    let worker = case.capture("INSERT INTO t VALUES (2, 'c')").await;
    assert_eq!(case.idle(&worker).await["errors_count"], 0);
    assert_eq!(case.history("t").await, "i");
    let (position, _) = place(&case.sorted("t").await[0]);
    assert!(
        position.starts_with(&file) && position > format!("{file}:{offset:010}"),
        "{position}"
    );
    case.checkpoints(r#""gtids":""#).await;
}

/// The new log has the name of the old one, and transactions of the same sizes.
async fn log_reset(case: Case<'_>) {
    let reset = if case.is_mysql() {
        "RESET BINARY LOGS AND GTIDS"
    } else {
        "RESET MASTER"
    };
    // MariaDB refuses the reset while log readers of earlier cases are still connected.
    let reset = async || {
        let mut session = case.session("DO 1").await;
        crate::support::process::until("a reset", async || session.query_drop(reset).await.ok())
            .await;
    };
    let inserts = |ids: &[u32]| {
        ids.iter()
            .map(|id| format!("INSERT INTO t VALUES ({id}, 'x')"))
            .collect::<Vec<_>>()
            .join(";")
    };
    case.sql(TABLE).await;
    reset().await;
    let mut worker = case.capture("").await;
    case.sql(&inserts(&[10, 11])).await;
    case.assert_equal(&worker, "t").await;
    assert_eq!(worker.process.terminate().await, Some(0));
    reset().await;
    case.sql(&inserts(&[20, 21, 22])).await;
    worker.process.restart();
    assert!(
        worker
            .start_over("in")
            .await
            .contains("was purged or reset")
    );
    case.assert_equal(&worker, "t").await;
}

mod with_mysql {
    use super::*;

    #[tokio::test]
    async fn mysql_source_publishes_only_committed_rows() {
        let (broker, server) = (
            Broker::start().await,
            Mysql::start(Flavor::Mysql, &[]).await,
        );
        cases!(&broker, &server; compressed, xa_is_published_at_commit, xa_prepared_before_the_start, checkpoint_of_an_earlier_worker, log_reset);
        if depth::is_long() {
            cases!(&broker, &server; rolled_back, larger_than_memory);
        }
    }
}
