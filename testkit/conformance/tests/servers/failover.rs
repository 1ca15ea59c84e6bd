//! With enough replicas, a kill loses no acknowledged record, and writes resume soon. This test runs
//! alone, because it measures time.

use std::io::Write;
use std::path::Path;
use std::time::Duration;

use rivven_conformance::cluster::{ALL, Cluster, SPREAD, in_sync};
use rivven_conformance::load::{run_during, verify_file};
use rivven_test_support::bounds;
use rivven_test_support::wait::{eventually, until};

/// How long a partition may go without an acknowledgement after its leader is killed.
const FAILOVER: Duration = Duration::from_secs(3);

async fn all_in_sync(on: &Cluster) {
    for partition in 0..3 {
        on.shows("kept", partition, "in sync", |p| {
            p.leader.is_some() && in_sync(p, &ALL)
        })
        .await
        .unwrap();
    }
}

/// Waits until there are more records in a partition.
async fn flows(on: &Cluster, partition: u32) {
    let count = async || Some(on.read("kept", partition).await.ok()?.len());
    let before = until("the partition", count).await;
    eventually("more records", async || count().await > Some(before + 10)).await;
}

/// Kills a broker once records flow, and restarts it when other brokers take writes for its partitions.
async fn disrupt(on: &mut Cluster, victim: &str, acks: &Path) {
    let has_flowed = async || std::fs::metadata(acks).is_ok_and(|file| file.len() > 1000);
    eventually("records to flow", has_flowed).await;
    on.node(victim).unwrap().kill().await.unwrap();
    for partition in 0..3 {
        let elsewhere = |leader: &String| leader != victim;
        on.shows("kept", partition, "led by another", |p| {
            p.leader.as_ref().is_some_and(elsewhere)
        })
        .await
        .unwrap();
        flows(on, partition).await;
    }
    on.ready().await.unwrap();
}

mod long {
    use super::*;

    mod benchmark {
        use super::*;

        #[tokio::test(flavor = "multi_thread")]
        async fn three_replicas_with_min_isr_two_lose_nothing_and_fail_over_quickly() {
            let mut on = Cluster::formed(Path::new(env!("CARGO_BIN_EXE_test-broker")))
                .await
                .unwrap();
            on.topic("kept", 2, SPREAD).await.unwrap();
            let acks = tempfile::tempdir().unwrap();
            let mut options = on.load("kept");
            options.duration = Duration::from_secs(8);
            options.limit = Duration::from_secs(1);
            let (mut silences, mut acknowledged) = (Vec::new(), Vec::new());
            for victim in ALL {
                let file = acks.path().join(victim);
                options.acks_file = Some(file.clone());
                let led_raft = on.leader().await.unwrap().id == victim;
                let disruption = Box::pin(disrupt(&mut on, victim, &file));
                let (report, ()) = run_during(&options, disruption).await;
                let report = report.unwrap();
                report.is_intact().expect(victim);
                assert!(
                    report.retries.retries > 0,
                    "{victim}: the load noticed nothing: {report:?}"
                );
                acknowledged.push(report.acknowledged);
                let silent = report.gaps.unwrap().partition_ms;
                let also = if led_raft { ", which led Raft," } else { "" };
                let shown = format!(
                    "\n{victim}{also} killed: {silent} ms until the last partition was written to again\n"
                );
                std::io::stdout().write_all(shown.as_bytes()).unwrap();
                silences.push(silent);
                all_in_sync(&on).await;
            }
            // One of the three failovers may take twice as long, because the machine may be busy.
            silences.sort_unstable();
            let limit = bounds::limit(FAILOVER, 5 * FAILOVER).as_millis();
            assert!(
                silences[1] <= limit && silences[2] <= 2 * limit,
                "{silences:?} ms"
            );
            // Records acknowledged in earlier rounds must also have survived the later kills.
            for (victim, acknowledged) in ALL.into_iter().zip(acknowledged) {
                let report = verify_file(&options, &acks.path().join(victim))
                    .await
                    .unwrap();
                assert!(
                    acknowledged > 0 && report.acknowledged == acknowledged && report.lost == 0,
                    "{victim}: {report:?}"
                );
            }
        }
    }
}
