//! The follower, and restores to any moment.

use std::fs;

use hyper::StatusCode;
use serde_json::Value;
use tempfile::tempdir;

use crate::broker::Released;
use crate::bucket::{self, Bucket};
use crate::cli::{Follower, Site, publish, shop, time, until_now};
use crate::made::noise;

pub async fn followed_shop() -> (Site, Released, Follower) {
    let (site, broker) = (Site::new(), shop().await);
    site.create(&broker, "").await;
    let follower = site.follow(&broker.address, 1).await;
    (site, broker, follower)
}

#[tokio::test]
async fn every_moment_is_restored_exactly_before_and_after_compaction() {
    let (site, broker, follower) = followed_shop().await;
    let (mut client, mut moments) = (broker.client().await, Vec::new());
    let mut remember = async |offset: Option<u64>| {
        moments.push((until_now().await, broker.everything().await, offset));
    };
    for topic in ["orders", "orders", "payments", "short-lived", "orders"] {
        publish(&broker, topic, 3).await;
        remember(None).await;
    }
    broker.commit("orders", 7).await;
    publish(&broker, "payments", 2).await;
    follower.caught_up().await;
    remember(Some(7)).await;
    client.delete_topic("short-lived").await.unwrap();
    client.delete_records("payments", &[(0, 6)]).await.unwrap();
    broker.commit("orders", 9).await;
    publish(&broker, "orders", 1).await;
    follower.caught_up().await;
    remember(Some(9)).await;
    moments.push((String::new(), broker.everything().await, Some(9)));
    assert!(site.read("list").await.stdout.contains("continuous backup"));

    for _ in 0..2 {
        for (until, everything, offset) in &moments {
            let copy = site.restored(until).await;
            assert_eq!(copy.everything().await, *everything, "{until}");
            assert_eq!(copy.committed("orders").await, *offset, "{until}");
        }
        site.read("verify").await.ok();
        assert!(site.create(&broker, "--keep-last 1").await["notPruned"].is_null());
        assert!(site.files(".step").is_empty());
    }
    assert!(
        site.files(".compacted").is_empty(),
        "it expires with its restore point"
    );
    publish(&broker, "orders", 1).await;
    follower.caught_up().await;
    site.assert_restores(&broker).await;
}

#[tokio::test]
async fn a_moment_between_restore_points_needs_no_follower() {
    let (site, broker, mut moments) = (Site::new(), shop().await, Vec::new());
    for topic in ["orders", "new", "orders"] {
        publish(&broker, topic, 2).await;
        moments.push((until_now().await, broker.everything().await));
        publish(&broker, topic, 2).await;
        site.create(&broker, "").await;
    }
    for (until, everything) in moments {
        assert_eq!(site.restored(&until).await.everything().await, everything);
    }
    site.try_restore("--until 2001-01-01T00:00:00Z")
        .await
        .fails(5, "no saved record is that old");
}

#[tokio::test]
async fn a_later_restore_point_of_other_topics_does_not_end_the_journal() {
    let (site, broker) = (Site::new(), shop().await);
    site.create(&broker, "").await;
    publish(&broker, "orders", 2).await;
    publish(&broker, "payments", 2).await;
    let (until, everything) = (until_now().await, broker.everything().await);
    publish(&broker, "payments", 1).await;
    site.create(&broker, "--backup-name hourly --topics orders")
        .await;
    publish(&broker, "orders", 1).await;
    site.follow(&broker.address, 1).await.caught_up().await;
    assert_eq!(site.restored(&until).await.everything().await, everything);
}

#[tokio::test]
async fn a_deleted_topic_is_restored_into_the_followed_broker_and_the_restore_resumes() {
    let (site, broker, follower) = followed_shop().await;
    publish(&broker, "orders", 2).await;
    let part = until_now().await;
    publish(&broker, "orders", 2).await;
    broker.commit("orders", 6).await;
    publish(&broker, "orders", 2).await;
    follower.caught_up().await;
    let all = until_now().await;
    broker.client().await.delete_topic("orders").await.unwrap();
    for (until, there, written) in [(part, 0, 5), (all, 5, 4)] {
        follower.caught_up().await;
        let restore = format!(
            "restore --target {} --topics orders --rename orders=copy {until}",
            broker.address
        );
        let result = site.read(&restore).await.ok();
        assert!(
            result["there"] == there && result["written"] == written,
            "{result}"
        );
    }
    assert_eq!(broker.committed("copy").await, Some(6));
}

