//! The rows of an excluded table never reach the broker, even under another table name.

use serde_json::json;

use super::case::{Case, TABLE, cases, flavors, stale};
use crate::support::broker::Broker;
use crate::support::mysql::{Flavor, Mysql};

const SECRETS: &str = "CREATE TABLE secrets (id int PRIMARY KEY, v text); INSERT INTO secrets VALUES (1, 'hidden value');";

#[tokio::test]
async fn excluded_values_are_never_published() {
    for flavor in flavors(Flavor::Mariadb) {
        let (broker, server) = (Broker::start().await, Mysql::start(flavor, &[]).await);
        cases!(&broker, &server; misspelled, shadows, shadows_of_masked_table, renamed);
    }
}

async fn assert_hidden(case: &Case<'_>) {
    for record in case.broker.records(case.name).await {
        let value = str::from_utf8(&record.value).unwrap();
        assert!(!value.contains("hidden value"), "{value}");
    }
}

/// The statements of gh-ost, and those of pt-online-schema-change.
fn online_changes(table: &str) -> String {
    let change = |(new, old): (&str, &str)| {
        let (new, old) = (new.replace('*', table), old.replace('*', table));
        format!(
            "CREATE TABLE {new} LIKE {table}; ALTER TABLE {new} COMMENT 'changed'; INSERT INTO {new} SELECT * FROM {table};
            RENAME TABLE {table} TO {old}, {new} TO {table};"
        )
    };
    [
        ("_*_gho", "_*_del"),
        ("_*_gho", "_*_20260105100000_del"),
        ("__*_new", "_*_old"),
    ]
    .map(change)
    .concat()
}

async fn misspelled(mut case: Case<'_>) {
    case.sql(&format!("{TABLE} {SECRETS}")).await;
    for name in ["Secrets", "secret"] {
        case.config["exclude_tables"] = json!([name]);
        case.start()
            .assert_error(
                "in",
                "unhealthy",
                &format!("exclude_tables names misspelled.{name},"),
            )
            .await;
    }
    case.config["exclude_tables"] = json!(["secrets"]);
    let mut worker = case.capture("").await;
    assert_hidden(&case).await;
    // A source that has run before continues when the excluded table is dropped.
    case.sql("DROP TABLE secrets").await;
    worker.process.restart();
    worker
        .assert_error("in", "running", "exclude_tables names")
        .await;
}

async fn shadows(mut case: Case<'_>) {
    case.config["exclude_tables"] = json!(["secrets"]);
    let mut worker = case
        .capture(&format!(
            "{TABLE} {SECRETS} CREATE TABLE _brand_new SELECT * FROM t"
        ))
        .await;
    case.sql(&(online_changes("secrets") + &online_changes("t")))
        .await;
    case.assert_equal(&worker, "t").await;
    worker.process.restart();
    case.assert_equal(&worker, "_brand_new").await;
    assert_hidden(&case).await;
    assert_eq!(
        case.history("_t_gho").await + &case.history("_t_del").await,
        ""
    );
}

async fn shadows_of_masked_table(mut case: Case<'_>) {
    case.config["include_tables"] = json!([{ "table": "secrets", "column_masks": { "v": "*" } }]);
    let worker = case.capture(SECRETS).await;
    case.sql(&online_changes("secrets")).await;
    case.idle(&worker).await;
    assert!(case.history("secrets").await.ends_with("TI"));
    assert_hidden(&case).await;
}

async fn renamed(mut case: Case<'_>) {
    case.config["exclude_tables"] = json!(["secrets"]);
    let mut worker = case.capture(&format!("{TABLE} {SECRETS}")).await;
    // The next start sees the new table in the catalog before it reads the DDL in the log.
    assert_eq!(worker.process.terminate().await, Some(0));
    case.sql("RENAME TABLE secrets TO backup; CREATE TABLE secrets LIKE backup; INSERT INTO backup VALUES (2, 'hidden value')").await;
    worker.process.restart();
    assert!(
        stale(&case.idle(&worker).await, "backup")
            .unwrap()
            .contains("an excluded table was renamed")
    );
    case.sql("ALTER TABLE backup RENAME archive; INSERT INTO archive VALUES (3, 'hidden value')")
        .await;
    assert!(stale(&case.idle(&worker).await, "archive").is_some());
    assert_hidden(&case).await;
    case.request_copy(&mut worker, "archive").await;
    case.assert_equal(&worker, "archive").await;
}
