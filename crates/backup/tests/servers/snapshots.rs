//! A volume that goes back in time, and lacks nothing but whole topics.

use std::fs;

use rivven_contract::canary;
use tempfile::{TempDir, tempdir};

use crate::broker::Released;
use crate::cli::{Site, choices, publish, shop, until_now};
use crate::made::files;

/// The id of the canary after an empty start or a rebuild.
const RENAMED: &str = "uid-1_20300101T000000Z";

/// Writes as the operator does, and waits until these records are in the past.
async fn write_canary(broker: &Released, count: u64) {
    publish(broker, &canary::topic("uid-1"), count).await;
    until_now().await;
}

/// A shop with a canary, and a snapshot of its volume, after which the operator has written again.
async fn shop_with_snapshot() -> (Released, TempDir) {
    let (broker, snapshot) = (shop().await, tempdir().unwrap());
    broker.create_topic(&canary::topic("uid-1"), 1).await;
    write_canary(&broker, 2).await;
    for file in files(broker.volume(), "") {
        let below = file.strip_prefix(broker.volume()).unwrap();
        if below.extension().is_none_or(|it| it != "wal") {
            let copy = snapshot.path().join(below);
            fs::create_dir_all(copy.parent().unwrap()).unwrap();
            fs::copy(&file, copy).unwrap();
        }
    }
    write_canary(&broker, 1).await;
    (broker, snapshot)
}

async fn add_topic(broker: &Released) {
    broker.create_topic("new", 1).await;
    publish(broker, "new", 20).await;
}

async fn delete_topic(broker: &Released, topic: &str) {
    broker.client().await.delete_topic(topic).await.unwrap();
}

/// Returns the report of a loss, if there is one.
async fn save(site: &Site, broker: &Released, follows: bool) -> Option<String> {
    let report = if follows {
        site.follow(&broker.address, 1).await.has_saved().await["diverged"].take()
    } else {
        site.create(broker, "--keep-last 1").await["protected"].take()
    };
    (!report.is_null()).then(|| report.to_string())
}

#[tokio::test]
async fn a_topic_that_a_snapshot_lacks_is_a_loss() {
    // Before a scheduled run, the canary has long caught up, and its old records have expired.
    for (follows, later_writes) in [(true, 0), (false, 0), (false, 9)] {
        let (site, (broker, snapshot)) = (Site::new(), shop_with_snapshot().await);
        site.create(&broker, "").await;
        add_topic(&broker).await;
        save(&site, &broker, follows).await;

        let broker = Released::start_at(snapshot, broker.lose()).await;
        if later_writes > 0 {
            write_canary(&broker, later_writes).await;
            broker.expire(&canary::topic("uid-1"), later_writes).await;
        }
        let report = save(&site, &broker, follows).await;
        assert!(report.is_some(), "{follows} {later_writes}");
        for _ in 0..2 {
            let outcome = site.try_create(&broker, "--keep-last 1").await;
            outcome.prints("gone back in time, and lacks the topic new");
            assert_eq!(outcome.ok()["protected"].as_array().unwrap().len(), 1);
        }
        let [before, newest] = choices(site.try_restore("").await);
        assert_eq!(site.restore(&before).await["records"], 25);
        assert_eq!(site.restore(&newest).await["records"], 5);
    }
}

#[tokio::test]
async fn a_topic_that_the_returned_disk_of_an_earlier_canary_lacks_is_a_loss() {
    let (site, (broker, old_disk)) = (Site::new(), shop_with_snapshot().await);
    delete_topic(&broker, &canary::topic("uid-1")).await;
    broker.create_topic(&canary::topic(RENAMED), 1).await;
    publish(&broker, &canary::topic(RENAMED), 1).await;
    add_topic(&broker).await;
    assert_eq!(save(&site, &broker, false).await, None);

    let broker = Released::start_at(old_disk, broker.lose()).await;
    assert!(save(&site, &broker, false).await.is_some());
}

#[tokio::test]
async fn the_backup_of_other_topics_does_not_hide_that_loss() {
    let (site, (broker, snapshot)) = (Site::new(), shop_with_snapshot().await);
    add_topic(&broker).await;
    let own = "--backup-name own --topics new*,payments";
    let other = "--backup-name other --topics orders";
    site.create(&broker, own).await;
    site.create(&broker, other).await;
    let broker = Released::start_at(snapshot, broker.lose()).await;
    assert!(site.create(&broker, other).await["protected"].is_null());
    assert!(site.create(&broker, own).await["protected"].is_array());
}

#[tokio::test]
async fn a_deleted_topic_is_no_loss_after_a_kill_or_without_the_canary() {
    for follows in [false, true] {
        let (site, (mut broker, _)) = (Site::new(), shop_with_snapshot().await);
        add_topic(&broker).await;
        save(&site, &broker, follows).await;
        delete_topic(&broker, "new").await;
        broker.crash().await;
        assert_eq!(save(&site, &broker, follows).await, None);

        delete_topic(&broker, "payments").await;
        delete_topic(&broker, &canary::topic("uid-1")).await;
        assert_eq!(save(&site, &broker, follows).await, None);
    }
}

#[tokio::test]
async fn a_deleted_topic_is_no_loss_after_a_rebuild_or_a_snapshot_that_has_all_records() {
    for is_rebuilt in [false, true] {
        let (site, (broker, snapshot)) = (Site::new(), shop_with_snapshot().await);
        site.create(&broker, "").await;
        let broker = if is_rebuilt {
            let (broker, _) = site.rebuild(broker, "").await;
            broker.create_topic(&canary::topic(RENAMED), 1).await;
            broker
        } else {
            let broker = Released::start_at(snapshot, broker.lose()).await;
            assert_eq!(save(&site, &broker, true).await, None);
            broker
        };
        delete_topic(&broker, "payments").await;
        assert_eq!(save(&site, &broker, true).await, None, "{is_rebuilt}");
    }
}

#[tokio::test]
async fn the_writes_to_the_canary_cause_no_upload() {
    let (site, (broker, _)) = (Site::new(), shop_with_snapshot().await);
    let follower = site.follow(&broker.address, 1).await;
    publish(&broker, "orders", 1).await;
    follower.caught_up().await;
    let files = site.files("");
    write_canary(&broker, 1).await;
    follower.caught_up().await;
    follower.stop().await;
    save(&site, &broker, true).await;
    assert_eq!(site.files(""), files);
}