#[tokio::test]
async fn deleting_the_last_topic_under_a_connected_follower_is_a_loss() {
    let (site, broker, follower) = followed_shop().await;
    publish(&broker, "orders", 2).await;
    follower.caught_up().await;
    let (until, before) = (until_now().await, broker.everything().await);
    let point = site.points().await.pop().unwrap();
    let mut client = broker.client().await;

    client.delete_topic("payments").await.unwrap();
    assert!(follower.caught_up().await["diverged"].is_null());
    client.delete_topic("orders").await.unwrap();
    let status = follower.caught_up().await;
    assert!(status["diverged"].to_string().contains(&point), "{status}");

    let result = site.create(&broker, "--keep-last 1").await;
    assert_eq!(result["protected"], serde_json::json!([point]));
    assert_eq!(site.restored(&until).await.everything().await, before);
}

#[tokio::test]
async fn nothing_is_written_while_nobody_publishes() {
    let (site, mut broker, follower) = followed_shop().await;
    publish(&broker, "orders", 1).await;
    let (before, files) = (follower.caught_up().await, site.files(""));
    publish(&broker, &rivven_contract::canary::topic("uid-1"), 1).await;
    broker.commit("orders", 1).await;
    broker.crash().await;
    follower.caught_up().await;
    follower.stop().await;
    let after = site.follow(&broker.address, 1).await.caught_up().await;
    assert_eq!(after["recoverableUntil"], before["recoverableUntil"]);
    assert!(after["error"].is_null() && after["diverged"].is_null());
    assert_eq!(site.files(""), files);
}

#[tokio::test]
async fn a_follower_begins_an_archive_and_saves_the_last_records_when_it_is_stopped() {
    let (site, broker) = (Site::new(), shop().await);
    let follower = site.follow(&broker.address, 3600).await;
    follower.has_saved().await;
    publish(&broker, "orders", 4).await;
    follower.stop().await;
    assert_eq!(site.restore("").await["records"], 9);
}

#[tokio::test]
async fn two_followers_and_scheduled_backups_save_each_record_once() {
    let (site, mut broker, first) = followed_shop().await;
    let mut second = site.follow(&broker.address, 1).await;
    for round in 0..4 {
        let load = async {
            loop {
                publish(&broker, "orders", 5).await;
            }
        };
        let work = async {
            if round % 2 == 1 {
                assert!(site.create(&broker, "--keep-last 1").await["protected"].is_null());
            }
            second.caught_up().await;
        };
        tokio::select! { () = load => {}, () = work => {} }
        second.kill();
        second = site.follow(&broker.address, 1).await;
    }
    broker.crash().await;
    assert!(first.caught_up().await["diverged"].is_null());
    site.assert_restores(&broker).await;
    site.read("verify").await.ok();
}

#[tokio::test]
async fn records_that_were_read_outlast_a_failing_store_and_the_broker() {
    let (site, broker, follower) = followed_shop().await;
    follower.caught_up().await;
    let obstacle = site.path().join("journal/nightly");
    fs::create_dir_all(site.path().join("journal")).unwrap();
    fs::write(&obstacle, "").unwrap();
    publish(&broker, "orders", 1).await;
    let has = |status: &Value, text| status["error"].to_string().contains(text);
    follower
        .wait(|status| {
            has(status, "cannot be written") && status["behindSeconds"].as_u64() > Some(1)
        })
        .await;
    broker.lose();
    fs::remove_file(obstacle).unwrap();
    follower.wait(|status| has(status, "no connection")).await;
    assert_eq!(site.restore("").await["records"], 6);
}

#[tokio::test]
async fn a_bucket_holds_the_journal() {
    let (broker, bucket) = (shop().await, Bucket::start().await);
    let site = Site::new().in_bucket(bucket::URL, bucket.variables());
    site.create(&broker, "").await;
    let follower = site.follow(&broker.address, 1).await;
    // Large enough to be read in parts.
    let mut large = noise(0);
    large.value = (0..5).flat_map(|seed| noise(seed).value).collect();
    broker.publish("orders", vec![large; 2]).await;
    follower.caught_up().await;
    bucket.refuse(
        StatusCode::FORBIDDEN,
        "<Error><Code>QuotaExceeded</Code></Error>",
    );
    publish(&broker, "orders", 1).await;
    follower.reports_error("QuotaExceeded").await;
    assert_eq!(site.restore("").await["records"], 7);
}

