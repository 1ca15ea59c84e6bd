//! Runs repair damaged files, and restores pass those that a person has confirmed.

use std::ops::Range;

use chrono::{TimeDelta, Utc};
use rivven_backup::format::Record;
use rivven_backup::format::point::Groups;

use crate::broker::Released;
use crate::bucket::Bucket;
use crate::cli::{Site, confirmation, publish, until_now};
use crate::made::{add, add_with_groups, noise, orders, records};

/// An archive of 400 orders in four files, with the names of these files.
async fn archive() -> (Site, Bucket, Vec<String>) {
    let (site, bucket) = Site::with_bucket().await;
    add(
        &site.archive(),
        &orders(records(0..400)),
        TimeDelta::days(1),
    )
    .await;
    let files = bucket.below("data/");
    (site, bucket, files)
}

fn path(name: &str) -> &str {
    name.strip_prefix("orders/").unwrap()
}

fn without(gaps: &[Range<u64>]) -> Vec<Record> {
    records((0..400).filter(|offset| !gaps.iter().any(|gap| gap.contains(offset))))
}

#[tokio::test]
async fn a_run_repairs_all_restore_points_without_deleting_or_overwriting() {
    let (site, bucket, files) = archive().await;
    let broker = site.restored("").await;
    bucket.damage(&files[0]);
    bucket.edit(|all| all.remove(&files[1]));
    let cold = files[2].clone();
    bucket.set_rule(move |asked, all| match asked.kind.as_str() {
        "GET" if asked.name == cold => Some((403, "InvalidObjectState")),
        "PUT" | "DELETE" if all.contains_key(&asked.name) => Some((403, "AccessDenied")),
        _ => None,
    });
    assert!(site.create(&broker, "--read-back-mib-per-day 0").await["readBack"]["days"].is_null());
    site.read("verify").await.fails(1, path(&files[0]));

    let result = site.create(&broker, "").await;
    let repaired = result["readBack"]["repaired"].to_string();
    assert!(
        repaired.contains("is damaged") && repaired.contains("cold storage"),
        "{result}"
    );
    assert!(
        result["missed"].is_null() && result["readBack"]["days"] == 1,
        "{result}"
    );
    site.read("verify").await.ok();

    bucket.take_log();
    assert!(site.create(&broker, "").await["readBack"]["repaired"].is_null());
    site.assert_restores(&broker).await;
    assert!(
        !bucket
            .take_log()
            .iter()
            .any(|it| files[..3].contains(&it.name))
    );

    bucket.set_rule(|_, _| None);
    site.read("prune --keep-last 1").await.ok();
    assert_eq!(
        (bucket.below("data/").len(), bucket.below("damage/").len()),
        (4, 0)
    );
    site.assert_restores(&broker).await;
}

#[tokio::test]
async fn what_the_broker_lacks_too_is_reported_until_it_is_confirmed_and_costs_no_intact_record() {
    let (site, bucket, files) = archive().await;
    let point = site.points().await.remove(0);
    let broker = Released::with(&orders(without(&[190..200, 250..260]))).await;
    bucket.damage(&files[1]);
    site.create(&broker, "").await;
    let result = site.create(&broker, "--backup-name other").await;
    let report = result["missed"]["damaged"].to_string();
    for part in [path(&files[1]), "orders/0 from offset 100 to 199", &point] {
        assert!(report.contains(part), "{result}");
    }
    let restored = site.restored("").await.records("orders").await;
    assert!(restored == records((0..190).chain(200..400)));

    site.create(&broker, "").await;
    site.read("prune --keep-last 1").await.ok();
    assert!(
        bucket.names().contains(&files[1]),
        "a person may still put it back"
    );
    let gap = result["missed"]["id"].as_str().unwrap();
    let result = site.create(&broker, &format!("--confirm-loss {gap}")).await;
    assert_eq!(result["missed"]["records"], 0);
    // That confirmation passes no file.
    let oldest = site.points().await.remove(0);
    confirmation(
        site.try_restore(&format!("--point {oldest} --confirm-damage {gap}"))
            .await,
    );
    site.read("prune --keep-last 1").await.ok();
    site.read("verify").await.ok();
}

