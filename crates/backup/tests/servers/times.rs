//! A restore to a time says what it lacks, and names the nearest times that are whole.

use std::fs;

use chrono::Utc;
use rivven_test_support::wire::append_in_transaction;

use crate::broker::Released;
use crate::cli::{Site, lacks, publish, shop, time, until_now};
use crate::made::orders;

/// Asserts what a restore and its dry run lack, and returns the numbers of records at the whole times.
async fn assert_lacks(site: &Site, broker: &Released, until: &str, offsets: &str) -> Vec<u64> {
    let missed = site.restore(&format!("--topics orders {until}")).await["missed"].take();
    let dry_run = format!(
        "restore --dry-run --topics orders --rename orders=copy --target {} {until}",
        broker.address
    );
    assert_eq!(site.read(&dry_run).await.ok()["missed"], missed);
    let (text, mut records) = (missed["offsets"].as_str().unwrap(), Vec::new());
    assert!(
        text.starts_with(&format!("orders/0 from offset {offsets};")),
        "{text}"
    );
    for whole in text.split(' ').filter(|word| word.ends_with('Z')) {
        let result = site
            .restore(&format!("--topics orders --until {whole}"))
            .await;
        assert!(
            result["missed"].is_null() && result["until"] == whole,
            "{result}"
        );
        records.push(result["records"].as_u64().unwrap());
    }
    records
}

#[tokio::test]
async fn what_was_compacted_before_the_next_backup_is_named() {
    for follows in [false, true] {
        let (site, broker) = (Site::new(), shop().await);
        broker.set_compacted("orders").await;
        site.create(&broker, "").await;
        publish(&broker, "orders", 2).await;
        let until = until_now().await;
        publish(&broker, "orders", 2).await;
        let mut records = broker.records("orders").await;
        records.drain(3..5);
        let compacted = Released::with(&orders(records)).await;
        compacted.set_compacted("orders").await;
        if follows {
            site.follow(&compacted.address, 1).await.has_saved().await;
        }
        site.create(&compacted, "").await;
        assert_eq!(assert_lacks(&site, &broker, &until, "3 to 4").await, [3, 5]);
        // The time has left the retention.
        site.create(&compacted, "--keep-last 1").await;
        assert_eq!(assert_lacks(&site, &broker, &until, "0 to 4").await, [5]);
    }
}

#[tokio::test]
async fn a_missing_file_of_the_journal_is_noticed() {
    let (site, broker) = (Site::new(), shop().await);
    site.create(&broker, "").await;
    publish(&broker, "orders", 3).await;
    site.follow(&broker.address, 1).await.has_saved().await;
    let until = until_now().await;
    broker.expire("orders", 5).await;
    site.create(&broker, "").await;
    assert_eq!(lacks(&site, &until).await, None);
    fs::remove_file(&site.files(".compacted")[0]).unwrap();
    assert_eq!(assert_lacks(&site, &broker, &until, "3 to 4").await, [3, 1]);
    site.read("verify")
        .await
        .fails(1, "the journal before points/");
    site.create(&broker, "--keep-last 1").await;
    site.read("verify").await.ok();
}

#[tokio::test]
async fn markers_of_transactions_are_not_lacking() {
    for is_compacted in [false, true] {
        let (site, broker, mut follower) = (Site::new(), shop().await, None);
        site.create(&broker, "").await;
        if is_compacted {
            broker.set_compacted("orders").await;
            follower
                .insert(site.follow(&broker.address, 3600).await)
                .has_saved()
                .await;
        }
        let mut client = broker.client().await;
        let mut producer = client.init_producer_id(None).await.unwrap();
        append_in_transaction(&mut client, &mut producer, "t", "orders").await;
        let until = until_now().await;
        publish(&broker, "orders", 1).await;
        if let Some(follower) = follower {
            follower.stop().await;
        }
        site.create(&broker, "").await;
        assert_eq!(lacks(&site, &until).await, None);
    }
}

#[tokio::test]
async fn a_deleted_topic_is_complete_only_until_it_was_last_saved() {
    let (site, broker) = (Site::new(), shop().await);
    site.create(&broker, "").await;
    let unsaved = Utc::now();
    publish(&broker, "orders", 1).await;
    let until = until_now().await;
    broker.client().await.delete_topic("orders").await.unwrap();
    site.follow(&broker.address, 1).await.has_saved().await;
    assert!(time(&site.restore(&until).await["until"]) < Some(unsaved));
}

#[tokio::test]
async fn a_journal_that_outlives_its_restore_point_does_not_vouch_for_its_records() {
    let (site, broker) = (Site::new(), shop().await);
    site.create(&broker, "").await;
    publish(&broker, "orders", 2).await;
    site.create(&broker, "").await;
    let until = until_now().await;
    broker.expire("orders", 5).await;
    site.follow(&broker.address, 1).await.has_saved().await;
    site.create(&broker, "").await;
    fs::remove_file(&site.files(".json")[1]).unwrap();
    assert_eq!(assert_lacks(&site, &broker, &until, "3 to 4").await, [3, 0]);
}

#[tokio::test]
async fn records_that_a_merge_has_left_to_a_restore_point_that_is_gone_are_named() {
    for is_deleted in [false, true] {
        let (site, broker) = (Site::new(), shop().await);
        site.create(&broker, "").await;
        publish(&broker, "orders", 3).await;
        site.follow(&broker.address, 1).await.has_saved().await;
        let until = until_now().await;
        site.create(&broker, "").await;
        broker.expire("orders", 5).await;
        if is_deleted {
            broker.client().await.delete_topic("orders").await.unwrap();
        }
        site.create(&broker, "").await;
        fs::remove_file(&site.files(".json")[1]).unwrap();
        let expected = if is_deleted { 3 } else { 2 };
        assert_eq!(lacks(&site, &until).await, Some(expected));
        assert_eq!(
            lacks(&site, &format!("--topics payments {until}")).await,
            None
        );
    }
}
