//! Volumes grow while brokers run. An expansion that cannot finish is reported and can be reverted.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::level::{assert_enough, cases};
use crate::one_broker::unguarded;
use crate::support::broker::Fleet;
use crate::support::cluster::Clustered;
use crate::support::play::differ_nowhere;
use crate::support::{
    CLAIMS, CLUSTERS, SETS, Served, World, as_wanted, assert_in_phase, assert_phase, assert_reason,
    change, changed, cluster, grown, pods, released, status, until, until_reason,
};
use rivven_sim::{Driver, Fault, Key, Matcher, Session, Verb, VolumeBehaviour};
use serde_json::{Value, json};

async fn serving<B: Served>(spec: &Value) -> (World<B>, Session) {
    let mut world = World::<B>::new(1);
    let session = world.start(|_| {});
    world.apply_and_settle(cluster(spec)).await;
    assert_in_phase(&status(&world), "Ready");
    (world, session)
}

async fn three() -> (World<Clustered>, Session) {
    serving(&json!({ "replicas": 3, "version": "0.1.0", "storage": { "size": "1Gi" } })).await
}

fn size<B: Served>(world: &World<B>, size: &str) {
    change(world, &json!({ "storage": { "size": size } }));
}

fn capacities<B: Served>(world: &World<B>) -> Vec<Value> {
    world.each(CLAIMS, "/status/capacity/storage")
}

struct Grown {
    end: BTreeMap<String, Value>,
    writes: u64,
    counts: BTreeMap<(Key, Verb), usize>,
}

/// Expands the volumes of three idle brokers.
async fn grow(plan: impl FnOnce(&Session)) -> Result<Grown, String> {
    let (world, session) = three().await;
    let (before, effective, requests) = (
        pods(&world),
        world.log().effective().0.len(),
        world.log().writes().0.len(),
    );
    world.sim.volumes(VolumeBehaviour::Csi(Driver::Works));
    plan(&session);
    size(&world, "2Gi");
    world
        .settle()
        .await
        .map_err(|why| format!("{why}\n{:#}", status(&world)))?;
    let now = status(&world);
    if now["phase"] != "Ready" || now["storage"] != "2Gi" || pods(&world) != before {
        return Err(format!("{:?} of {before:?}: {now:#}", pods(&world)));
    }
    let set = world.get(SETS, "rivven-x");
    let template = set.pointer("/spec/volumeClaimTemplates/0/spec/resources/requests/storage");
    if template != Some(&json!("2Gi")) {
        return Err(format!("new volumes would have {template:?}"));
    }
    let log = rivven_sim::Log(world.log().effective().0[effective..].to_vec()).writes();
    let counts = log.only(|entry| entry.subresource != "status").counts();
    let writes = (world.log().writes().0.len() - requests) as u64;
    Ok(Grown {
        end: world.end(),
        writes,
        counts,
    })
}

#[tokio::test(start_paused = true)]
async fn volumes_grow_and_no_pod_is_restarted() {
    let run = grow(|_| {}).await.unwrap();
    let lines: Vec<String> = run
        .counts
        .iter()
        .map(|((key, verb), times)| format!("{} {} {verb:?} {times}", key.plural, key.name))
        .collect();
    insta::assert_snapshot!(lines.join("\n"));
    println!(
        "growth of three volumes: writes without statuses: {}",
        run.counts.values().sum::<usize>()
    );
}

#[tokio::test(start_paused = true)]
async fn infeasible_volume_resize_is_reported_and_can_be_reverted() {
    let (world, _) = three().await;
    let before = pods(&world);
    world.sim.volumes(VolumeBehaviour::Infeasible);
    size(&world, "900Gi");
    until_reason(&world, "VolumeResizeFailed").await;
    assert_eq!(status(&world)["phase"], "Degraded");
    size(&world, "1Gi");
    as_wanted(&world).await;
    assert_eq!(capacities(&world), ["1Gi", "1Gi", "1Gi"]);
    // The API server rejects a request equal to the capacity, so the operator lowers it to just above.
    let requests = world.list(CLAIMS);
    assert!(
        requests
            .iter()
            .all(|claim| claim["spec"]["resources"]["requests"]["storage"] == "1025Mi"),
        "{requests:#?}"
    );
    world.sim.volumes(VolumeBehaviour::Online);
    size(&world, "512Mi");
    until_reason(&world, "StorageShrinkRefused").await;
    assert_eq!(
        status(&world)["phase"],
        "Ready",
        "it serves on the last accepted spec"
    );
    size(&world, "2Gi");
    grown(&world, "2Gi").await;
    assert_eq!(pods(&world), before);
}