#[tokio::test]
async fn the_loss_of_a_replacement_is_reported_once() {
    let (site, bucket, files) = archive().await;
    let broker = site.restored("").await;
    bucket.damage(&files[0]);
    site.create(&broker, "").await;
    broker.expire("orders", 100).await;
    bucket.edit(|all| all.retain(|name, _| !name.contains("/data/") || files.contains(name)));
    for _ in 0..2 {
        let result = site.create(&broker, "").await;
        assert_eq!(result["missed"]["records"], 100, "{result}");
    }
}

#[tokio::test]
async fn an_outage_is_no_damage_and_fails_no_backup() {
    let (site, bucket, _) = archive().await;
    let broker = site.restored("").await;
    bucket.set_rule(|asked, _| {
        (asked.kind == "GET" && asked.name.contains("/data/")).then_some((503, "SlowDown"))
    });
    let result = site.create(&broker, "").await;
    assert!(
        result["readBack"]["error"]
            .to_string()
            .contains("unavailable"),
        "{result}"
    );
    assert!(result["missed"].is_null() && bucket.below("damage/").is_empty());
}

#[tokio::test]
async fn a_replacement_that_is_damaged_too_is_not_used() {
    let (site, bucket, files) = archive().await;
    let broker = site.restored("").await;
    bucket.damage(&files[1]);
    bucket.set_rule(move |asked, all| {
        if asked.name.starts_with("orders/data/")
            && !files.contains(&asked.name)
            && let Some(file) = all.get_mut(&asked.name)
        {
            file.0.truncate(10);
        }
        None
    });
    let result = site.create(&broker, "").await;
    assert!(
        result["incomplete"]
            .to_string()
            .contains("not repaired yet"),
        "{result}"
    );
    bucket.set_rule(|_, _| None);
    assert!(site.create(&broker, "--read-back-mib-per-day 0").await["incomplete"].is_null());
    site.read("verify").await.ok();
}

#[tokio::test]
async fn a_restore_passes_exactly_the_confirmed_files_and_writes_nothing_to_the_archive() {
    let (site, bucket, files) = archive().await;
    bucket.set_rule(|asked, _| (asked.kind == "PUT").then_some((403, "AccessDenied")));
    bucket.damage(&files[0]);
    let of_one = confirmation(site.try_restore("").await);
    bucket.edit(|all| all.remove(&files[2]));
    let failed = site.try_restore(&of_one).await;
    for (file, offsets) in [(0, "0 to 99"), (2, "200 to 299")] {
        assert!(
            failed
                .stderr
                .contains(&format!("{offsets}: {}", path(&files[file]))),
            "{failed:?}"
        );
    }
    let (of_both, rest) = (confirmation(failed), without(&[0..100, 200..300]));

    let (volume, outcome) = site.volume(&of_both).await;
    outcome.prints("deleted keys can return, and CDC tables need a new copy");
    assert_eq!(outcome.ok()["missed"]["records"], 200);
    let broker = Released::start(volume).await;
    assert!(broker.records("orders").await == rest);

    let publish = format!("restore --target {} --rename orders=copy", broker.address);
    assert_eq!(confirmation(site.read(&publish).await), of_both);
    let result = site.read(&format!("{publish} {of_both}")).await.ok();
    assert!(
        result["written"] == 200 && result["missed"]["records"] == 200,
        "{result}"
    );
}

#[tokio::test]
async fn a_rebuild_passes_damage_in_files_and_the_journal_and_its_backups_are_whole() {
    for is_to_a_time in [false, true] {
        let (site, bucket, files) = archive().await;
        let broker = site.restored("").await;
        for _ in 0..3 {
            publish(&broker, "orders", 2).await;
            site.follow(&broker.address, 1).await.has_saved().await;
        }
        let until = if is_to_a_time {
            until_now().await
        } else {
            String::new()
        };
        let mut expected = broker.records("orders").await;
        expected.retain(|it| !(300..400).contains(&it.offset) && !(402..404).contains(&it.offset));
        bucket.damage(&files[3]);
        bucket.damage(&bucket.below("journal/")[1]);

        let confirmed = confirmation(site.try_restore(&format!("--rebuild {until}")).await);
        let (broker, result) = site.rebuild(broker, &format!("{until} {confirmed}")).await;
        assert_eq!(result["missed"]["records"], 102, "{result}");
        assert!(broker.everything().await[&("orders".to_owned(), 0)].1 == expected);
        let result = site.create(&broker, "--read-back-mib-per-day 0").await;
        assert!(result["protected"].is_null(), "{result}");
        site.assert_restores(&broker).await;
    }
}

