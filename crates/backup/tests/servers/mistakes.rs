//! Common mistakes and unusual brokers damage no archive, and are reported.

use std::fs;
use std::time::SystemTime;

use chrono::{Duration, Utc};
use rivven_backup::format::Record;
use rivven_backup::format::point::Groups;

use crate::broker::Released;
use crate::cli::{Site, publish, shop};
use crate::made::{add, orders, record, records};

#[tokio::test]
async fn a_second_cluster_is_refused_until_the_archive_is_handed_over() {
    let (site, broker) = (Site::new(), shop().await);
    site.create(&broker, "").await;
    let files = site.files("");
    for more in ["", "--take-over uid-3"] {
        let refused = site
            .try_create(&broker, &format!("--cluster-uid uid-2 {more}"))
            .await;
        let message = refused.fails(3, "rivven.io/take-over-archive=uid-1");
        assert!(message.contains("shop/orders") && message.contains("another path"));
    }
    site.restore("--cluster-uid uid-2").await;
    site.try_restore("--cluster-uid uid-2 --rebuild")
        .await
        .fails(3, "shop/orders");
    site.read("prune --cluster-uid uid-2 --keep-last 1")
        .await
        .fails(3, "shop/orders");
    assert_eq!(site.files(""), files);

    let follower = site.follow(&broker.address, 1).await;
    follower.caught_up().await;
    site.create(&broker, "--cluster-uid uid-2 --take-over uid-1")
        .await;
    site.try_create(&broker, "").await.fails(3, "uid-2");
    site.try_create(&broker, "--cluster-uid uid-3 --take-over uid-1")
        .await
        .fails(3, "uid-2");
    publish(&broker, "orders", 1).await;
    follower.reports_error("take-over-archive=uid-2").await;
    assert!(site.files(".step").is_empty());
}

#[tokio::test]
async fn without_a_uid_another_cluster_is_recognized_by_its_records() {
    let (production, staging) = (shop().await, Released::empty().await);
    publish(&staging, "orders", 1).await;
    for (first, owner) in [
        ("", production.address.as_str()),
        ("--cluster-uid uid-1", "uid-1"),
    ] {
        let (site, take_over) = (Site::anonymous(), format!("--take-over {owner}"));
        site.create(&production, first).await;
        site.create(&production, "").await;
        site.try_create(&staging, "").await.fails(3, &take_over);
        assert!(site.create(&staging, &take_over).await["protected"].is_array());
    }
}

#[tokio::test]
async fn a_schedule_deletes_only_its_own_restore_points() {
    let broker = shop().await;
    for (site, hourly) in [
        (Site::new(), "--backup-name hourly --topics orders"),
        (Site::anonymous(), ""),
    ] {
        let nightly = site.create(&broker, "--keep-days 90").await;
        for _ in 0..3 {
            publish(&broker, "orders", 1).await;
            let hourly = site
                .create(&broker, &format!("{hourly} --keep-last 1"))
                .await;
            assert_eq!(
                site.points().await,
                [nightly["point"].clone(), hourly["point"].clone()]
            );
        }
        site.read("verify").await.ok();
        assert_eq!(site.files(".avro").len(), 3);
        site.assert_restores(&broker).await;
    }
}

#[tokio::test]
async fn restore_points_of_an_earlier_release_stay_until_no_schedule_wants_them() {
    let (site, broker) = (Site::new(), shop().await);
    let mut old = Vec::new();
    for days in [100, 50] {
        let topics = orders(records(0..3));
        old.push(add(&site.archive(), &topics, Duration::days(days)).await);
    }
    let hourly = "--backup-name hourly --keep-last 1";
    site.create(&broker, hourly).await;
    site.create(&broker, "--keep-days 90").await;
    assert!(site.points().await.starts_with(&old));
    fs::File::open(&site.files(".owner")[0])
        .unwrap()
        .set_modified(SystemTime::UNIX_EPOCH)
        .unwrap();
    site.create(&broker, hourly).await;
    assert_eq!(site.points().await[0], old[1]);

    let between = (Utc::now() - Duration::days(20)).to_rfc3339();
    assert_eq!(
        site.restore(&format!("--point {between}")).await["point"],
        old[1]
    );
    site.try_restore("--point 2001-01-01T00:00:00Z")
        .await
        .fails(5, "has no restore point");
}

#[tokio::test]
async fn a_misspelled_topic_fails_the_backup_but_the_others_are_saved() {
    let (site, broker) = (Site::new(), shop().await);
    site.create(&broker, "--topics orders,payments,future-*")
        .await;
    site.try_create(&broker, "--topics ordres*")
        .await
        .fails(1, "no topic ordres*");
    site.try_create(&broker, "--topics orders,paymnets --keep-last 1")
        .await
        .fails(1, "no topic paymnets");
    assert_eq!(site.points().await.len(), 3);
    assert_eq!(site.restore("").await["records"], 3);
    site.try_restore("--topics orders,paymnets")
        .await
        .fails(1, "no topic paymnets");
}

#[tokio::test]
async fn failed_backups_do_not_displace_complete_restore_points() {
    let (site, broker) = (Site::new(), shop().await);
    let complete = site.create(&broker, "--keep-last 2").await;
    for _ in 0..2 {
        site.try_create(&broker, "--topics orders,paymnets --keep-last 2")
            .await
            .fails(1, "no topic paymnets");
    }
    let corrected = "--topics orders,payments --keep-last 2";
    let second = site.create(&broker, corrected).await;
    assert_eq!(complete["point"], site.points().await[0]);
    let third = site.create(&broker, corrected).await;
    assert_eq!(
        site.points().await,
        [second["point"].clone(), third["point"].clone()]
    );
}

#[tokio::test]
async fn a_large_record_never_ends_a_partition() {
    let sized = |offset| {
        let size = match offset {
            900 => 8 << 20,
            905 => 10 << 20,
            _ => 4000,
        };
        Record {
            value: vec![b'x'; size].into(),
            ..record(offset)
        }
    };
    let broker = Released::with(&orders((0..911).map(sized))).await;
    let result = Site::new().create(&broker, "").await;
    assert_eq!(result["records"], 910);
    assert!(
        result["incomplete"]
            .to_string()
            .contains("[905] of orders/0"),
        "{result}"
    );
}

#[tokio::test]
async fn more_than_ten_thousand_groups_are_saved() {
    let group = |number| {
        (
            format!("g{number}"),
            [("orders".to_owned(), [(0, 1)].into())].into(),
        )
    };
    let groups: Groups = (0..10_001).map(group).collect();
    let broker = Released::with_groups(&orders(records(0..3)), groups.clone()).await;
    let site = Site::new();
    assert!(site.create(&broker, "").await["incomplete"].is_null());
    assert!(site.archive().point(None).await.unwrap().groups == groups);
}

#[tokio::test]
async fn a_backup_counts_if_pruning_fails() {
    let (site, broker) = (Site::new(), shop().await);
    site.create(&broker, "").await;
    fs::write(&site.files(".json")[0], "damaged").unwrap();
    let result = site.create(&broker, "--keep-last 2").await;
    assert_eq!(result["records"], 5);
    assert!(
        result["notPruned"].to_string().contains("is damaged"),
        "{result}"
    );
}

#[tokio::test]
async fn a_failure_begins_with_its_cause() {
    let (site, address) = (Site::new(), shop().await.lose()[0].to_string());
    let failed = site.run(&site.creation(&address)).await;
    assert!(failed.fails(1, &address).starts_with("Connection refused"));
}
