//! Backups of some topics.

use serde_json::json;

use crate::broker::Released;
use crate::cli::{Site, publish};
use crate::made::records;

const CHECKPOINTS: &str = "rivven-connect-state.shop.1";

async fn pipeline() -> Released {
    let topics = ["orders", "payments", CHECKPOINTS].map(|name| (name, vec![records(0..2)]));
    Released::with(&topics).await
}

async fn topics(broker: &Released) -> Vec<String> {
    let everything = broker.everything().await;
    everything.into_keys().map(|(topic, _)| topic).collect()
}

#[tokio::test]
async fn a_rebuild_names_the_other_topics_and_brings_back_the_checkpoints() {
    let (site, broker) = (Site::new(), pipeline().await);
    let selection = "--topics orders --exclude rivven-*";
    let saved = site.create(&broker, selection).await;
    assert_eq!(saved["leftOut"], "payments");

    let follower = site
        .follow(&format!("{} {selection}", broker.address), 1)
        .await;
    publish(&broker, CHECKPOINTS, 1).await;
    publish(&broker, "refunds", 1).await;
    follower
        .wait(|status| status["leftOut"] == "payments, refunds")
        .await;
    follower.stop().await;

    let into_running = format!("restore --dry-run -o json --target {}", broker.address);
    let published = site.read(&into_running).await;
    published.ok();
    assert!(!published.stdout.contains(CHECKPOINTS), "{published:?}");

    assert_eq!(site.restore("").await["leftOut"], "payments, refunds");
    let (broker, result) = site.rebuild(broker, "--topics orders").await;
    assert_eq!(
        [&result["leftOut"], &result["records"]],
        [&json!("payments, refunds"), &json!(2 + 3)]
    );
    assert_eq!(topics(&broker).await, ["orders", CHECKPOINTS]);
}

#[tokio::test]
async fn a_topic_that_another_schedule_saves_is_not_left_out() {
    let (site, broker) = (Site::new(), pipeline().await);
    site.create(&broker, "--backup-name hourly --topics payments")
        .await;
    let saved = site.create(&broker, "--topics orders").await;
    let rebuilt = site.restore("--rebuild").await;
    assert!(
        saved["leftOut"].is_null() && rebuilt["leftOut"].is_null() && rebuilt["records"] == 6,
        "{saved} {rebuilt}"
    );
}
