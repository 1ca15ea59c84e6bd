//! The old broker and its backups outlive a rebuild, or come back after it.

use std::fs;
use std::time::{Duration, SystemTime};

use chrono::TimeDelta;
use rivven_backup::state::loss;

use crate::broker::Released;
use crate::cli::{Site, publish, shop};
use crate::continuous::followed_shop;
use crate::made::{add, orders, records};
use crate::rebuilds::{assert_backups_continue, consumed};

const REPLACED: &str = "a rebuild has replaced";

/// Copies the files that another archive lacks, as uploads that were under way.
fn deliver(from: &Site, to: &Site) {
    for file in from.files("") {
        let copy = to.path().join(file.strip_prefix(from.path()).unwrap());
        if !copy.exists() {
            fs::create_dir_all(copy.parent().unwrap()).unwrap();
            fs::copy(&file, copy).unwrap();
        }
    }
}

fn age(site: &Site, end: &str, by: Duration) {
    for file in site.files(end) {
        let file = fs::File::open(file).unwrap();
        file.set_modified(SystemTime::now() - by).unwrap();
    }
}

#[tokio::test]
async fn what_the_old_follower_uploads_is_left_out_kept_and_reported() {
    let (site, old, old_follower) = followed_shop().await;
    publish(&old, "orders", 1).await;
    old_follower.caught_up().await;
    let new = site.restored("--rebuild").await;
    publish(&old, "orders", 2).await;
    old_follower.reports_error(REPLACED).await;
    assert_eq!(site.restore("").await["records"], 6);

    let follower = site.follow(&new.address, 1).await;
    follower.caught_up().await;
    publish(&old, "orders", 1).await;
    old_follower.stop().await;
    publish(&new, "orders", 2).await;
    let report = site.create(&new, "").await["superseded"].take();
    assert!(report.to_string().contains("journal/nightly"), "{report}");
    follower.wait(|status| status["superseded"] == report).await;
    follower.stop().await;
    assert_backups_continue(&site, &new).await;

    site.read("list").await.prints(report.as_str().unwrap());
    let late = site.restored("--superseded 0").await;
    assert_eq!(consumed(&late, 4).await, [4, 5, 6]);
    site.read("prune --superseded 1").await.fails(1, "no late");
    site.read("prune --superseded 0").await.ok();
    site.assert_restores(&new).await;
    assert!(site.create(&new, "").await["superseded"].is_null());
}

/// Before the first rebuild, files name no generation.
#[tokio::test]
async fn late_files_are_left_out_whatever_time_they_have() {
    let (site, old, cut_off) = (Site::new(), shop().await, Site::new());
    site.create(&old, "").await;
    deliver(&site, &cut_off);
    publish(&old, "orders", 2).await;
    cut_off.follow(&old.address, 1).await.caught_up().await;
    let (archive, late) = (cut_off.archive(), orders(records(0..9)));
    add(&archive, &late, TimeDelta::days(1)).await;
    let ahead = add(&archive, &late, TimeDelta::days(-1)).await;
    // A step that is inherited, and newer than the late one.
    publish(&old, "payments", 1).await;
    let payments = format!("{} --topics payments", old.address);
    site.follow(&payments, 1).await.caught_up().await;

    let new = site.restored("--rebuild").await;
    deliver(&cut_off, &site);
    age(&site, ".avro", Duration::from_hours(100));
    assert_eq!(site.points().await.len(), 1);
    assert_backups_continue(&site, &new).await;
    let (new, _) = site.rebuild(new, "").await;
    assert_backups_continue(&site, &new).await;
    let point = format!("--superseded 0 --point {ahead}");
    assert_eq!(site.restore(&point).await["records"], 9);
}

