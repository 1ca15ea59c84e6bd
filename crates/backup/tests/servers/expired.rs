//! Records that have expired on the broker must cost neither space on a new volume nor memory.

use std::fs;
use std::path::Path;

use rivven_backup::format::Record;

use crate::broker::Released;
use crate::cli::{Site, choices, publish, until_now};
use crate::continuous::followed_shop;
use crate::made::files;
use crate::made::{noise, orders};

fn size(folder: &Path) -> u64 {
    let sizes = files(folder, ".log").into_iter();
    sizes.map(|file| file.metadata().unwrap().len()).sum()
}

#[tokio::test]
async fn records_that_expire_while_nobody_publishes_are_not_rebuilt() {
    let (site, broker, follower) = followed_shop().await;
    publish(&broker, "orders", 7).await;
    follower.caught_up().await;
    let (until, before) = (until_now().await, broker.everything().await);
    broker.expire("orders", 8).await;
    follower.caught_up().await;
    follower.stop().await;

    assert_eq!(site.restored(&until).await.everything().await, before);
    let (_, rebuilt) = site.rebuild(broker, "").await;
    assert_eq!(rebuilt["records"], 2 + 2, "two orders and two payments");
}

/// Otherwise the new volume would need room for the old records and for those that replaced them.
#[tokio::test]
async fn a_follower_that_is_behind_saves_what_has_expired_before_new_records() {
    let broker = Released::with(&orders((0..10).map(noise))).await;
    let site = Site::new();
    site.create(&broker, "").await;
    let large = Record {
        value: (0..150).flat_map(|seed| noise(seed).value).collect(),
        ..noise(0)
    };
    for _ in 0..5 {
        broker.publish("orders", vec![large.clone()]).await;
    }
    broker.expire("orders", 10).await;
    let follower = site.follow(&broker.address, 1).await;
    follower.caught_up().await;
    follower.stop().await;

    // As if the volume had been lost after the first upload.
    let steps = site.files(".step");
    assert!(steps.len() > 1);
    for step in &steps[1..] {
        fs::remove_file(step).unwrap();
    }
    let (rebuilt, _) = site.rebuild(broker, "").await;
    let (bounds, records) = &rebuilt.everything().await[&("orders".to_owned(), 0)];
    assert_eq!((bounds.0, records[0].offset), (10, 10));
}

#[tokio::test]
async fn restored_records_free_their_space_as_they_expire() {
    let site = Site::with(&orders((0..1000).map(noise))).await;
    let (volume, outcome) = site.volume("").await;
    outcome.ok();
    let folder = volume.path().join("orders");
    let before = size(&folder);

    let broker = Released::start(volume).await;
    broker.expire("orders", 500).await;
    let after = size(&folder);
    assert!(
        after < before * 6 / 10,
        "{after} of {before} bytes are left"
    );
    let (_, records) = &broker.everything().await[&("orders".to_owned(), 0)];
    assert!(records.iter().cloned().eq((500..1000).map(noise)));
}

#[tokio::test]
async fn a_restore_into_a_running_broker_is_continued_after_a_backup_without_its_first_records() {
    let (site, broker, follower) = followed_shop().await;
    let restore = |more: &str| {
        let target = &broker.address;
        format!("restore --target {target} --topics orders --rename orders=copy {more}")
    };
    // As far as an interrupted attempt has come.
    let part = until_now().await;
    publish(&broker, "orders", 4).await;
    follower.caught_up().await;
    follower.stop().await;
    site.read(&restore(&part)).await.ok();

    broker.expire("orders", 5).await;
    site.create(&broker, "--keep-last 1").await;
    let result = site.read(&restore("")).await.ok();
    assert!(result["there"] == 3 && result["written"] == 4, "{result}");
}

#[tokio::test]
async fn a_restore_that_a_loss_has_interrupted_is_continued_with_the_time_before_the_loss() {
    let (site, broker, follower) = followed_shop().await;
    let target = Released::empty().await;
    let restore = format!("restore --target {} --topics orders", target.address);
    // As far as an interrupted attempt has come.
    site.read(&restore).await.ok();
    publish(&broker, "orders", 4).await;
    broker.expire("orders", 2).await;
    follower.caught_up().await;
    follower.stop().await;
    site.create(&Released::empty().await, "").await;

    let [before, _] = choices(site.read(&restore).await);
    let result = site.read(&format!("{restore} {before}")).await.ok();
    assert!(result["there"] == 3 && result["written"] == 4, "{result}");
}

mod long {
    use super::*;

    /// The journal keeps expired records for as long as the backup keeps restore points.
    #[tokio::test]
    async fn the_old_files_of_a_journal_take_little_memory() {
        const FILES: u64 = 60_000;
        let (site, broker, follower) = followed_shop().await;
        follower.caught_up().await;
        let before = follower.process.peak_kib();
        follower.stop().await;

        // They are older than the restore point, so only their names are read.
        let folder = site.path().join("journal/nightly");
        fs::create_dir_all(&folder).unwrap();
        for hash in 0..FILES {
            fs::File::create(folder.join(format!("0-0-0-{hash:032x}.compacted"))).unwrap();
        }
        let follower = site.follow(&broker.address, 1).await;
        follower.has_saved().await;
        let after = follower.process.peak_kib();
        println!("{before} KiB without the files, {after} KiB with them");
        assert!(after < before + FILES / 10, "{before}, then {after} KiB");
    }
}
