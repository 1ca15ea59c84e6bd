//! With too few replicas, a lost disk loses acknowledged records, and the load generator detects that.

use std::path::Path;
use std::time::Duration;

use rivven_conformance::cluster::{A, B, C, Cluster, in_sync};
use rivven_conformance::load::{Report, run_during};
use rivven_test_support::wait::{eventually, until};

async fn cluster() -> Cluster {
    Cluster::formed(Path::new(env!("CARGO_BIN_EXE_test-broker")))
        .await
        .unwrap()
}

/// Runs a load during a disruption, and returns its report.
async fn under_load(
    on: &mut Cluster,
    topic: &str,
    seconds: u64,
    disrupt: impl AsyncFnOnce(&mut Cluster),
) -> Report {
    let mut options = on.load(topic);
    options.duration = Duration::from_secs(seconds);
    options.patience = Duration::from_secs(5);
    options.limit = Duration::from_secs(1);
    let (report, ()) = run_during(&options, Box::pin(disrupt(on))).await;
    report.unwrap()
}

/// Waits until there are more records in the first partition.
async fn flows(on: &Cluster, topic: &str) {
    let count = async || Some(on.read(topic, 0).await.ok()?.len());
    let before = until("the partition", count).await;
    eventually("more records", async || count().await > Some(before + 10)).await;
}

/// Asserts that records were lost from the first partition, and from no other.
fn first_partition_is_lost(report: &Report) {
    assert!(report.lost > 0, "{report:?}");
    assert!(
        report
            .lost_examples
            .iter()
            .all(|example| example.starts_with("0 ")),
        "{report:?}"
    );
    assert!(
        report.unreadable.keys().eq(&[0]),
        "nobody leads with an empty disk: {report:?}"
    );
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn losing_the_disk_of_the_only_replica_is_detected() {
        let mut on = cluster().await;
        on.topic("alone", 1, &[&[A], &[B], &[C]]).await.unwrap();
        let report = under_load(&mut on, "alone", 5, async |on| {
            flows(on, "alone").await;
            let leader = on.node(A).unwrap();
            leader.kill().await.unwrap();
            leader.wipe().await.unwrap();
            leader.start().await.unwrap();
        })
        .await;
        first_partition_is_lost(&report);
    }

    /// With `min.insync.replicas` 1, the leader continues alone and has the only copy of new records.
    #[tokio::test(flavor = "multi_thread")]
    async fn losing_the_disk_of_the_only_in_sync_replica_is_detected() {
        let mut on = cluster().await;
        on.topic("lonely", 1, &[&[A, B], &[B, C], &[C, A]])
            .await
            .unwrap();
        let report = under_load(&mut on, "lonely", 10, async |on| {
            flows(on, "lonely").await;
            on.node(B).unwrap().kill().await.unwrap();
            on.shows("lonely", 0, "led alone", |p| in_sync(p, &[A]))
                .await
                .unwrap();
            flows(on, "lonely").await;
            let leader = on.node(A).unwrap();
            leader.kill().await.unwrap();
            leader.wipe().await.unwrap();
            // Start the wiped broker before B, so that it votes for C, which has the whole Raft log. With B
            // it could form a majority that lacks entries.
            leader.start().await.unwrap();
            on.leader().await.unwrap();
            on.ready().await.unwrap();
        })
        .await;
        first_partition_is_lost(&report);
    }
}
