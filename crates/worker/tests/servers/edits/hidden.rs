//! Hidden values under other names: after a rename, in another case, and in generated columns.

use rivven_test_support::wait::eventually;
use serde_json::json;

use super::Case;
use super::migrations::masking;
use crate::generated::{Database, Engine};
use crate::support::broker::Broker;
use crate::support::cdc::is_stale;

#[tokio::test]
async fn a_postgres_source_hides_a_column_whose_name_another_has_taken() {
    cases!(Engine::Postgres; reused, swapped, unlisted, undone, added_again);
}

/// The case masks a column in every table, so it cannot share its database.
#[tokio::test]
async fn a_postgres_source_withholds_the_generated_column_of_a_table_that_is_gone() {
    cases!(Engine::Postgres; shadow);
}

#[tokio::test]
async fn a_mariadb_source_withholds_the_generated_column_of_a_table_that_is_gone() {
    cases!(Engine::Mariadb; shadow);
}

#[tokio::test]
async fn a_mariadb_source_hides_values_under_other_names() {
    cases!(Engine::Mariadb; related, exact_names, swapped, unlisted, added_again);
}

async fn reused(case: Case<'_>) {
    let mut worker = case.start_with_mask().await;
    // No change follows, so only a snapshot could publish the values.
    case.sql("ALTER TABLE @t RENAME email TO old; ALTER TABLE @t ADD email text")
        .await;
    is_stale(&worker, &case.stream("t"), "may now be in").await;
    case.sql("UPDATE @t SET v = 'b'").await;
    worker.assert_error("in", "failed", "\"old\"").await;
    case.edit(&mut worker, &masking("@t", &["email", "old"]))
        .await;
    case.has("t", &["b"]).await;
    case.verify(&worker, 0).await;
    case.assert_hidden(&worker).await;
}

const SWAP: &str = "ALTER TABLE @t RENAME COLUMN email TO x; ALTER TABLE @t RENAME COLUMN v TO email; ALTER TABLE @t RENAME COLUMN x TO v";

async fn swapped(case: Case<'_>) {
    let mut worker = case.start_with_mask().await;
    let swap = if case.is_postgres() {
        SWAP
    } else {
        "ALTER TABLE @t RENAME COLUMN email TO v, RENAME COLUMN v TO email"
    };
    case.sql(&format!("{swap}; UPDATE @t SET id = 2")).await;
    worker.assert_error("in", "failed", "\"v\"").await;
    case.edit(&mut worker, &masking("@t", &["email", "v"]))
        .await;
    case.verify(&worker, 0).await;
    case.assert_hidden(&worker).await;
}

async fn unlisted(case: Case<'_>) {
    case.sql("CREATE TABLE @t (id int PRIMARY KEY, v text, w text); INSERT INTO @t VALUES (1, 'a', 'classified')").await;
    let listing = |names: &[&str]| json!({ "tables": [{ "table": "@t", "columns": names }] });
    let mut worker = case.start(&listing(&["id", "v"]));
    case.verify(&worker, 0).await;
    case.sql("ALTER TABLE @t DROP v; ALTER TABLE @t RENAME COLUMN w TO v; UPDATE @t SET id = 2")
        .await;
    worker
        .assert_error("in", "failed", "add \"w\" to columns")
        .await;
    case.assert_hidden(&worker).await;
    case.edit(&mut worker, &listing(&["id", "v", "w"])).await;
    case.has("t", &["classified"]).await;
}

/// Only the waiting changes show these renames.
async fn undone(case: Case<'_>) {
    let mut worker = case.start_with_mask().await;
    let swapped = format!("{SWAP}; UPDATE @t SET email = 'b'; {SWAP}");
    let dropped = "ALTER TABLE @t RENAME email TO old; ALTER TABLE @t ADD email text; UPDATE @t SET v = 'c'; ALTER TABLE @t DROP old";
    for (statements, value) in [(&*swapped, "b"), (dropped, "c")] {
        case.while_stopped(&mut worker, statements).await;
        worker.process.restart();
        case.has("t", &[value]).await;
        case.verify(&worker, 0).await;
        case.assert_hidden(&worker).await;
    }
}

async fn added_again(case: Case<'_>) {
    let worker = case.start_with_mask().await;
    case.sql("ALTER TABLE @t DROP email; ALTER TABLE @t ADD email text; UPDATE @t SET v = 'b', email = 'classified'").await;
    case.has("t", &["b"]).await;
    case.verify(&worker, 0).await;
    case.assert_hidden(&worker).await;
}

