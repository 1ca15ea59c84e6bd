//! The load generator reports no false loss when the released broker restarts.

use std::time::Duration;

use rivven_conformance::load::{Options, run_during, verify_file};
use rivven_conformance::process::Node;
use rivven_test_support::servers::released_broker;
use rivven_test_support::wait::eventually;

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_lost_over_a_graceful_restart() {
    let mut broker = Node::new(released_broker(), "released").unwrap();
    broker.start().await.unwrap();
    let acks = tempfile::tempdir().unwrap();
    let options = Options {
        duration: Duration::from_secs(15),
        rate: 100.0,
        patience: Duration::from_secs(30),
        acks_file: Some(acks.path().join("acks")),
        ..Options::new(vec![broker.address()], "load", 3)
    };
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
