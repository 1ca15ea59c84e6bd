//! The address of the database moves, or its stream stands still.

use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;

use crate::support::cdc::{Cdc, warns};
use crate::support::relay::Service;

const TABLE: &str = "CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)";

#[tokio::test]
async fn the_source_leaves_an_old_primary_and_notices_what_the_new_one_lacks() {
    let (mut cdc, mut settings) = (Cdc::start(TABLE).await, json!({}));
    let service = Service::start(cdc.database.address, &mut settings).await;
    let mut worker = cdc.worker(&json!(["t"]), &settings);
    for is_killed in [false, true] {
        cdc.database.published().await;
        let new = cdc.database.fork().await;
        cdc.database.restart().await;
        cdc.database.sql("INSERT INTO t VALUES (2)");
        cdc.converges("t").await;
        // Before the next checkpoint, so that only the topic shows the change.
        if is_killed {
            worker.process.kill();
        }
        service.move_to(new.address);
        let _stays_up = std::mem::replace(&mut cdc.database, new);
        if is_killed {
            worker.process.restart();
        }
        worker.start_over("in").await;
        cdc.converges("t").await;
    }
}

/// The stream's first change of a table must not need a query for the table's types.
#[tokio::test]
async fn the_stream_goes_on_while_the_server_refuses_new_connections() {
    let schema = "CREATE TYPE mood AS ENUM ('calm'); CREATE DOMAIN amount AS numeric(8, 2);
        CREATE TABLE t (id int PRIMARY KEY, mood mood, amounts amount[]); INSERT INTO t VALUES (1)";
    let (cdc, mut settings) = (Cdc::start(schema).await, json!({}));
    let service = Service::start(cdc.database.address, &mut settings).await;
    let _worker = cdc.worker(&json!(["t"]), &settings);
    cdc.database.published().await;
    cdc.converges("t").await;
    service.move_to(crate::support::process::address());
    cdc.database.sql("INSERT INTO t VALUES (2, 'calm')");
    cdc.converges("t").await;
    let events = cdc.events("t").await;
    let types = |event: usize| &events[event]["metadata"]["columns"];
    assert!(types(0).to_string().contains("decimal"), "{}", types(0));
    assert_eq!(types(events.len() - 1), types(0));
}

mod long {
    use super::*;

    #[tokio::test]
    async fn an_address_that_leads_nowhere_is_reported_while_the_stream_goes_on() {
        let (cdc, mut settings) = (Cdc::start(TABLE).await, json!({}));
        let service = Service::start(cdc.database.address, &mut settings).await;
        let worker = cdc.worker(&json!(["t"]), &settings);
        cdc.database.published().await;
        let silent = std::net::TcpListener::bind(crate::support::process::address()).unwrap();
        service.move_to(silent.local_addr().unwrap());
        warns(&worker, "DatabaseUnreachable").await;
        cdc.database.sql("INSERT INTO t VALUES (2)");
        cdc.converges("t").await;
    }

    #[tokio::test]
    async fn a_source_that_falls_behind_advises_the_ordering_by_row() {
        let cdc = Cdc::start(TABLE).await;
        let worker = cdc.worker(&json!(["t"]), &json!({}));
        cdc.database.published().await;
        cdc.database
            .sql("INSERT INTO t SELECT generate_series(2, 200000)");
        let advice = warns(&worker, "SlowOrdering").await;
        assert!(advice.contains("`pack_changes: true`") && advice.contains("`ordering: row`"));
    }

    #[tokio::test]
    async fn a_stream_that_hangs_is_reported_until_it_flows() {
        let cdc = Cdc::start(TABLE).await;
        let worker = cdc.worker(&json!(["t"]), &json!({}));
        cdc.database.published().await;
        let sender = cdc
            .database
            .sql("SELECT active_pid FROM pg_replication_slots");
        let sender = Pid::from_raw(sender.parse().unwrap()).unwrap();
        kill_process(sender, Signal::STOP).unwrap();
        cdc.database.sql("INSERT INTO t VALUES (2)");
        warns(&worker, "StreamStalled").await;
        kill_process(sender, Signal::CONT).unwrap();
        cdc.converges("t").await;
        worker.reports("in", |it| it["warnings"].is_null()).await;
    }
}