#[tokio::test]
async fn a_run_reports_damage_in_the_journal_and_in_a_restore_point() {
    let (site, bucket, _) = archive().await;
    let broker = site.restored("").await;
    publish(&broker, "orders", 2).await;
    site.follow(&broker.address, 1).await.has_saved().await;
    // Only the journal has these records now.
    broker.expire("orders", 402).await;
    site.create(&broker, "--read-back-mib-per-day 0").await;
    for (folder, expected) in [
        ("journal/", "orders/0 from offset 400 to 401: journal/"),
        ("points/", "breaks that restore point"),
    ] {
        bucket.damage(&bucket.below(folder)[0]);
        let result = site.create(&broker, "").await;
        assert!(
            result["missed"]["damaged"].to_string().contains(expected),
            "{result}"
        );
    }
}

#[tokio::test]
async fn a_file_that_a_rebuild_has_passed_is_not_reported_again() {
    for (file, is_to_a_time) in [(1, false), (3, false), (3, true)] {
        let (site, bucket, files) = archive().await;
        bucket.damage(&files[file]);
        let until = if is_to_a_time {
            until_now().await
        } else {
            String::new()
        };
        let confirmed = confirmation(site.try_restore(&format!("--rebuild {until}")).await);
        let broker = site
            .restored(&format!("--rebuild {until} {confirmed}"))
            .await;
        for _ in 0..2 {
            let result = site.create(&broker, "").await;
            assert!(
                result["gaps"] == 0 && result["missed"].is_null() && result["protected"].is_null(),
                "{result}"
            );
            publish(&broker, "orders", 1).await;
        }
        assert_eq!(site.restore("--rebuild").await["records"], 301);
    }
}

#[tokio::test]
async fn a_damaged_restore_point_expires_with_its_confirmation_unless_a_later_release_wrote_it() {
    for (content, stays) in [("", false), (r#"{"format":2}"#, true)] {
        let (site, bucket, _) = archive().await;
        let broker = site.restored("").await;
        let point = bucket.below("points/").remove(0);
        bucket.edit(|files| files.get_mut(&point).unwrap().0 = content.into());
        let options = "--keep-days 90 --read-back-mib-per-day 0";
        site.create(&broker, options).await;
        let result = site.create(&broker, options).await;
        assert!(
            result["notPruned"]
                .to_string()
                .contains("confirming its loss"),
            "{result}"
        );
        let gap = result["missed"]["id"].as_str().unwrap();
        let result = site
            .create(&broker, &format!("{options} --confirm-loss {gap}"))
            .await;
        assert_eq!(
            [
                result["notPruned"].is_string(),
                bucket.names().contains(&point)
            ],
            [stays; 2],
            "{result}"
        );
    }
}

#[tokio::test]
async fn the_check_reads_the_newest_point_first_and_older_files_with_the_rest_of_its_limit() {
    let (site, bucket) = Site::with_bucket().await;
    let all = orders((0..200).map(noise));
    add_with_groups(&site.archive(), &all, Groups::new(), 10, Utc::now()).await;
    let (broker, files) = (site.restored("").await, bucket.below("data/"));
    broker.expire("orders", 150).await;
    bucket.take_log();
    // Five files fit into the limit, and three into its part for the newest point.
    let result = site.create(&broker, "--read-back-mib-per-day 1").await;
    site.create(&broker, "--read-back-mib-per-day 1").await;
    let log = bucket.take_log();
    let reads = |files: &[String]| log.iter().filter(|it| files.contains(&it.name)).count();
    assert_eq!([reads(&files[..15]), reads(&files[15..])], [2, 3]);
    assert_eq!(result["readBack"]["days"], 2);
}

#[tokio::test]
async fn the_check_counts_the_newest_points_of_all_schedules() {
    let (site, _bucket) = Site::with_bucket().await;
    let topics = [
        ("large", vec![(0..200).map(noise).collect()]),
        ("small", vec![records(0..3)]),
    ];
    let broker = Released::with(&topics).await;
    add_with_groups(&site.archive(), &topics[..1], Groups::new(), 10, Utc::now()).await;
    site.create(&broker, "--backup-name a --topics large").await;
    let of_small = "--backup-name b --topics small --read-back-mib-per-day 1";
    let result = site.create(&broker, of_small).await;
    assert!(result["readBack"]["days"].as_u64() > Some(1), "{result}");
}
