//! The source continues on another server.

use serde_json::json;

use super::case::{Case, TABLE, flavors, in_order, place, replay};
use crate::support::backup::Archive;
use crate::support::broker::Broker;
use crate::support::mysql::{Flavor, Mysql, replicate, replicated};
use crate::support::relay::Service;

async fn fails_over(flavor: Flavor) {
    let broker = Broker::start().await;
    let old = Mysql::start(flavor, &[]).await;
    let new = Mysql::start(flavor, &["--server-id=2", "--log-slave-updates"]).await;
    replicate(&old, &new).await;
    let mut case = Case::new(&broker, &old, "failover").await;
    // The new server has lower file numbers.
    let mut worker = case
        .capture(&format!(
            "{TABLE} CREATE TABLE keyless (v int); FLUSH BINARY LOGS; FLUSH BINARY LOGS"
        ))
        .await;
    let other = if case.is_mysql() {
        "SET gtid_next = 'AUTOMATIC:batch'"
    } else {
        "SET gtid_domain_id = 5"
    };
    case.sql(&format!(
        "UPDATE t SET v = 'old'; {other}; INSERT INTO keyless VALUES (1)"
    ))
    .await;
    case.assert_equal(&worker, "t").await;
    assert_eq!(worker.process.terminate().await, Some(0));
    case.sql("INSERT INTO t VALUES (2, 'unread'); INSERT INTO keyless VALUES (1)")
        .await;
    replicated(&old, &new).await;
    new.sql("STOP REPLICA").await;

    case.server = &new;
    let mut worker = case.capture("UPDATE t SET v = 'new' WHERE id = 1").await;
    assert_eq!(case.assert_equal(&worker, "t").await["errors_count"], 0);
    worker.process.restart();
    case.sql("INSERT INTO keyless VALUES (2)").await;
    case.assert_equal(&worker, "keyless").await;
    assert_eq!(case.history("t").await, "Iuiu");
    assert_eq!(case.history("keyless").await, "Tiii");
    assert!(place(&case.sorted("t").await[3]).0.starts_with('~'));
    assert_eq!(worker.process.terminate().await, Some(0));

    // The old server lacks what the new one has written.
    case.server = &old;
    case.sql("UPDATE t SET v = 'diverged'").await;
    case.start()
        .assert_error("in", "unhealthy", "the database is another server")
        .await;
    case.config["snapshot"] = json!({ "mode": "when_needed" });
    case.assert_equal(&case.start(), "t").await;
}

#[tokio::test]
async fn a_replica_that_does_not_log_replicated_changes_is_refused() {
    for flavor in flavors(Flavor::Mariadb) {
        let broker = Broker::start().await;
        let primary = Mysql::start(flavor, &[]).await;
        let replica = Mysql::start(flavor, &["--server-id=2", "--log-slave-updates=OFF"]).await;
        replicate(&primary, &replica).await;
        let mut case = Case::new(&broker, &primary, "replicated").await;
        case.sql(TABLE).await;
        replicated(&primary, &replica).await;
        case.server = &replica;
        let mut worker = case.start();
        worker
            .assert_error("in", "unhealthy", "does not log what it replicates")
            .await;
        replica.sql("STOP REPLICA").await;
        case.assert_equal(&worker, "t").await;

        // Changes missed while the server is a replica that does not log are copied afterwards.
        assert_eq!(worker.process.terminate().await, Some(0));
        replica.sql("START REPLICA").await;
        primary
            .sql("INSERT INTO replicated.t VALUES (2, 'b')")
            .await;
        replicated(&primary, &replica).await;
        worker.process.restart();
        worker
            .assert_error("in", "unhealthy", "does not log what it replicates")
            .await;
        replica.sql("STOP REPLICA").await;
        worker.running("in").await;
        case.assert_equal(&worker, "t").await;
    }
}

/// Readers have the lost records, whose positions differ from those of their repeats. Without a key, they count twice.
#[tokio::test]
async fn a_rebuild_to_a_time_before_a_failover_copies_the_tables_again() {
    let (mut broker, archive) = (Broker::start().await, Archive::new());
    let old = Mysql::start(Flavor::Mariadb, &[]).await;
    let new = Mysql::start(Flavor::Mariadb, &["--server-id=2", "--log-slave-updates"]).await;
    replicate(&old, &new).await;
    let mut case = Case::new(&broker, &old, "rebuilt").await;
    let mut worker = case
        .capture("CREATE TABLE t (v int); INSERT INTO t VALUES (1)")
        .await;
    case.assert_equal(&worker, "t").await;
    assert_eq!(worker.process.terminate().await, Some(0));
    archive.create(&broker);
    replicated(&old, &new).await;
    new.sql("STOP REPLICA").await;
    case.server = &new;
    let mut worker = case.capture("INSERT INTO t VALUES (2)").await;
    case.assert_equal(&worker, "t").await;
    assert_eq!(case.history("t").await, "Ii");
    let mut read = case.sorted("t").await;
    let Case { name, config, .. } = case;

    worker.process.kill();
    archive.rebuild(&mut broker).await;
    worker.process.restart();
    worker
        .process
        .logs("rebuilt.t is copied again, because the broker has lost records")
        .await;
    let case = Case {
        broker: &broker,
        server: &new,
        name,
        config,
    };
    case.assert_equal(&worker, "t").await;
    read.extend(case.sorted("t").await);
    assert_eq!(replay(&in_order(read)), [r#"{"v":"1"}"#, r#"{"v":"2"}"#]);
}

#[tokio::test]
async fn the_source_leaves_an_old_primary_that_stays_up() {
    for flavor in flavors(Flavor::Mariadb) {
        let (broker, old) = (Broker::start().await, Mysql::start(flavor, &[]).await);
        let new = Mysql::start(flavor, &["--server-id=2", "--log-slave-updates"]).await;
        replicate(&old, &new).await;
        let mut case = Case::new(&broker, &old, "moved").await;
        let service = Service::start(old.address, &mut case.config).await;
        let worker = case.capture(TABLE).await;
        replicated(&old, &new).await;
        new.sql("STOP REPLICA; INSERT INTO moved.t VALUES (2, 'b')")
            .await;
        service.move_to(new.address);
        worker.processed("in", 2).await;
        assert_eq!(case.history("t").await, "Ii");
    }
}

mod with_mysql {
    use super::*;

    #[tokio::test]
    async fn mysql_source_resumes_after_failover_without_a_new_copy() {
        fails_over(Flavor::Mysql).await;
    }
}

mod long {
    use super::*;

    #[tokio::test]
    async fn mariadb_source_resumes_after_failover_without_a_new_copy() {
        fails_over(Flavor::Mariadb).await;
    }
}
