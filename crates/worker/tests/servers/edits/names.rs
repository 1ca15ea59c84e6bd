//! Names from a Secret that was made from a file.

use serde_json::json;

use super::Case;
use crate::generated::{Database, Engine};
use crate::support::broker::Broker;
use crate::support::cdc::warns;

#[tokio::test]
async fn a_postgres_source_trims_names_unless_the_database_has_them_untrimmed() {
    cases!(Engine::Postgres; trimmed, owners_publication, in_use);
}

#[tokio::test]
async fn a_mariadb_source_trims_names() {
    cases!(Engine::Mariadb; trimmed);
}

async fn trimmed(case: Case<'_>) {
    case.create("t").await;
    let plain = json!({ "tables": ["@t"] });
    let mut padded = plain.clone();
    for (name, value) in case.source(&plain)["config"].as_object().unwrap() {
        if ["host", "user", "database", "slot_name"].contains(&name.as_str()) {
            padded[name] = json!(format!("\u{feff}{}\r\n", value.as_str().unwrap()));
        }
    }
    let mut worker = case.start(&padded);
    case.verify(&worker, 0).await;
    assert!(worker.reports("in", |_| true).await["warnings"].is_null());

    // The source keeps its checkpoints when somebody corrects the Secret.
    case.edit(&mut worker, &case.source(&plain)["config"]).await;
    case.verify(&worker, 0).await;
    assert_eq!(case.truncates("t").await, 0);
}

async fn owners_publication(case: Case<'_>) {
    case.create("t").await;
    case.sql("CREATE PUBLICATION owners_publication FOR TABLE @t (id)")
        .await;
    let _worker = case.start(&json!({ "publication_name": "owners_publication\n" }));
    case.has("t", &["NULL"]).await;
}

async fn in_use(case: Case<'_>) {
    case.create("t").await;
    case.sql("CREATE PUBLICATION in_use FOR TABLE @t (id); CREATE PUBLICATION \"in_use\n\" FOR TABLE @t; CREATE USER \"app\n\" SUPERUSER PASSWORD 'made-up'").await;
    let settings =
        json!({ "publication_name": "in_use\n", "user": "app\n", "password": "made-up" });
    let worker = case.start(&settings);
    case.has("t", &["private"]).await;
    let message = warns(&worker, "NameUntrimmed").await;
    assert!(
        message.contains("user is") && message.contains("publication_name is"),
        "{message}"
    );
}
