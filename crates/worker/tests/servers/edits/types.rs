//! The default of `include_types`.

use serde_json::{Value, json};

use super::Case;
use crate::generated::{Database, Engine};
use crate::support::broker::Broker;
use crate::support::worker::Worker;

#[tokio::test]
async fn a_new_postgres_source_has_types_and_an_existing_one_keeps_its_form() {
    cases!(Engine::Postgres; typed, untyped);
}

#[tokio::test]
async fn a_new_mariadb_source_has_types_and_an_existing_one_keeps_its_form() {
    cases!(Engine::Mariadb; typed, untyped);
}

impl Case<'_> {
    /// Changes the row, and returns whether its record has types.
    async fn has_types(&self, worker: &Worker) -> bool {
        self.sql("UPDATE @t SET v = concat(v, '.')").await;
        self.verify(worker, 0).await;
        let last = self.broker.events(self.name, 1).await.pop().unwrap();
        last["metadata"]["columns"].is_array()
    }

    /// Restarts the worker without the setting, at a checkpoint with and without its own field.
    async fn keeps_form(&self, worker: &mut Worker, has_types: bool) {
        for removed_fields in [&[][..], &["has_types"]] {
            assert_eq!(worker.process.terminate().await, Some(0));
            self.downgrade(removed_fields).await;
            worker.edit(&json!({ "include_types": Value::Null }));
            assert_eq!(self.has_types(worker).await, has_types);
        }
        assert_eq!(self.truncates("t").await, 0);
    }
}

async fn typed(case: Case<'_>) {
    case.create("t").await;
    let mut worker = case.start(&json!({ "tables": ["@t"] }));
    case.verify(&worker, 0).await;
    let first = case.broker.events(case.name, 1).await.remove(0);
    assert_eq!(first["metadata"]["copy"]["end"], true);
    case.keeps_form(&mut worker, true).await;
}

async fn untyped(case: Case<'_>) {
    case.create("t").await;
    let mut worker = case.start(&json!({ "tables": ["@t"], "include_types": false }));
    case.verify(&worker, 0).await;
    case.keeps_form(&mut worker, false).await;
    case.edit(&mut worker, &json!({ "include_types": true }))
        .await;
    assert!(case.has_types(&worker).await);
    assert_eq!(case.truncates("t").await, 1);
}
