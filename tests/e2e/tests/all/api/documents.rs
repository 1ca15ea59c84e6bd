//! Gives every manifest of the manual to the API server.

#[path = "../../../../unit/documents/manifests.rs"]
mod manifests;

use std::path::Path;

use super::{Place, objections};

#[tokio::test]
async fn every_manifest_of_the_manual_passes_strict_validation() {
    let place = Place::new("documents").await;
    let shown = manifests::below(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs"));
    let mut problems = Vec::new();
    for (page, object) in &shown {
        let mut found = match place.create(object).await {
            Ok(stored) => objections(&stored),
            Err(refusal) => vec![refusal],
        };
        let is_released = matches!(object["spec"]["version"].as_str(), None | Some("0.0.22"));
        if object["spec"]["auth"]["mechanism"] == "scram" && is_released {
            // The proxy checks these logins, and `objections` knows only what the broker can do.
            found.retain(|it| !it.starts_with("BrokerCannotAuthenticate"));
        }
        if !found.is_empty() {
            problems.push((page, &object["kind"], found));
        }
    }
    place.end().await;
    println!("manifests of the manual: {}", shown.len());
    assert!(shown.len() > 30 && problems.is_empty(), "{problems:#?}");
}
