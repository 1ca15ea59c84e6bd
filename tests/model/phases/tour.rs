//! A cluster passes all seven phases. `cargo xtask demo --model` shows what this test prints.

use std::collections::BTreeSet;

use serde_json::json;

use crate::support::cluster::Clustered;
use crate::support::{CLUSTERS, World, as_wanted, changed, cluster, until, until_reason};

const FIELDS: [&str; 5] = ["phase", "ready", "storage", "reason", "message"];

fn line([phase, ready, storage, reason, message]: [&str; 5]) -> String {
    format!("    {phase:14}{ready:7}{storage:9}{reason:22} {message}")
}

/// Prints the statuses that the operator writes during `work`, and returns their phases.
async fn show(world: &World<Clustered>, title: &str, work: impl Future) -> BTreeSet<String> {
    println!("==> {title}");
    let since = world.sim.history().len();
    work.await;
    let mut phases = BTreeSet::new();
    let mut printed = BTreeSet::new();
    for change in &world.sim.history()[since..] {
        if let (Some(before), Some(after)) = (&change.before, &change.after)
            && after["kind"] == "RivvenCluster"
        {
            let [old, new] = [before, after]
                .map(|it| FIELDS.map(|field| it["status"][field].as_str().unwrap_or_default()));
            if old != new && printed.insert(line(new)) {
                println!("{}", line(new));
                phases.insert(new[0].to_owned());
            }
        }
    }
    phases
}

#[tokio::test(start_paused = true)]
async fn a_cluster_passes_all_phases() {
    let world = &World::<Clustered>::started();
    let create = async {
        println!("{}", line(FIELDS).to_uppercase());
        world.apply(cluster(
            &json!({ "replicas": 3, "version": "0.1.0", "storage": { "size": "2Gi" } }),
        ));
        as_wanted(world).await;
    };
    let phases = show(world, "three brokers form a cluster", create).await;
    assert!(phases.iter().eq(["Pending", "Provisioning", "Ready"]));

    for (title, spec, phase, reason) in [
        (
            "a smaller volume is refused",
            json!({ "storage": { "size": "1Gi" } }),
            "Ready",
            "StorageShrinkRefused",
        ),
        (
            "the volumes grow",
            json!({ "storage": { "size": "3Gi" } }),
            "Scaling",
            "AsWanted",
        ),
        (
            "a changed setting restarts one broker at a time",
            json!({ "config": { "logLevel": "warn" } }),
            "Upgrading",
            "AsWanted",
        ),
        (
            "a fourth broker joins",
            json!({ "replicas": 4 }),
            "Scaling",
            "AsWanted",
        ),
    ] {
        let title = format!("{title}: {spec}");
        let change = async {
            changed(world, spec).await;
            until_reason(world, reason).await;
        };
        assert!(show(world, &title, change).await.contains(phase));
    }

    let kill = async {
        world.sim.restart_containers("default", "rivven-x-1");
        world.settle().await.unwrap();
        as_wanted(world).await;
    };
    assert!(
        show(world, "a broker is killed", kill)
            .await
            .contains("Degraded")
    );
    let delete = async {
        world.delete(CLUSTERS, "x");
        until(world, "the deletion", |_| {
            world.find(CLUSTERS, "x").is_none()
        })
        .await;
    };
    assert!(
        show(world, "the cluster is deleted", delete)
            .await
            .contains("Terminating")
    );
}
