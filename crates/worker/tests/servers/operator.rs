//! Rivven's own worker reads the configuration that the operator writes.

use rustix::process::Signal;
use serde_json::{Value, json};

use crate::support::broker::Broker;
use crate::support::mysql::Mysql;
use crate::support::process::{Process, program, until};
use crate::support::rendered::configured;

mod long {
    use super::*;

    mod with_released_worker {
        use super::*;

        #[tokio::test]
        async fn the_released_worker_publishes_only_the_listed_tables_and_columns_of_mysql() {
            let broker = Broker::start().await;
            let database = Mysql::mariadb(
                "ALTER USER cdc REQUIRE NONE;
         CREATE TABLE shop.orders (id int AUTO_INCREMENT PRIMARY KEY, card int DEFAULT 1);
         CREATE TABLE shop.other LIKE shop.orders",
            )
            .await;
            broker.create("t", 1).await;
            let server = &database.source(&Value::Null)["config"];
            let spec = json!({ "version": "0.0.22", "sources": [{
        "name": "db", "connector": "mysql-cdc", "topic": "t", "configSecretRef": "user=cdc password=hunter22",
        "config": { "host": server["host"], "port": server["port"], "tls": { "mode": "disable" } },
        "tables": [{ "schema": "shop", "table": "orders", "columns": ["id"] }],
    }] });
            let released = program("RIVVEN_RELEASED_WORKER", "connect/bin/rivven-connect");
            let (mut command, _file) = configured(&released, &broker.address.to_string(), spec);
            command.arg("run");
            let mut worker = Process::start(command, Signal::KILL);
            // It starts at the end of the log, and does not report when.
            until("records of the released worker", async || {
                worker.assert_running();
                database
                    .sql("INSERT INTO shop.other VALUES (); INSERT INTO shop.orders VALUES ()")
                    .await;
                (broker.records("t").await.len() >= 3).then_some(())
            })
            .await;
            for event in broker.events("t", 3).await {
                assert_eq!(event["stream"], "shop.orders");
                let columns: Vec<_> = event["data"].as_object().unwrap().keys().collect();
                assert_eq!(columns, ["id"]);
            }
        }
    }
}