async fn related(case: Case<'_>) {
    case.sql("CREATE TABLE @t (id int PRIMARY KEY, v text, Email text, Käufer text, a text AS (concat('it''s ', EMAIL)) STORED, b text AS (trim(a)), c text AS (trim(Käufer)), d int AS (id + 1))").await;
    let insert = |id| {
        format!(
            "INSERT INTO @t (id, v, Email, Käufer) VALUES ({id}, 'a', 'classified', 'classified')"
        )
    };
    case.sql(&insert(1)).await;
    let mut worker = case.start(&masking("*", &["email", "KÄUFER"]));
    case.verify(&worker, 0).await;
    case.edit(&mut worker, &json!({})).await;
    case.sql(&insert(2)).await;
    case.has("t", &["a", "a"]).await;
    assert_eq!(case.broker.events(case.name, 2).await[1]["data"]["d"], "3");
    case.assert_hidden(&worker).await;
    assert_eq!(case.truncates("t").await, 0);

    case.while_stopped(&mut worker, "ALTER TABLE @t ADD brief text AS (Email); UPDATE @t SET v = 'b'; ALTER TABLE @t DROP brief").await;
    worker.process.restart();
    case.has("t", &["b", "b"]).await;
    case.assert_hidden(&worker).await;
}

/// A table that has a generated column is written to under a name that is gone when the source reads that.
async fn shadow(case: Case<'_>) {
    case.sql("CREATE TABLE @t (id int PRIMARY KEY, v text, email text, folded text GENERATED ALWAYS AS (lower(email)) STORED); INSERT INTO @t (id, v, email) VALUES (1, 'a', 'classified'); CREATE TABLE @u (id int PRIMARY KEY, v text, email text); CREATE TABLE @stays (id int PRIMARY KEY)").await;
    let mut worker = case.start(&masking("*", &["email"]));
    case.verify(&worker, 0).await;
    let (migration, name) = if case.is_postgres() {
        (
            "ALTER TABLE @t RENAME TO @last; ALTER TABLE @last ALTER folded DROP EXPRESSION; UPDATE @last SET v = 'b'; DROP TABLE @last",
            "last",
        )
    } else {
        (
            "CREATE TABLE @next LIKE @t; INSERT INTO @next (id, v, email) SELECT id, 'b', email FROM @t; RENAME TABLE @t TO @last, @next TO @t",
            "next",
        )
    };
    // The history has shown the other table's columns as ordinary.
    let statements =
        format!("INSERT INTO @u VALUES (1, 'kept', 'classified'); DROP TABLE @u; {migration}");
    case.while_stopped(&mut worker, &statements).await;
    worker.process.restart();
    worker
        .process
        .logs(&format!("changes of {} were skipped", case.stream(name)))
        .await;
    if !case.is_postgres() {
        case.has("t", &["b"]).await;
    }
    eventually("the change of the dropped table", async || {
        let events = case.broker.events(case.name, 0).await;
        events.iter().any(|it| it["data"]["v"] == "kept")
    })
    .await;
    case.assert_hidden(&worker).await;
}

/// Capture settings without `hides_related` have let the column through.
async fn exact_names(case: Case<'_>) {
    case.create("t").await;
    let mut worker = case.start(&masking("@t", &["V"]));
    case.verify(&worker, 0).await;
    assert_eq!(worker.process.terminate().await, Some(0));
    let topic = case.state_topic();
    let mut records = case.broker.events(&topic, 1).await;
    let mut checkpoint = records.last().unwrap().clone();
    let offset = usize::try_from(checkpoint["recipes"].as_u64().unwrap()).unwrap();
    let settings = records[offset][0][case.stream("t")].as_object_mut();
    settings.unwrap().remove("hides_related").unwrap();
    case.store("attachment", &records[offset]).await;
    checkpoint["recipes"] = json!(records.len());
    checkpoint["offset"] = json!(records.len() + 1);
    checkpoint["checksums"] = json!(null);
    case.store("checkpoint", &checkpoint).await;

    worker.process.restart();
    is_stale(&worker, &case.stream("t"), "now hide its column v").await;
    case.sql("INSERT INTO @t VALUES (2, 'classified')").await;
    case.has("t", &["*", "*"]).await;
    assert_eq!(case.truncates("t").await, 0);
}

mod long {
    mod with_mysql {
        use super::super::*;

        #[tokio::test]
        async fn a_mysql_source_hides_values_under_other_names() {
            cases!(Engine::Mysql; related, swapped);
        }

        #[tokio::test]
        async fn a_mysql_source_withholds_the_generated_column_of_a_table_that_is_gone() {
            cases!(Engine::Mysql; shadow);
        }
    }
}
