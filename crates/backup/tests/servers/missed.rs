//! Records that the broker deletes before a backup has saved them.

use std::fs;

use rivven_test_support::wire::append_in_transaction;
use serde_json::Value;

use crate::broker::Released;
use crate::cli::lacks;
use crate::cli::{Site, publish, shop, until_now};
use crate::continuous::followed_shop;
use crate::made::{orders, records};

fn id(result: &Value) -> &str {
    result["missed"]["id"].as_str().unwrap()
}

#[tokio::test]
async fn a_gap_between_two_runs_is_reported_until_it_is_confirmed() {
    let (site, broker) = (Site::new(), shop().await);
    let first = site.create(&broker, "").await;
    publish(&broker, "orders", 7).await;
    let between = until_now().await;
    broker.expire("orders", 8).await;
    let found = site.create(&broker, "").await;
    assert_eq!(found["gaps"], 5);
    assert_eq!(found["missed"]["offsets"], "orders/0 from offset 3 to 7");

    // As if that run had been killed before its restore point.
    fs::remove_file(site.files(".json").into_iter().max().unwrap()).unwrap();
    assert_eq!(site.points().await.len(), 1);
    for _ in 0..2 {
        let again = site.create(&broker, "").await;
        assert_eq!(again["missed"], found["missed"]);
    }

    let point = format!("--point {}", first["point"].as_str().unwrap());
    assert_eq!(lacks(&site, &point).await, None);
    assert_eq!(lacks(&site, "--topics payments").await, None);
    assert_eq!(lacks(&site, "").await, Some(5));
    let into_running = format!(
        "restore --dry-run --topics orders --rename orders=copy --target {}",
        broker.address
    );
    assert_eq!(site.read(&into_running).await.ok()["missed"]["records"], 5);
    assert!(site.read("list").await.stdout.contains(id(&found)));

    // A topic that no backup has seen yet. Confirming the first gap does not confirm this one.
    publish(&broker, "refunds", 3).await;
    broker.expire("refunds", 2).await;
    let confirm = format!("--confirm-loss {}", id(&found));
    let second = site.create(&broker, &confirm).await;
    assert_eq!(second["gaps"], 2);
    site.read("confirm-loss --gap gap-1")
        .await
        .fails(1, "no gap-1");
    let confirm = format!("confirm-loss --gap {}", id(&second));
    site.read(&confirm).await.ok();
    assert_eq!(lacks(&site, "").await, None);
    assert_eq!(
        lacks(&site, &format!("{between} --topics orders")).await,
        Some(5)
    );
    assert_eq!(site.create(&broker, "--keep-last 1").await["gaps"], 0);
    assert_eq!(site.files(".confirmed").len(), 1);
}

#[tokio::test]
async fn a_follower_reports_what_expired_while_it_was_away() {
    let (site, broker, follower) = followed_shop().await;
    follower.stop().await;
    publish(&broker, "orders", 7).await;
    let between = until_now().await;
    broker.expire("orders", 8).await;
    for _ in 0..2 {
        let follower = site.follow(&broker.address, 1).await;
        let status = follower.has_saved().await;
        assert_eq!(status["missed"]["records"], 5, "{status}");
        follower.stop().await;
    }
    assert_eq!(lacks(&site, &between).await, Some(5));
    assert_eq!(site.create(&broker, "").await["gaps"], 5);
    assert_eq!(lacks(&site, "--rebuild").await, Some(5));
}

#[tokio::test]
async fn what_a_rebuilt_volume_lacks_is_counted_once_and_only_until_it_is_confirmed() {
    for is_followed in [false, true] {
        let (site, broker) = (Site::new(), shop().await);
        site.create(&broker, "").await;
        publish(&broker, "orders", 7).await;
        let between = until_now().await;
        broker.expire("orders", 8).await;
        if is_followed {
            let follower = site.follow(&broker.address, 1).await;
            follower.has_saved().await;
            follower.stop().await;
        } else {
            site.create(&broker, "").await;
        }

        // The new volume has the offsets 0 to 2, 8 and 9.
        let (broker, rebuilt) = site.rebuild(broker, &between).await;
        assert_eq!(rebuilt["missed"]["records"], 5, "{rebuilt}");
        let found = site.create(&broker, "").await;
        assert_eq!(found["gaps"], 5, "{found}");
        let confirm = format!("--confirm-loss {}", id(&found));
        assert_eq!(site.create(&broker, &confirm).await["gaps"], 0);
        site.assert_restores(&broker).await;
    }
}

#[tokio::test]
async fn a_gap_from_before_a_loss_does_not_excuse_a_new_record_at_its_offsets() {
    let (site, broker) = (Site::new(), Released::with(&orders(records(0..3))).await);
    site.create(&broker, "").await;
    publish(&broker, "orders", 7).await;
    broker.expire("orders", 8).await;
    assert_eq!(site.create(&broker, "").await["gaps"], 5);

    // An emptied volume uses the offsets of that gap again. Nobody confirms the gap.
    let broker = Released::with(&orders(records(0..6))).await;
    let emptied = site.create(&broker, "").await;
    let confirm = format!(
        "--confirm-loss {}",
        emptied["protected"][0].as_str().unwrap()
    );
    assert!(site.create(&broker, &confirm).await["protected"].is_null());
    let (broker, rebuilt) = site.rebuild(broker, "").await;
    assert!(site.create(&broker, "").await["protected"].is_null());

    let behind_gap = rebuilt["lost"][0]["to"].as_u64().unwrap();
    let without_last = records((0..5).chain([behind_gap]));
    let broker = Released::with(&orders(without_last)).await;
    let found = site.create(&broker, "").await;
    assert!(found["protected"].is_array(), "{found}");
}

#[tokio::test]
async fn saved_records_markers_and_newly_selected_topics_are_no_gap() {
    let (site, broker) = (Site::new(), shop().await);
    site.create(&broker, "--topics orders").await;
    broker.expire("payments", 1).await;
    let follower = site.follow(&broker.address, 1).await;
    follower.caught_up().await;
    // The offsets that a rebuild skips have no records either.
    follower.stop().await;
    let (broker, _) = site.rebuild(broker, "").await;
    let follower = site.follow(&broker.address, 1).await;
    let last = publish(&broker, "orders", 1).await;

    let mut client = broker.client().await;
    let mut producer = client.init_producer_id(None).await.unwrap();
    append_in_transaction(&mut client, &mut producer, "t", "orders").await;
    let (_, end) = client.get_offset_bounds("orders", 0).await.unwrap();
    assert_eq!(end, last + 3, "a marker follows the record");

    follower.caught_up().await;
    broker.expire("orders", end).await;
    assert!(follower.caught_up().await["missed"].is_null());
    let result = site.create(&broker, "").await;
    assert!(
        result["gaps"] == 0 && result["missed"].is_null(),
        "{result}"
    );
}
