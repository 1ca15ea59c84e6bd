//! Today's worker continues at the checkpoints of earlier workers.
//!
//! Each file in `tests/data/checkpoints` begins with the commit whose worker wrote it. Never write one again.

mod installation;

use serde_json::json;

use crate::support::cdc::is_stale;
use crate::support::mysql::Flavor;
use crate::support::worker::Worker;
use installation::{Installation, TABLES};

/// Asserts that the records add up to the rows of each table.
async fn verify(worker: &Worker) {
    let (code, text) = worker.exec(&["verify", "in"]).await;
    assert_eq!(code, 0, "{text}");
}

/// The earlier worker has copied all tables, with a mask for `people`, and has streamed one change.
async fn continues(installation: Installation) {
    let database = &installation.database;
    database
        .sql("INSERT INTO orders VALUES (3, 'new'); INSERT INTO people VALUES (2, 'private')")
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
    let rows: Vec<_> = inserts.map(|it| it["data"]["v"].clone()).collect();
    assert_eq!(rows, ["new", "***"]);
    installation.assert_copies(&["items", "notes"]).await;
}

#[tokio::test]
async fn a_postgres_source_continues_at_a_stored_checkpoint() {
    continues(Installation::on_postgres("f5a8e16f-postgres").await).await;
}

#[tokio::test]
async fn a_mysql_source_continues_at_a_stored_checkpoint() {
    continues(Installation::on_mysql("f5a8e16f-mariadb", Flavor::Mariadb, "").await).await;
    // Debian has only MariaDB.
    if std::env::var_os("RIVVEN_WITHOUT_MYSQL").is_none() {
        continues(Installation::on_mysql("f5a8e16f-mysql", Flavor::Mysql, "").await).await;
    }
}

/// The copy of `notes` was waiting for a lock. The checkpoint lists it in `requested`.
#[tokio::test]
async fn a_copy_that_a_checkpoint_lists_as_requested_runs_in_the_snapshot_mode_never() {
    let installation = Installation::on_postgres("c2af79fe-postgres-requested").await;
    let mut source = installation.database.source(&TABLES, &["people"]);
    source["config"]["snapshot"] = json!({ "mode": "never" });
    let worker = installation.start(&source);
    installation.assert_copies(&["notes"]).await;
    verify(&worker).await;
}

/// A table that was not captured had begun to inherit from `items`, and has since been dropped.
#[tokio::test]
async fn a_table_whose_baseline_has_a_problem_is_copied_once_the_problem_has_ended() {
    let installation = Installation::on_postgres("c2af79fe-postgres-problem").await;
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