#[tokio::test]
async fn backups_that_restart_beside_the_old_broker_do_not_displace_the_rebuilt_one() {
    let (site, old, follower) = followed_shop().await;
    publish(&old, "orders", 1).await;
    follower.stop().await;
    let new = site.restored("--rebuild").await;
    let inherited = site.files("");
    // So far this looks like an abandoned rebuild.
    publish(&old, "orders", 2).await;
    site.follow(&old.address, 1).await.caught_up().await;
    site.create(&old, "--keep-last 1").await;
    assert!(inherited.iter().all(|file| file.exists()));

    publish(&new, "orders", 1).await;
    assert_backups_continue(&site, &new).await;
    let (new, _) = site.rebuild(new, "").await;
    assert!(site.create(&new, "").await["superseded"].is_string());
    let files = site.files("");
    site.follow(&old.address, 1)
        .await
        .reports_error(REPLACED)
        .await;
    let refused = site.try_create(&old, "--keep-last 1").await;
    refused.fails(1, "--take-over uid-1@2");
    assert_eq!(site.files(""), files);

    let result = site.create(&old, "--take-over uid-1@2").await;
    assert!(result["protected"].is_array(), "{result}");
    site.create(&old, "").await;
    site.assert_restores(&old).await;
}

#[tokio::test]
async fn a_followers_take_over_for_the_replaced_volume_outlasts_its_request() {
    let (site, old) = (Site::new(), shop().await);
    site.create(&old, "").await;
    let new = site.restored("--rebuild").await;
    site.create(&new, "").await;
    for flags in [" --take-over uid-1@1", ""] {
        publish(&old, "orders", 1).await;
        let follower = site.follow(&format!("{}{flags}", old.address), 1).await;
        follower.caught_up().await;
        follower.stop().await;
    }
    site.create(&old, "").await;
    site.assert_restores(&old).await;
}

#[tokio::test]
async fn a_follower_goes_on_by_itself_after_rebuilds_that_nobody_uses() {
    let (site, old, follower) = followed_shop().await;
    follower.caught_up().await;
    site.restore("--rebuild").await;
    site.restore("--rebuild").await;
    publish(&old, "orders", 2).await;
    follower.reports_error(REPLACED).await;
    site.read("prune --superseded 0")
        .await
        .fails(1, "abandoned");
    age(&site, ".generation", Duration::from_mins(6));
    assert!(follower.caught_up().await["superseded"].is_null());
    site.assert_restores(&old).await;

    age(&site, ".owner", Duration::from_hours(100));
    assert_backups_continue(&site, &old).await;
    assert_eq!(site.points().await.len(), 1);
}

#[tokio::test]
async fn an_old_broker_that_gets_beyond_the_gap_is_not_taken_for_the_rebuilt_one() {
    let site = Site::with(&orders(records(0..3))).await;
    let end = async || site.restore("--rebuild").await["lost"][0]["to"].as_u64();
    let to = end().await.unwrap();
    let old = Released::with(&orders(records([0, 1, 2, 3, to]))).await;
    site.follow(&old.address, 1).await.caught_up().await;
    site.assert_restores(&old).await;
}

#[tokio::test]
async fn no_rebuild_reuses_the_offsets_of_one_that_seemed_abandoned() {
    let (site, old) = (Site::new(), shop().await);
    site.create(&old, "").await;
    let used = publish(&site.restored("--rebuild").await, "orders", 1).await;
    site.create(&old, "").await;
    let result = site.restore("--rebuild").await;
    assert!(result["lost"][0]["to"].as_u64() >= Some(used + 6_000_000));
}

#[tokio::test]
async fn a_rebuilt_broker_that_loses_its_records_is_still_backed_up() {
    let (site, old) = (Site::new(), shop().await);
    site.create(&old, "").await;
    site.create(&site.rebuild(old, "").await.0, "").await;
    let empty = Released::empty().await;
    publish(&empty, "orders", 5).await;
    site.create(&empty, "").await;
    assert_eq!(loss::protected(&site.archive()).await.unwrap().len(), 1);
    site.assert_restores(&empty).await;
}

#[tokio::test]
async fn an_archive_is_restored_without_the_files_of_its_generation() {
    let (site, old) = (Site::new(), shop().await);
    site.create(&old, "").await;
    let (new, _) = site.rebuild(old, "").await;
    publish(&new, "orders", 1).await;
    site.create(&new, "").await;
    fs::write(&site.files(".generation")[0], "damaged").unwrap();
    site.read("verify").await.prints("is missing or damaged");
    assert_eq!(site.restore("").await["records"], 6);
    fs::remove_dir_all(site.path().join("owners")).unwrap();
    assert_eq!(site.restore("").await["records"], 6);
}
