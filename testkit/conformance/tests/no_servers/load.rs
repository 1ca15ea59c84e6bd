//! The load generator detects lost records, and reports no false losses.

use std::time::Duration;

use crate::support::Cheat;

use rivven_conformance::load::{Options, Report, run};

async fn cheated(cheat: Cheat) -> Report {
    let address = cheat.serve().await;
    run(&Options {
        patience: Duration::from_millis(500),
        ..options(address)
    })
    .await
    .unwrap()
}

fn options(address: String) -> Options {
    Options {
        duration: Duration::from_secs(2),
        rate: 100.0,
        patience: Duration::from_secs(30),
        ..Options::new(vec![address], "load", 3)
    }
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

#[tokio::test(flavor = "multi_thread")]
async fn without_retries_the_first_failed_request_ends_the_run() {
    let options = Options {
        no_retry: true,
        ..options(Cheat::RefuseEveryTenth.serve().await)
    };
    let error = run(&options).await.unwrap_err();
    assert_eq!(
        format!("{error:#}"),
        "a record was not acknowledged: refused"
    );
}
