//! The load generator detects lost records, and reports no false losses.

use std::time::Duration;

use crate::support::Cheat;
use rivven_conformance::load::{Options, Report, run, run_during, verify_file};
use rivven_conformance::process::Node;
use rivven_test_support::servers::released_broker;
use rivven_test_support::wait::eventually;

fn options(address: String) -> Options {
    Options {
        duration: Duration::from_secs(2),
        rate: 100.0,
        patience: Duration::from_secs(30),
        ..Options::new(vec![address], "load", 3)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_lost_over_a_graceful_restart() {
    let mut broker = Node::new(released_broker(), "released").unwrap();
    broker.start().await.unwrap();
    let mut options = options(broker.address());
    let acks = tempfile::tempdir().unwrap();
    options.acks_file = Some(acks.path().join("acks"));
    options.duration = Duration::from_secs(15);
    // Restart the broker only after records have started to arrive.
    let has_flowed =
        async || std::fs::metadata(acks.path().join("acks")).is_ok_and(|file| file.len() > 0);
    let restart = Box::pin(async {
        eventually("a first acknowledgement", has_flowed).await;
        broker.restart().await.unwrap();
    });
    let report = run_during(&options, restart).await.0.unwrap();
    assert!(
        report.acknowledged > 0 && report.retries.retries > 0,
        "{report:?}"
    );
    report.is_intact().unwrap();

    let again = verify_file(&options, &acks.path().join("acks"))
        .await
        .unwrap();
    assert_eq!(
        (again.acknowledged, again.lost, again.read),
        (report.acknowledged, 0, report.read),
        "{again:?}"
    );
}

async fn cheated(cheat: Cheat) -> Report {
    let address = cheat.serve().await;
    run(&Options {
        patience: Duration::from_millis(500),
        ..options(address)
    })
    .await
    .unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn load_test_reports_no_anomalies_for_a_correct_broker() {
    let report = cheated(Cheat::Nothing).await;
    assert!(report.acknowledged > 0, "{report:?}");
    assert_eq!(report.read, report.acknowledged, "{report:?}");
    report.is_intact().unwrap();
    assert_eq!(report.duplicates, 0, "{report:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_that_drops_acknowledged_records_is_detected() {
    let report = cheated(Cheat::DropEveryTenth).await;
    assert!(
        report.lost > 0 && !report.lost_examples.is_empty(),
        "{report:?}"
    );
    assert_eq!(report.lost + report.read, report.acknowledged, "{report:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn duplicates_and_reordering_are_reported_but_not_as_loss() {
    let report = cheated(Cheat::WriteEveryTenthTwice).await;
    assert!(report.duplicates > 0, "{report:?}");
    assert_eq!((report.lost, report.out_of_order), (0, 0), "{report:?}");

    let report = cheated(Cheat::ReadBackwards).await;
    assert!(report.out_of_order > 0, "{report:?}");
    assert_eq!(report.lost, 0, "{report:?}");
}
