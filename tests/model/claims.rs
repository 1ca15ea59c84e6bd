//! Storage settings are compared with the claims that exist.

use std::time::Duration;

use rivven_sim::{Session, Verb, VolumeBehaviour};
use serde_json::{Value, json};

use crate::one_broker::{reports, running};
use crate::support::{
    CLAIMS, CLUSTERS, SETS, World, assert_message, assert_reason, change, changed, cluster,
    condition, grown, pods, released, status,
};

const CLAIM: &str = "data-rivven-x-0";

async fn mistyped() -> (World, Session) {
    let mut world: World = World::new(1);
    let session = world.start(|_| {});
    world.sim.volumes(VolumeBehaviour::Unbound);
    let storage = json!({ "size": "100Gi", "storageClassName": "gp3" });
    world
        .apply_and_settle(cluster(
            &json!({ "replicas": 1, "version": "0.0.22", "storage": storage }),
        ))
        .await;
    (world, session)
}

fn correction(class: &str) -> Value {
    json!({ "storage": { "size": "1Gi", "storageClassName": class } })
}

/// Stops the cluster, and replaces its claim with one that has the same records and no labels.
async fn replace_claim(world: &World, class: &str) {
    changed(world, json!({ "stopped": true })).await;
    let before = world.uid(CLAIMS, CLAIM);
    world.delete(CLAIMS, CLAIM);
    world.settle().await.unwrap();
    world.apply(json!({
        "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": { "name": CLAIM, "namespace": "default" },
        "spec": { "storageClassName": class, "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": "1Gi" } } },
    }));
    world.fleet.carry(&before, &world.uid(CLAIMS, CLAIM));
}

#[tokio::test(start_paused = true)]
async fn class_and_size_can_be_corrected_while_there_is_no_volume() {
    for (class, is_stopped) in [("fixed", false), ("", false), ("fixed", true)] {
        let (world, _) = mistyped().await;
        changed(&world, json!({ "stopped": is_stopped })).await;
        changed(&world, correction(class)).await;
        changed(&world, json!({ "stopped": false })).await;
        world.sim.volumes(VolumeBehaviour::Online);
        grown(&world, "1Gi").await;
        assert_reason(&status(&world), "AsWanted");
        assert_ne!(world.get(CLAIMS, CLAIM)["spec"]["storageClassName"], "gp3");
    }
}

