//! Records that the broker deletes before a backup has saved them.

use std::fs;

use crate::cli::Site;
use crate::cli::lacks;
use crate::made::{orders, records};

#[tokio::test]
async fn a_restore_reports_the_rest_of_a_partition_that_could_not_be_read() {
    let site = Site::with(&orders(records(0..3))).await;
    let mut point = site.archive().point(None).await.unwrap();
    let partition = &mut point.topics.get_mut("orders").unwrap().partitions[0];
    (partition.end, partition.error) = (7, Some("refused".to_owned()));
    fs::write(&site.files(".json")[0], point.write().unwrap()).unwrap();
    assert_eq!(lacks(&site, "").await, Some(4));
}
