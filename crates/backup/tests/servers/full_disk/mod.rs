//! Restores, backups and clients of a broker whose disk fills.

mod clients;
mod long;

use rivven_test_support::disk::Disk;
use tempfile::tempdir_in;

use crate::cli::Site;
use crate::load::{Pod, TOPIC};
use crate::made::{orders, records};

#[tokio::test]
async fn a_restore_waits_for_a_full_disk() {
    let site = Site::with(&orders(records(0..50))).await;
    let disk = Disk::new("ext4");
    let pod = Pod::start(tempdir_in(&disk.path).unwrap(), true).await;
    disk.leave(60 << 20);
    let words = format!("restore --source {} --target {}", site.url, pod.address);
    let mut restore = site.spawn(&words);
    restore.logs("takes records again: DISK_FULL").await;
    disk.free(u64::MAX);
    assert_eq!(restore.exit_code().await, Some(0));
    let bounds = pod.client().await.get_offset_bounds(TOPIC, 0).await;
    assert_eq!(bounds.unwrap(), (0, 50));
}
