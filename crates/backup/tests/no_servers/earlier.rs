//! Archives that earlier releases wrote stay readable. `tests/data/README.md` describes them.

use std::fs;

use serde_json::{Value, json};

use crate::cli::{Site, confirmation, lacks, site_with};

/// The restore points, the oldest first.
async fn list(site: &Site) -> Vec<Value> {
    let outcome = site.read("list -o json").await;
    outcome.ok();
    serde_json::from_str(&outcome.stdout).unwrap()
}

/// The number of records that a restore brings back, by topic.
async fn restored(site: &Site, options: &str) -> Value {
    let outcome = site.try_restore(&format!("-o json {options}")).await;
    outcome.ok();
    outcome.stdout.parse::<Value>().unwrap()["records"].take()
}

fn name(point: &Value) -> &str {
    point["point"].as_str().unwrap()
}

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

#[tokio::test]
async fn a_rebuilt_archive_keeps_its_generations_apart_and_its_placeholder_is_no_restore_point() {
    for fixture in ["c2af79fe-rebuilt", "f5a8e16f-rebuilt"] {
        let site = site_with(fixture);
        let points = list(&site).await;
        assert_eq!(points.len(), 2, "{points:?}");
        assert!(points.iter().all(|it| it["protected"] == false));
        assert!(points[1]["superseded"].is_string(), "{points:?}");
        site.read("verify").await.ok();
        for (options, orders) in [("", 6), (&format!("--point {}", name(&points[0])), 3)] {
            let expected = json!({ "orders": orders, "payments": 2 });
            assert_eq!(restored(&site, options).await, expected, "{options}");
        }
        let late = restored(&site, "--superseded 0").await;
        assert_eq!(late, json!({ "orders": 1 }));

        site.read("prune --keep-last 1").await.ok();
        assert_eq!(site.files("points/19700101T000000Z.json").len(), 1);
        let rebuilt = site.restore("--rebuild").await;
        assert_eq!(rebuilt["records"], 8);
        assert_eq!(rebuilt["lost"][0]["from"], 6_250_006);
    }
}

#[tokio::test]
async fn a_loss_marker_protects_its_restore_point_and_names_the_time_to_restore() {
    // Only the second marker says when its loss was noticed.
    for (fixture, until) in [
        ("c2af79fe-loss", "2027-01-05T12:53:04.169Z"),
        ("f5a8e16f-loss", "2027-01-05T12:53:27.436Z"),
    ] {
        let site = site_with(fixture);
        site.read("prune --keep-last 1").await.ok();
        let points = list(&site).await;
        assert_eq!((points.len(), &points[0]["protected"]), (2, &json!(true)));
        let refusal = site.try_restore("--rebuild").await;
        refusal.fails(
            4,
            &format!("saved up to 4; a restore until {until} has all"),
        );
        let before = restored(&site, &format!("--until {until}")).await;
        assert_eq!(before, json!({ "orders": 4, "payments": 2 }));

        let confirm = format!("confirm-loss --point {}", name(&points[0]));
        site.read(&confirm).await.ok();
        assert_eq!(list(&site).await[0]["protected"], false);
        assert_eq!(restored(&site, "").await, json!({ "orders": 1 }));
    }
}

#[tokio::test]
async fn of_two_stored_gaps_only_the_unconfirmed_one_is_reported() {
    let site = site_with("f5a8e16f-missed");
    let missed = list(&site).await.pop().unwrap()["missed"].take();
    assert_eq!(missed["offsets"], "orders/0 from offset 6 to 8");
    assert_eq!(lacks(&site, "").await, Some(3));

    let confirm = format!("confirm-loss --gap {}", missed["id"].as_str().unwrap());
    site.read(&confirm).await.ok();
    assert_eq!(lacks(&site, "").await, None);
    let expected = json!({ "orders": 1, "payments": 2 });
    assert_eq!(restored(&site, "").await, expected);
}

#[tokio::test]
async fn a_stored_repair_replaces_its_file_and_stored_damage_is_reported_until_it_is_confirmed() {
    let site = site_with("f5a8e16f-damage");
    let points = list(&site).await;
    let missed = &points.last().unwrap()["missed"];
    let report = missed["damaged"].as_str().unwrap();
    assert!(
        report.starts_with("payments/0 from offset 0 to 1"),
        "{report}"
    );
    site.read("verify").await.fails(1, "data/payments/0/0/");

    // The oldest restore point names both damaged files.
    let oldest = format!("--point {}", name(&points[0]));
    let orders = restored(&site, &format!("{oldest} --topics orders")).await;
    assert_eq!(orders, json!({ "orders": 3 }));
    confirmation(site.try_restore(&oldest).await);

    let confirm = format!("confirm-loss --gap {}", missed["id"].as_str().unwrap());
    site.read(&confirm).await.ok();
    site.read("prune --keep-last 1").await.ok();
    site.read("verify").await.ok();
    let expected = json!({ "orders": 3, "payments": 1 });
    assert_eq!(restored(&site, "").await, expected);
}

#[tokio::test]
async fn an_archive_with_canaries_is_verified_and_restored_with_its_journal() {
    let site = site_with("0.2.0-canaries");
    site.read("verify").await.ok();
    let expected = json!({ "new": 1, "orders": 3, "payments": 2 });
    assert_eq!(restored(&site, "").await, expected);
}
