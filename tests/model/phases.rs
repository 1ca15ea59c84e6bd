//! Without a fault, a change is reported in its own phase, and Ready only when it is complete.

mod tour;

use serde_json::{Value, json};

use crate::support::broker::Fleet;
use crate::support::cluster::Clustered;
use crate::support::{Served, World, as_wanted, changed, cluster, released, text};

/// Applies each change in turn, and checks every status that the operator writes for it.
async fn check<B: Served>(object: Value, changes: &[(Value, &str)]) {
    let mut world = World::<B>::new(1);
    world.start(|_| {});
    world.apply_and_settle(object).await;
    as_wanted(&world).await;
    for (change, phase) in changes {
        let since = world.sim.history().len();
        changed(&world, change.clone()).await;
        as_wanted(&world).await;
        world.pass(5).await;
        let history = world.sim.history();
        let objects = history[since..].iter().filter_map(|it| it.after.as_ref());
        let mut written: Vec<_> = objects
            .filter(|it| it["kind"] == "RivvenCluster")
            .map(|it| ["phase", "reason"].map(|field| text(&it["status"][field])))
            // The cluster stays Ready while a Job checks the new pod.
            .skip_while(|[phase, _]| phase == "Ready")
            .collect();
        written.dedup();
        let is_own = matches!(&written[..], [during @ .., last] if during.iter().all(|it| it[0] == *phase) && *last == ["Ready", "AsWanted"]);
        assert!(is_own, "{change}: {written:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn each_change_of_a_released_broker_shows_only_its_own_phase() {
    let changes = [
        (json!({ "config": { "logLevel": "debug" } }), "Upgrading"),
        (json!({ "storage": { "size": "200Gi" } }), "Scaling"),
    ];
    check::<Fleet>(released(), &changes).await;
}

#[cfg(feature = "long")]
mod long {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn each_change_of_three_brokers_shows_only_its_own_phase() {
        let spec = json!({ "replicas": 3, "version": "0.1.0", "storage": { "size": "1Gi" } });
        let changes = [
            (json!({ "config": { "logLevel": "debug" } }), "Upgrading"),
            (json!({ "replicas": 4 }), "Scaling"),
            (json!({ "storage": { "size": "2Gi" } }), "Scaling"),
            (json!({ "replicas": 3 }), "Scaling"),
        ];
        check::<Clustered>(cluster(&spec), &changes).await;
    }
}