#[tokio::test]
async fn a_broker_that_gives_offsets_out_again_begins_a_new_epoch() {
    let (mut site, mut broker, follower) = followed_shop().await;
    // The second loss follows a confirmed one without a backup in between.
    for written in [20, 1] {
        publish(&broker, "orders", 2).await;
        follower.caught_up().await;
        let before = broker.everything().await;
        broker = Released::start_at(tempdir().unwrap(), broker.lose()).await;
        publish(&broker, "orders", written).await;
        let status = follower.caught_up().await;
        let (_, rest) = status["diverged"]
            .as_str()
            .unwrap()
            .split_once("until ")
            .unwrap();
        let until = format!("--until {}", rest.split(' ').next().unwrap());
        let point = site.points().await.pop().unwrap();
        if written == 1 {
            for _ in 0..3 {
                assert_eq!(
                    site.create(&broker, "--keep-last 1").await["protected"],
                    serde_json::json!([point])
                );
            }
        }
        assert_eq!(site.restored(&until).await.everything().await, before);
        site.assert_restores(&broker).await;
        site.try_restore("--rebuild").await.fails(4, &point);
        site.set("RIVVEN_BACKUP_CONFIRM_LOSS", &point);
        let confirming = site.follow(&broker.address, 1).await;
        follower.wait(|status| status["diverged"].is_null()).await;
        confirming.kill();
    }
}

#[tokio::test]
async fn each_unconfirmed_loss_has_its_own_time_which_a_refused_cluster_learns_too() {
    let (site, mut broker, follower) = followed_shop().await;
    let mut lost = Vec::new();
    // No backup runs between the two losses.
    for written in [20, 1] {
        publish(&broker, "orders", 2).await;
        follower.caught_up().await;
        lost.push(broker.everything().await);
        broker = Released::start_at(tempdir().unwrap(), broker.lose()).await;
        publish(&broker, "orders", written).await;
        follower.caught_up().await;
    }
    let times = follower.caught_up().await["lossTimes"].clone();
    let mut restored = Vec::new();
    for time in times.as_object().unwrap().values() {
        let until = format!("--until {}", time.as_str().unwrap());
        restored.push(site.restored(&until).await.everything().await);
    }
    assert_eq!(restored, lost);
    assert_eq!(site.create(&broker, "").await["lossTimes"], times);

    follower.stop().await;
    let refused = site.try_create(&broker, "--cluster-uid uid-2").await;
    let result = refused.fails(3, "uid-1");
    let fields: Value = result.lines().next().unwrap().parse().unwrap();
    let refusal = site.try_restore("").await.fails(4, "choose a state");
    let (_, rest) = refusal.split_once("was saved at ").unwrap();
    let until = Value::from(rest.split(' ').next());
    let owner = &fields["owner"];
    assert!(owner["uid"] == "uid-1" && owner["cluster"] == "shop/orders");
    assert_eq!(
        (time(&owner["until"]), &fields["lossTimes"]),
        (time(&until), &times)
    );
    for (point, until) in times.as_object().unwrap() {
        assert!(
            time(&fields["noticedTimes"][point]) > time(until),
            "{fields}"
        );
    }

    // A follower that is refused reports the same.
    let mut other = Site::new().in_bucket(&site.url, Vec::new());
    other.set("RIVVEN_BACKUP_CLUSTER_UID", "uid-2");
    let follower = other.follow(&broker.address, 1).await;
    let status = follower.wait(|it| it["owner"].is_object()).await;
    for field in ["owner", "lossTimes", "noticedTimes"] {
        assert_eq!(status[field], fields[field]);
    }
}

#[tokio::test]
async fn damage_in_the_journal_is_reported_and_saved_again() {
    let (site, broker, follower) = followed_shop().await;
    for topic in ["orders", "payments", "orders"] {
        publish(&broker, topic, 1).await;
        follower.caught_up().await;
    }
    follower.kill();
    let file = site.files(".step").remove(1);
    let (name, intact) = (
        file.file_name().unwrap().to_str().unwrap(),
        fs::read(&file).unwrap(),
    );
    for (place, code) in [(0, 1), (intact.len() - 20, 6)] {
        let mut content = intact.clone();
        content[place] ^= 1;
        fs::write(&file, content).unwrap();
        site.read("verify").await.fails(1, name);
        site.try_restore("").await.fails(code, name);
    }
    fs::remove_file(file).unwrap();
    site.read("verify").await.fails(1, "is missing");
    let message = site.try_restore("").await.fails(1, "is missing");
    site.restore(&format!("--{}", &message[message.find("until").unwrap()..]))
        .await;
    site.follow(&broker.address, 1).await.caught_up().await;
    site.assert_restores(&broker).await;
}
