//! The marks of a copy, for tables whose last chunk is empty, full, or read without a key.

use serde_json::{Value, json};

use super::{Database, Engine, TOPIC};
use crate::support::broker::Broker;
use crate::support::worker::Worker;

#[tokio::test]
async fn only_the_last_record_of_a_copy_marks_its_end() {
    for engine in [Engine::Postgres, Engine::Mariadb] {
        let (broker, database) = (Broker::start().await, Database::start(engine).await);
        let rows: Vec<_> = (0..64).map(|id| format!("({id})")).collect();
        let mut statements = vec![
            "CREATE TABLE a (id int PRIMARY KEY)".to_owned(),
            "CREATE TABLE b (id int PRIMARY KEY)".to_owned(),
            format!("INSERT INTO b VALUES {}", rows.join(", ")),
            "CREATE TABLE c AS SELECT * FROM b".to_owned(),
        ];
        if engine == Engine::Postgres {
            statements.push("ALTER TABLE c REPLICA IDENTITY FULL".to_owned());
        }
        database.execute(&statements).await;
        let mut source = database.source(&json!([]));
        source["config"]["include_types"] = json!(true);
        let _worker = Worker::source(&broker, &source);
        let events = broker.events(TOPIC, 129).await;
        let ends = events
            .iter()
            .enumerate()
            .filter(|(_, it)| it["metadata"]["copy"]["end"] == true);
        let describe = |(index, event): (usize, &Value)| {
            assert_eq!(event["metadata"]["columns"], json!([["id", "int32"]]));
            assert_eq!(event["metadata"]["copy"]["replaces"], true);
            json!([
                index,
                event["event_type"],
                event["metadata"]["copy"]["keyed"]
            ])
        };
        let expected = json!([
            [0, "truncate", true],
            [64, "insert", true],
            [128, "insert", false]
        ]);
        assert_eq!(ends.map(describe).collect::<Value>(), expected);
        assert!(
            events
                .iter()
                .all(|it| it["metadata"]["copy"]["position"].is_string())
        );
    }
}
