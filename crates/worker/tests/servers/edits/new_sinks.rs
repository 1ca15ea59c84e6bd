//! The copies that the operator requests for new sinks.

use rivven_protocol::Request;
use serde_json::{Value, json};

use super::Case;
use crate::generated::{Database, Engine};
use crate::support::broker::Broker;
use crate::support::worker::Worker;

#[tokio::test]
async fn a_postgres_source_copies_its_tables_once_for_a_new_sink_that_cannot_read_them() {
    cases!(Engine::Postgres; late_sink);
}

#[tokio::test]
async fn a_mariadb_source_copies_its_tables_once_for_a_new_sink_that_cannot_read_them() {
    cases!(Engine::Mariadb; late_sink);
}

impl Case<'_> {
    /// Runs the source until it has finished its copies. Returns the number of copies after the first.
    async fn copies_with(&self, groups: &[&str], settings: &Value) -> usize {
        let mut source = self.source(settings);
        source["copy_for_groups"] = groups.iter().map(|it| (*it, json!(["late_*"]))).collect();
        source["copy_for_groups"][format!("other{}", groups.len())] = json!(["other"]);
        let mut worker = Worker::source(self.broker, &source);
        let is_idle = |it: &Value| it["log_position"].is_string() && it["copy"].is_null();
        worker.reports("in", is_idle).await;
        assert_eq!(worker.process.terminate().await, Some(0));
        self.truncates("t").await
    }
}

async fn late_sink(case: Case<'_>) {
    let (default, never) = (json!({}), json!({ "snapshot": { "mode": "never" } }));
    case.create("t").await;
    assert_eq!(case.copies_with(&[], &default).await, 0);
    assert_eq!(case.copies_with(&["early"], &default).await, 0);

    let expire = Request::DeleteRecords {
        topic: case.name.to_owned(),
        partition_offsets: vec![(0, 1)],
    };
    case.broker.request(expire).await;
    assert_eq!(case.copies_with(&["early", "unserved"], &never).await, 0);
    assert_eq!(case.copies_with(&["early"], &default).await, 0);
    for _ in 0..2 {
        assert_eq!(
            case.copies_with(&["early", "late", "too"], &default).await,
            1
        );
    }
    case.has("t", &["private"]).await;

    case.downgrade(&["sink_groups"]).await;
    assert_eq!(case.copies_with(&["upgraded"], &default).await, 1);
}