#[tokio::test(start_paused = true)]
async fn a_claim_that_may_get_a_volume_is_kept_even_if_the_cache_has_missed_that() {
    let marks = [
        (
            ["metadata", "annotations"],
            json!({ "volume.kubernetes.io/selected-node": "a" }),
        ),
        (
            ["metadata", "annotations"],
            json!({ "volume.kubernetes.io/storage-provisioner": "a" }),
        ),
        (["spec", "volumeName"], json!("a")),
    ];
    for (index, ([part, field], value)) in marks.into_iter().enumerate() {
        let (world, session) = mistyped().await;
        let before = world.uid(CLAIMS, CLAIM);
        if index == 0 {
            session.drop_event(session.events() + 1);
        }
        world.edit(CLAIMS, CLAIM, |claim| claim[part][field] = value);
        world.pass(1).await;
        change(&world, &correction("fixed"));
        world.pass(20).await;
        session.expire_watches();
        world.pass(20).await;
        let deletions = world
            .log()
            .only(|it| it.verb == Verb::Delete && it.key.name == CLAIM);
        assert_eq!(deletions.lines(), [""; 0]);
        assert_eq!(world.uid(CLAIMS, CLAIM), before);
        assert_reason(
            &condition(&status(&world), "SpecAccepted"),
            "StorageClassChangeRefused",
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_claim_that_was_created_by_hand_is_reported_and_grows_once_it_is_adopted() {
    let world = running().await;
    replace_claim(&world, "standard").await;
    changed(
        &world,
        json!({ "stopped": false, "storage": { "size": "2Gi" } }),
    )
    .await;
    assert_eq!(status(&world)["storage"], "1Gi");
    assert_message(&condition(&status(&world), "VolumesAdopted"), CLAIM);
    let requests = world.log().0.len();
    world.pass(130).await;
    assert_eq!(world.log().lines()[requests..], [""; 0]);
    let before = pods(&world);
    world.annotate(CLUSTERS, "x", "rivven.io/adopt-volumes", Some("true"));
    grown(&world, "2Gi").await;
    assert_eq!(pods(&world), before);
}

#[tokio::test(start_paused = true)]
async fn the_claim_template_follows_a_volume_to_another_class() {
    let world = running().await;
    replace_claim(&world, "fixed").await;
    world.annotate(CLUSTERS, "x", "rivven.io/adopt-volumes", Some("true"));
    changed(&world, correction("fixed")).await;
    change(&world, &json!({ "stopped": false }));
    reports(&world, "AsWanted").await;
    let set = world.get(SETS, "rivven-x");
    assert_eq!(
        set["spec"]["volumeClaimTemplates"][0]["spec"]["storageClassName"],
        "fixed"
    );
}

#[tokio::test(start_paused = true)]
async fn the_advice_for_a_retained_claim_begins_with_its_adoption() {
    let world = running().await;
    world.delete(CLUSTERS, "x");
    world.settle().await.unwrap();
    world.apply(released());
    reports(&world, "StaleVolume").await;
    assert_message(&status(&world), "cluster's; to keep the records, adopt");
    assert_message(&status(&world), "deleting a claim destroys its records");
}

#[tokio::test(start_paused = true)]
async fn a_missing_driver_is_named_within_a_minute_and_the_advice_leads_to_another_class() {
    let world: World = World::with_resync(Duration::from_mins(5));
    world.sim.volumes(VolumeBehaviour::NoDriver);
    world.apply(released());
    world.pass(30).await;
    assert_reason(&status(&world), "BrokersStarting");
    world.pass(30).await;
    assert_reason(&status(&world), "VolumeNotBound");
    assert_message(&status(&world), "external provisioner 'model'");

    changed(&world, correction("fixed")).await;
    assert_message(
        &condition(&status(&world), "SpecAccepted"),
        "set spec.stopped, delete the claim",
    );
    changed(&world, json!({ "stopped": true })).await;
    world.delete(CLAIMS, CLAIM);
    world.sim.volumes(VolumeBehaviour::Online);
    change(&world, &json!({ "stopped": false }));
    reports(&world, "AsWanted").await;
    assert_eq!(
        world.get(CLAIMS, CLAIM)["spec"]["storageClassName"],
        "fixed"
    );
}

#[tokio::test(start_paused = true)]
async fn an_adopted_volume_must_have_the_canary_of_the_cluster_that_its_label_names() {
    const CANARY: &str = "rivven.io/canary";
    for (has_records, is_same_cluster, reason) in [
        (true, true, "AsWanted"),
        (false, true, "RecordsGone"),
        (false, false, "AsWanted"),
    ] {
        let world = running().await;
        let recorded = || world.get(CLUSTERS, "x")["metadata"]["annotations"][CANARY].take();
        let mut restored = released();
        restored["metadata"]["annotations"][CANARY] = if is_same_cluster {
            recorded()
        } else {
            json!(r#"{"cluster":"other","created":true}"#)
        };
        world.delete(CLUSTERS, "x");
        world.settle().await.unwrap();
        if !has_records {
            world.fleet.wipe();
        }
        world.apply(restored);
        reports(&world, "StaleVolume").await;
        world.annotate(CLUSTERS, "x", "rivven.io/adopt-volumes", Some("true"));
        reports(&world, reason).await;

        if reason == "RecordsGone" {
            world.confirm(CLUSTERS, "x", "RecordsGone");
            reports(&world, "AsWanted").await;
        }
        let claim = world.get(CLAIMS, CLAIM);
        let (uid, volume) = (world.uid(CLUSTERS, "x"), &claim["spec"]["volumeName"]);
        let own = json!({ "cluster": uid, "created": true, "volume": volume });
        let mut recorded: Value = recorded().as_str().unwrap().parse().unwrap();
        let suffix = recorded.as_object_mut().unwrap().remove("suffix");
        assert_eq!((recorded, suffix.is_some()), (own, reason == "RecordsGone"));
    }
}
