//! The volume check and the default proxy never keep a broker from starting.

use anyhow::{Result, ensure};
use rivven_e2e::{Place, wait};
use rivven_operator::api::{RivvenCluster, RivvenClusterStatus};
use rivven_operator::names;
use serde_json::json;

const RISKS: [&str; 2] = ["VolumeUnchecked", "ClientsUnprotected"];

/// Returns the messages of the conditions that report one of the risks.
fn risks(status: &RivvenClusterStatus) -> Vec<&str> {
    let all = status.conditions.iter();
    let risks = all.filter(|it| RISKS.contains(&it.reason.as_str()));
    risks.map(|it| it.message.as_str()).collect()
}

#[tokio::test]
async fn a_broker_starts_without_the_image_of_its_sidecars_and_reports_the_risks() -> Result<()> {
    let place = Place::with_operator("unprotected", &["backupImage=localhost/missing:1"]).await?;
    place.cluster("x", json!({})).await?;
    // The topic shows that the broker serves. `kubectl` forwards no port while a container lacks its image.
    place.ready_topic("orders", 1).await?;
    let has_both = |cluster: Option<RivvenCluster>| {
        cluster?.status.filter(|it| risks(it).len() == RISKS.len())
    };
    let status = wait::watched("both risks", &place.api(), "x", has_both).await?;
    println!("{:?}: {:#?}", status.reason, risks(&status));
    ensure!(
        risks(&status)
            .iter()
            .all(|it| it.contains("localhost/missing"))
    );

    let before = place.pods("x").await?;
    place.operator()?.set("backupImage=").await?;
    place
        .annotate::<RivvenCluster>("x", names::RESTARTED_AT, "now")
        .await?;
    place.restarted("x", &before).await?;
    let status = place.status("x").await?;
    ensure!(risks(&status).is_empty(), "{status:?}");
    place.done().await
}
