//! An archive that an earlier release wrote stays readable, and is continued.
//!
//! `rivven-backup` of commit 7ec88da wrote `tests/data/format-2`, from a broker 0.0.22 with the topics
//! `orders` and `payments` of one partition each. `rivven-operator exchange` published the values
//! `orders 0` to `orders 2` and `payments 0` to `payments 1` before the first `create`, and `orders 3`,
//! `orders 4` and `payments 2` before the second. Never write it again with a later release.

use std::fs;

use crate::cli::site_with;

/// Commit 5f99af2 wrote `tests/data/some-topics`: a restore point of `orders`, `payments` and a
/// checkpoint with one record each, then one of `orders` alone, and a journal with a second order.
#[tokio::test]
async fn an_archive_of_some_topics_without_their_checkpoints_is_rebuilt() {
    let site = site_with("some-topics");
    site.read("verify").await.ok();
    let rebuilt = site.restore("--rebuild").await;
    assert!(
        rebuilt["records"] == 4 && rebuilt["leftOut"].is_null(),
        "{rebuilt}"
    );

    let site = site_with("some-topics");
    fs::remove_file(site.files(".json").into_iter().min().unwrap()).unwrap();
    let rebuilt = site.restore("--rebuild").await;
    assert_eq!(rebuilt["records"], 2);
    assert_eq!(
        rebuilt["leftOut"],
        "any topic that the backup did not select"
    );
}