#[tokio::test(start_paused = true)]
async fn a_manually_expanded_volume_is_left_unchanged() {
    let (world, _) = three().await;
    world.apply(json!({
        "apiVersion": "v1", "kind": "PersistentVolumeClaim",
        "metadata": { "name": "data-rivven-x-1", "namespace": "default" },
        "spec": { "resources": { "requests": { "storage": "5Gi" } } },
    }));
    world.settle().await.unwrap();
    assert_eq!(capacities(&world), ["1Gi", "5Gi", "1Gi"]);
    assert_eq!(status(&world)["phase"], "Ready");
    size(&world, "2Gi");
    grown(&world, "2Gi").await;
    assert_eq!(capacities(&world), ["2Gi", "5Gi", "2Gi"]);
}

#[tokio::test(start_paused = true)]
async fn a_broker_without_the_proxy_is_stopped_while_its_volume_grows() {
    let world = unguarded().await;
    let before = pods(&world);
    world.sim.volumes(VolumeBehaviour::Offline);
    size(&world, "2Gi");
    grown(&world, "2Gi").await;
    assert_ne!(pods(&world), before, "it was stopped first");
    assert_eq!(pods(&world).len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_broker_without_the_proxy_stays_stopped_while_the_storage_retries_the_resize() {
    let world = unguarded().await;
    world.sim.volumes(VolumeBehaviour::Failing);
    size(&world, "2Gi");
    until_reason(&world, "VolumeResizeFailed").await;
    assert_eq!(status(&world)["phase"], "Degraded");
    world.settle().await.unwrap();
    assert_eq!(
        pods(&world).len(),
        0,
        "its volume may grow under it at any time"
    );
    world.sim.volumes(VolumeBehaviour::Offline);
    grown(&world, "2Gi").await;
    assert_eq!(pods(&world).len(), 1);

    // The user reverts the size to get the broker running again.
    world.sim.volumes(VolumeBehaviour::Failing);
    size(&world, "3Gi");
    until_reason(&world, "VolumeResizeFailed").await;
    size(&world, "2Gi");
    until(&world, "set back", |status| status["phase"] == "Ready").await;
    assert_eq!(pods(&world).len(), 1);
}

#[tokio::test(start_paused = true)]
async fn retained_claim_loses_its_instance_label() {
    let application = "/metadata/labels/app.kubernetes.io~1instance";
    let (mut world, session) =
        serving::<Fleet>(&json!({ "replicas": 1, "version": "0.0.22" })).await;
    let claim = |world: &World<Fleet>| world.get(CLAIMS, "data-rivven-x-0");
    let uid = claim(&world)["metadata"]["uid"].clone();
    // The claim must lose the label before the StatefulSet is deleted.
    session.on_write(2, Fault::CutAfter);
    world.delete(CLUSTERS, "x");
    world.settle().await.unwrap();
    assert_eq!(claim(&world).pointer(application), None);
    world.start(|_| {});
    world.settle().await.unwrap();
    assert!(world.find(CLUSTERS, "x").is_none());
    assert_eq!(claim(&world).pointer(application), None);

    // The next cluster with this name adopts the claim if it has the annotation.
    let mut next = released();
    next["metadata"]["annotations"] = json!({ "rivven.io/adopt-volumes": "true" });
    world.apply_and_settle(next).await;
    assert_in_phase(&status(&world), "Ready");
    assert_eq!(
        (
            &claim(&world)["metadata"]["uid"],
            claim(&world).pointer(application)
        ),
        (&uid, Some(&json!("x")))
    );
}

#[tokio::test(start_paused = true)]
async fn a_broker_is_not_stopped_after_a_missed_deletion_of_its_claim() {
    let (world, session) = serving::<Fleet>(
        &json!({ "replicas": 1, "version": "0.0.22", "storage": { "size": "1Gi" } }),
    )
    .await;
    let before = pods(&world);
    session.drop_event(session.events() + 1);
    world.delete(CLAIMS, "data-rivven-x-0");
    tokio::time::sleep(Duration::from_secs(1)).await;
    change(&world, &json!({ "config": { "logLevel": "debug" } }));
    // The watch never delivers the deletion, so only the live read can reveal it.
    until_reason(&world, "VolumeClaimDeleted").await;
    world.pass(30).await;
    assert_eq!(status(&world)["reason"], "VolumeClaimDeleted");
    assert_eq!(pods(&world), before);
}

#[tokio::test(start_paused = true)]
async fn a_deleted_stateful_set_is_recreated_without_restarting_its_orphaned_pods() {
    let (world, _) = three().await;
    let before = pods(&world);
    world.orphan(SETS, "rivven-x");
    // The recorded spec survives the deletion of the StatefulSet, so shrinking is still refused.
    size(&world, "512Mi");
    world.settle().await.unwrap();
    assert_eq!(pods(&world), before);
    let now = status(&world);
    assert_phase(&now, "Ready", "StorageShrinkRefused");
}

#[tokio::test(start_paused = true)]
async fn deleting_a_cluster_without_its_stateful_set_leaves_no_broker() {
    let (mut world, _) = three().await;
    world.stop();
    world.orphan(SETS, "rivven-x");
    world.sim.settle();
    world.delete(CLUSTERS, "x");
    world.start(|_| {});
    world.settle().await.unwrap();
    assert!(world.find(CLUSTERS, "x").is_none());
    assert!(pods(&world).is_empty(), "a broker is left behind");
}

#[cfg(feature = "long")]
mod long {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_resize_is_requested_once_while_the_claim_watch_lags() {
        let asks = Matcher {
            verb: Some(Verb::Patch),
            ..Matcher::plural(CLAIMS)
        };
        let calm = grow(|_| {}).await.unwrap();
        for nth in 1..=3 {
            let plan = |session: &Session| session.on(asks.clone(), nth, Fault::ExpireWatches);
            assert_eq!(grow(plan).await.unwrap().counts, calm.counts, "{nth}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn crash_at_any_write_still_expands_every_volume() {
        let reference = grow(|_| {}).await.unwrap();
        let mut plans = 0;
        for nth in cases(1..=reference.writes) {
            for fault in [Fault::CutBefore, Fault::CutAfter, Fault::LoseReply] {
                let what = format!("{fault:?} at write {nth}");
                let run = grow(|session| session.on_write(nth, fault))
                    .await
                    .unwrap_or_else(|why| panic!("{what}: {why}"));
                differ_nowhere(&reference.end, &run.end, &what);
                // Each object must be written as often as without faults (oracle 5).
                assert_eq!(
                    reference.counts, run.counts,
                    "{what}: how often each object was written"
                );
                plans += 1;
            }
        }
        println!(
            "storage, oracles 1 and 5: {} writes, plans: {plans}",
            reference.writes
        );
        assert_enough(plans, 20);
    }

    #[tokio::test(start_paused = true)]
    async fn a_storage_class_without_expansion_is_reported_and_does_not_block_a_rollout() {
        let (world, _) = serving::<Clustered>(&json!({
        "replicas": 3, "version": "0.1.0", "storage": { "size": "1Gi", "storageClassName": "fixed" },
    }))
    .await;
        let before = pods(&world);
        size(&world, "2Gi");
        until_reason(&world, "VolumeCannotExpand").await;
        // A rollout proceeds although the expansion is blocked.
        change(&world, &json!({ "config": { "logLevel": "debug" } }));
        until(&world, "rolled", |_| {
            pods(&world).iter().all(|uid| !before.contains(uid)) && pods(&world).len() == 3
        })
        .await;
        assert_reason(&status(&world), "VolumeCannotExpand");
        size(&world, "1Gi");
        as_wanted(&world).await;
    }

    #[tokio::test(start_paused = true)]
    async fn a_broker_whose_claim_was_deleted_is_not_stopped() {
        let (world, _) = serving::<Fleet>(
            &json!({ "replicas": 1, "version": "0.0.22", "storage": { "size": "1Gi" } }),
        )
        .await;
        let before = pods(&world);
        world.delete(CLAIMS, "data-rivven-x-0");
        until_reason(&world, "VolumeClaimDeleted").await;
        world.settle().await.unwrap();
        let away = |world: &World<Fleet>| {
            let budget = world.get("poddisruptionbudgets.policy", "rivven-x-pdb");
            budget["spec"]["maxUnavailable"].clone()
        };
        assert_eq!(away(&world), 0, "a drain would stop the broker too");
        changed(
            &world,
            json!({ "config": { "logLevel": "debug" }, "storage": { "size": "2Gi" } }),
        )
        .await;
        tokio::time::sleep(Duration::from_mins(30)).await;
        world.settle().await.unwrap();
        assert_eq!(pods(&world), before);
        assert_in_phase(&status(&world), "Degraded");

        // To start with an empty volume, the user deletes the pod and confirms the loss.
        world.delete("pods", "rivven-x-0");
        until_reason(&world, "VolumeLost").await;
        let loss = &status(&world)["confirmations"][0];
        world.annotate(CLUSTERS, "x", "rivven.io/confirm-loss", loss["id"].as_str());
        grown(&world, "2Gi").await;
        assert_eq!(away(&world), 1);
    }
}
