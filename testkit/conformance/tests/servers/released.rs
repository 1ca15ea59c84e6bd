//! Known defects of the released broker.

use rivven_conformance::load::read_partition;
use rivven_conformance::single::Single;
use rivven_test_support::servers::released_broker;
use rivven_test_support::wire::append;

/// Shows the defect behind `crash_safe_records`. If this test fails, the release has that capability.
#[tokio::test(flavor = "multi_thread")]
async fn the_released_broker_cannot_read_acknowledged_records_after_kill_9() {
    let mut broker = Single::start(&released_broker()).await.unwrap();
    let mut client = broker.client().await.unwrap();
    client.create_topic("hidden", Some(1)).await.unwrap();
    for number in 0..20 {
        let value = format!("{number} {}", "x".repeat(1000));
        append(&mut client, "hidden", 0, &value).await.unwrap();
    }
    broker.node.crash().await.unwrap();
    let mut client = broker.client().await.unwrap();
    assert_eq!(
        client.get_offset_bounds("hidden", 0).await.unwrap(),
        (0, 20),
        "it knows that there are twenty"
    );
    let read = read_partition(&mut broker.wire().await.unwrap(), "hidden", 0)
        .await
        .unwrap();
    assert!(
        read.len() < 20 && read.iter().all(|record| record.offset == 0),
        "{read:?}"
    );
    for offset in 1..20 {
        let read = client.consume("hidden", 0, offset, 100).await.unwrap();
        assert!(read.is_empty(), "{offset}");
    }
    broker.node.restart().await.unwrap();
    let mut client = broker.client().await.unwrap();
    assert_eq!(
        client.get_offset_bounds("hidden", 0).await.unwrap(),
        (0, 1),
        "and offsets begin again"
    );
}
