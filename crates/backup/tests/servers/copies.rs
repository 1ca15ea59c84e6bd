//! A copy of a backup's pod has the identity of the original, and an older broker.

use std::fs;

use tempfile::NamedTempFile;

use crate::broker::Released;
use crate::cli::{Site, publish};
use crate::made::{orders, records};

/// Returns the site of a pod whose annotation was copied from another pod, and the file with it.
fn unvouched() -> (Site, NamedTempFile) {
    let (mut site, voucher) = (Site::new(), NamedTempFile::new().unwrap());
    fs::write(&voucher, "other-pod").unwrap();
    site.set("RIVVEN_BACKUP_VOUCHER", voucher.path().to_str().unwrap());
    site.set("RIVVEN_BACKUP_POD_UID", "this-pod");
    site.set("RIVVEN_BACKUP_WAIT_SECONDS", "0");
    (site, voucher)
}

#[tokio::test]
async fn an_unvouched_run_saves_new_records_but_rewrites_no_history() {
    let (site, voucher) = unvouched();
    let topics = orders(records(0..3));
    let (original, copy) = tokio::join!(Released::with(&topics), Released::with(&topics));
    for topic in ["later", "orders"] {
        publish(&original, topic, 2).await;
        site.create(&original, "").await;
        let files = site.files("");
        let refusal = format!("lacks what is saved of {topic}");
        site.try_create(&copy, "--keep-last 1")
            .await
            .fails(1, &refusal);
        assert_eq!(site.files(""), files);
    }
    let takeover = "--cluster-uid uid-2 --take-over uid-1";
    site.try_create(&copy, takeover)
        .await
        .fails(1, "does not take the archive over");
    site.assert_restores(&original).await;

    fs::write(&voucher, "this-pod").unwrap();
    assert!(site.create(&copy, "").await["protected"].is_array());
}

#[tokio::test]
async fn a_follower_writes_nothing_until_the_operator_has_vouched_for_it() {
    let (site, voucher) = unvouched();
    let broker = Released::with(&orders(records(0..3))).await;
    let follower = site.follow(&broker.address, 1).await;
    follower.reports_error("has not vouched").await;
    assert!(site.files("").is_empty());

    fs::write(&voucher, "this-pod").unwrap();
    follower.caught_up().await;
    site.assert_restores(&broker).await;
}
