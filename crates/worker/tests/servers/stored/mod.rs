//! Today's worker continues at the checkpoints of earlier workers.
//!
//! Each file in `tests/data/checkpoints` begins with the commit or release whose worker wrote it. Never write one
//! again.

mod installation;

use rivven_test_support::wait::until;
use serde_json::{Value, json};

use crate::support::cdc::is_stale;
use crate::support::mysql::Flavor;
use crate::support::worker::Worker;
use installation::{Database, Installation, TABLES};

/// Asserts that the records add up to the rows of each table.
async fn verify(worker: &Worker) {
    let (code, text) = worker.exec(&["verify", "in"]).await;
    assert_eq!(code, 0, "{text}");
}

/// The earlier worker has copied all tables, with a mask for `people`, and has streamed one change.
async fn continues(installation: Installation, has_types: bool) {
    let database = &installation.database;
    database
        .sql("INSERT INTO orders VALUES (3, 'new'); INSERT INTO people (id, v) VALUES (2, 'private')")
        .await;
    // Only what the checkpoint says about columns and masks can show that these two tables need a copy.
    database
        .sql("ALTER TABLE items ADD COLUMN price int NOT NULL DEFAULT 5")
        .await;
    let worker = installation.start(&database.source(&TABLES, &["people", "notes"]));
    installation.assert_copies(&["items", "notes"]).await;
    verify(&worker).await;

    let events = installation.new_events().await.into_iter();
    let changes = events.filter(|it| it["metadata"]["snapshot"] != true);
    let inserts = changes.filter(|it| it["event_type"] == "insert");
    let row = |it: Value| json!([it["data"]["v"], it["metadata"]["columns"].is_array()]);
    let rows: Value = inserts.map(row).collect();
    assert_eq!(rows, json!([["new", has_types], ["***", has_types]]));
    installation.assert_copies(&["items", "notes"]).await;
}

#[tokio::test]
async fn a_postgres_source_continues_at_a_stored_checkpoint() {
    for (name, has_types) in [
        ("f5a8e16f-postgres", false),
        ("0.2.0-postgres", true),
        ("0.3.0-postgres", true),
    ] {
        continues(Installation::on_postgres(name, "").await, has_types).await;
    }
}

const COMPUTED: &str =
    "ALTER TABLE people ADD COLUMN initial varchar(1) GENERATED ALWAYS AS (left(v, 1)) STORED";

#[tokio::test]
async fn a_mysql_source_continues_at_a_stored_checkpoint() {
    for (name, flavor, more, has_types) in [
        ("f5a8e16f-mariadb", Flavor::Mariadb, "", false),
        ("f5a8e16f-mysql", Flavor::Mysql, "", false),
        // Its mask is for `V`. Only `hides_related` says that this has hidden `v`, so that `people` needs no copy.
        ("0.2.0-mariadb", Flavor::Mariadb, COMPUTED, true),
    ] {
        // Debian has only MariaDB.
        if matches!(flavor, Flavor::Mariadb) || std::env::var_os("RIVVEN_WITHOUT_MYSQL").is_none() {
            continues(Installation::on_mysql(name, flavor, more).await, has_types).await;
        }
    }
}

/// Once the column has lost its expression, only the checkpoint's `inputs` say where its values are from.
#[tokio::test]
async fn a_column_that_a_checkpoint_lists_as_computed_from_a_masked_one_stays_hidden() {
    let installation = Installation::on_mysql("0.2.0-mariadb", Flavor::Mariadb, COMPUTED).await;
    let database = &installation.database;
    database
        .sql("ALTER TABLE people MODIFY initial varchar(1); INSERT INTO people VALUES (2, 'private', 'p')")
        .await;
    let _worker = installation.start(&database.source(&TABLES, &["people"]));
    let row = until("the new row", async || {
        let mut events = installation.new_events().await.into_iter();
        events.find(|it| it["data"]["id"] == "2")
    })
    .await;
    assert_eq!(row["data"], json!({ "id": "2", "v": "***" }));
}

const UNLISTED: &str = "ALTER TABLE notes ADD COLUMN secret varchar(20)";

/// The setting `columns` leaves out `notes.secret`, which the checkpoint has in `unlisted`. The key of `items` was
/// hidden after its first copy, and an update has then set `lacks_old_rows`.
async fn with_hidden_columns() -> (Installation, Value) {
    let installation = Installation::on_postgres("0.2.0-postgres-hidden", UNLISTED).await;
    let mut source = installation.database.source(&[], &[]);
    source["config"]["tables"] = json!([
        { "table": "notes", "columns": ["id", "v"] },
        { "table": "items", "exclude_columns": ["id"] },
        "orders",
        "people",
    ]);
    (installation, source)
}

#[tokio::test]
async fn a_column_that_a_checkpoint_has_as_unlisted_is_not_published_under_a_listed_name() {
    let (installation, source) = with_hidden_columns().await;
    let rename = "ALTER TABLE notes DROP COLUMN v; ALTER TABLE notes RENAME secret TO v";
    installation.database.sql(rename).await;
    let worker = installation.start(&source);
    let refusal = r#"the unpublished column "secret" of public.notes was renamed"#;
    worker.process.logs(refusal).await;
    installation.assert_copies(&[]).await;
}

