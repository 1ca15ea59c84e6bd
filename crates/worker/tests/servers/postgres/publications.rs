//! Which tables and columns the source's own publication gets.

use serde_json::json;

use crate::support::cdc::{Cdc, is_stale};
use crate::support::worker::Worker;

fn table(name: &str) -> String {
    format!("CREATE TABLE {name} (id int PRIMARY KEY); INSERT INTO {name} VALUES (1);")
}

#[tokio::test]
async fn a_publication_of_the_whole_database_gets_new_tables_but_no_removed_one() {
    let cdc = Cdc::start(&[table("t"), table("secrets")].concat()).await;
    let mut worker = cdc.worker(&json!([]), &json!({}));
    let database = &cdc.database;
    let published =
        "SELECT string_agg(tablename, ' ' ORDER BY tablename) FROM pg_publication_tables";
    database.published().await;
    database.sql("ALTER PUBLICATION rivven_pub DROP TABLE secrets; CREATE TABLE keyless (n int); CREATE SCHEMA other");
    database.sql(&table("other.later"));
    cdc.converges_to("later", "TABLE other.later").await;
    is_stale(&worker, "public.secrets", "was removed").await;
    is_stale(&worker, "public.keyless", "has no primary key").await;

    database.sql("ALTER TABLE secrets RENAME TO backup");
    is_stale(&worker, "public.backup", "was removed").await;
    assert_eq!(worker.process.terminate().await, Some(0));
    database.sql(&table("meanwhile"));
    worker.process.restart();
    cdc.converges("meanwhile").await;
    assert_eq!(database.sql(published), "later meanwhile t");

    // A source with another name has no checkpoints.
    assert_eq!(worker.process.terminate().await, Some(0));
    let mut source = database.source(&json!([]));
    source["config"]["topic_routing"] = json!("t.{table}");
    let renamed = Worker::start(&cdc.broker, json!({ "sources": { "other": source } }));
    renamed.running("other").await;
    database.sql(&table("last"));
    cdc.converges("last").await;
    assert_eq!(database.sql(published), "last later meanwhile t");
}

#[tokio::test]
async fn a_publication_that_follows_only_schemas_gets_no_table_until_its_owner_agrees() {
    let cdc = Cdc::start(&format!(
        "{} {} CREATE PUBLICATION rivven_pub FOR TABLE t;
        COMMENT ON PUBLICATION rivven_pub IS 'rivven-worker adds new tables'",
        table("t"),
        table("u")
    ))
    .await;
    let worker = cdc.worker(&json!([]), &json!({}));
    is_stale(&worker, "public.u", "lacks the table").await;
    let report = worker.reports("in", |_| true).await;
    let cause = report["stale_tables"][0]["cause"].as_str().unwrap();
    cdc.database.sql(cause.split('`').nth(1).unwrap());
    cdc.converges("u").await;
}

/// PostgreSQL sends no generated column before version 18, but it sends a column that has lost its expression.
#[tokio::test]
async fn an_unsent_column_of_hidden_values_stays_hidden_when_it_loses_its_expression() {
    let cdc = Cdc::start(
        "CREATE TABLE t (id int PRIMARY KEY, email text,
            twice int GENERATED ALWAYS AS (id * 2) STORED,
            running text GENERATED ALWAYS AS (lower(email)) STORED,
            stopped text GENERATED ALWAYS AS (lower(email)) STORED,
            dropped text GENERATED ALWAYS AS (lower(email)) STORED);
        INSERT INTO t VALUES (1, 'classified')",
    )
    .await;
    let tables = json!([{ "table": "t", "exclude_columns": ["email"] }]);
    let mut worker = cdc.worker(&tables, &json!({}));
    cdc.converges_to("t", "SELECT id FROM t").await;
    let free = |column: &str| {
        let alter = format!("ALTER TABLE t ALTER {column} DROP EXPRESSION");
        cdc.database.sql(&format!("{alter}; UPDATE t SET id = id"));
    };
    free("running");
    cdc.database.sql("INSERT INTO t VALUES (2, 'classified')");
    cdc.converges_to("t", "SELECT id FROM t").await;

    assert_eq!(worker.process.terminate().await, Some(0));
    for column in ["stopped", "dropped", "twice"] {
        free(column);
    }
    cdc.database.sql("ALTER TABLE t DROP dropped");
    cdc.database.sql("INSERT INTO t VALUES (3, 'classified')");
    worker.process.restart();
    cdc.converges_to("t", "SELECT id, twice FROM t").await;
    let records = json!(cdc.events("t").await).to_string();
    assert!(!records.contains("classified"), "{records}");
}

mod long {
    mod with_postgres_18 {
        use serde_json::json;

        use crate::support::broker::Broker;
        use crate::support::cdc::Cdc;
        use crate::support::certificate::Certificate;
        use crate::support::postgres::{Postgres, programs_of_18};

        #[tokio::test]
        async fn generated_columns_are_published_unless_they_are_computed_from_hidden_ones() {
            let schema = "CREATE TABLE t (id int PRIMARY KEY, email text, phone text,
                    twice int GENERATED ALWAYS AS (id * 2) STORED,
                    mail text GENERATED ALWAYS AS (lower(email)) STORED,
                    digits text GENERATED ALWAYS AS (trim(phone)) STORED);
                INSERT INTO t VALUES (1, 'classified', 'open');
                CREATE TABLE u (id int PRIMARY KEY, g int GENERATED ALWAYS AS (-id) STORED);
                INSERT INTO u VALUES (1)";
            let cdc = Cdc {
                broker: Broker::start().await,
                database: Postgres::start_with(programs_of_18(), Certificate::new(), schema).await,
            };
            let tables = |hidden: &[&str]| json!([{ "table": "t", "exclude_columns": hidden }, { "table": "u", "columns": ["id", "g"] }]);
            let mut worker = cdc.worker(&tables(&["email"]), &json!({}));
            cdc.converges("u").await;
            cdc.converges_to("t", "SELECT id, phone, twice, digits FROM t")
                .await;

            assert_eq!(worker.process.terminate().await, Some(0));
            for statements in [
                "INSERT INTO t VALUES (2, 'classified', 'classified')",
                "ALTER TABLE t ADD brief text GENERATED ALWAYS AS (email) STORED; UPDATE t SET id = id",
                "ALTER TABLE t DROP brief, ADD added text GENERATED ALWAYS AS (email) STORED",
                "ALTER TABLE t ALTER mail DROP EXPRESSION; UPDATE t SET id = id",
            ] {
                cdc.database.sql(statements);
            }
            worker.edit(&json!({ "tables": tables(&["email", "phone"]) }));
            cdc.converges_to("t", "SELECT id, twice, NULL AS digits FROM t")
                .await;
            let records = json!(cdc.events("t").await).to_string();
            assert!(!records.contains("classified"), "{records}");
        }
    }
}