#[tokio::test]
async fn a_table_whose_baseline_lacks_old_rows_is_stale_until_it_logs_them() {
    let (installation, source) = with_hidden_columns().await;
    let worker = installation.start(&source);
    // A report from before the source has read the catalog only repeats the checkpoint.
    let Database::Postgres(server) = &installation.database else {
        unreachable!()
    };
    server.sql("INSERT INTO orders VALUES (3, 'new')");
    server.published().await;
    is_stale(&worker, "public.items", "REPLICA IDENTITY FULL").await;
    installation.assert_copies(&[]).await;

    let remedy = "ALTER TABLE items REPLICA IDENTITY FULL";
    installation.database.sql(remedy).await;
    installation.assert_copies(&["items"]).await;
}

const EXCLUDED: &str = "CREATE TABLE secrets (id int PRIMARY KEY, v text) PARTITION BY RANGE (id);
    CREATE TABLE old_secrets PARTITION OF secrets DEFAULT; INSERT INTO secrets VALUES (1, 'private')";

/// The source excludes `secrets`. Once its partition is detached, only the checkpoint says where the rows are from.
#[tokio::test]
async fn a_table_that_a_checkpoint_lists_as_an_excluded_partition_stays_out() {
    let installation = Installation::on_postgres("0.3.0-postgres-excluded", EXCLUDED).await;
    let database = &installation.database;
    database
        .sql("ALTER TABLE secrets DETACH PARTITION old_secrets; ALTER PUBLICATION shop ADD TABLE old_secrets")
        .await;
    database
        .sql("INSERT INTO old_secrets VALUES (2, 'private'); INSERT INTO orders VALUES (3, 'new')")
        .await;
    let mut source = database.source(&[], &[]);
    source["config"]["exclude_tables"] = json!(["secrets"]);
    let _worker = installation.start(&source);
    let events = until("the new order", async || {
        let events = json!(installation.new_events().await).to_string();
        events.contains("public.orders").then_some(events)
    })
    .await;
    assert!(!events.contains("private"), "{events}");
    installation.assert_copies(&[]).await;
}

/// The copy of `notes` was waiting for a lock. The checkpoint lists it in `requested`.
#[tokio::test]
async fn a_copy_that_a_checkpoint_lists_as_requested_runs_in_the_snapshot_mode_never() {
    let installation = Installation::on_postgres("c2af79fe-postgres-requested", "").await;
    let mut source = installation.database.source(&TABLES, &["people"]);
    source["config"]["snapshot"] = json!({ "mode": "never" });
    let worker = installation.start(&source);
    installation.assert_copies(&["notes"]).await;
    verify(&worker).await;
}

/// A table that was not captured had begun to inherit from `items`, and has since been dropped.
#[tokio::test]
async fn a_table_whose_baseline_has_a_problem_is_copied_once_the_problem_has_ended() {
    let installation = Installation::on_postgres("c2af79fe-postgres-problem", "").await;
    let worker = installation.start(&installation.database.source(&TABLES, &["people"]));
    installation.assert_copies(&["items"]).await;
    verify(&worker).await;
}

const CHILDREN: &str = "CREATE TABLE children (id int PRIMARY KEY, parent int,
    FOREIGN KEY (parent) REFERENCES items (id) ON DELETE CASCADE); INSERT INTO children VALUES (1, NULL)";

/// A deletion in `items` may have cascaded. The server's statistics gave `children` so many rows that the
/// checkpoint's `repairs` puts its copy off for a century.
#[tokio::test]
async fn a_copy_that_a_checkpoint_puts_off_waits_for_its_time_or_a_request() {
    let installation =
        Installation::on_mysql("c2af79fe-mariadb-repairs", Flavor::Mariadb, CHILDREN).await;
    let worker = installation.start(&installation.database.source(&["items", "children"], &[]));
    is_stale(&worker, "shop.children", "it is copied again at 21").await;
    installation.assert_copies(&[]).await;

    let (code, text) = worker.exec(&["copy", "in", "shop.children"]).await;
    assert_eq!(code, 0, "{text}");
    installation.assert_copies(&["children"]).await;
    verify(&worker).await;
}

const IGNORED: &str = "CREATE DATABASE ignored; CREATE TABLE ignored.stock (id int PRIMARY KEY);
    INSERT INTO ignored.stock VALUES (1)";

/// The server had `--binlog-ignore-db=ignored`, so the checkpoint lists `stock` in `unlogged`.
#[tokio::test]
async fn a_table_that_a_checkpoint_lists_as_unlogged_is_copied_once_the_server_logs_it() {
    let missed = format!("{IGNORED}; INSERT INTO ignored.stock VALUES (2)");
    let installation =
        Installation::on_mysql("c2af79fe-mariadb-unlogged", Flavor::Mariadb, &missed).await;
    let worker = installation.start(
        &installation
            .database
            .source(&["orders", "ignored.stock"], &[]),
    );
    installation.assert_copies(&["stock"]).await;
    verify(&worker).await;
}
