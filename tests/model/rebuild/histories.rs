//! After any history, the cluster has warned, or its rebuild needs nothing but its start (oracle 22).

use rivven_sim::Fault;
use rivven_test_support::depth;
use rivven_test_support::seed::seed;
use serde_json::{Value, json};

use super::CLAIM;
use super::installation::Installation;
use crate::level::few;
use crate::support::{BACKUPS, CLAIMS, CLUSTERS, TOPICS, World, assert_in_phase, change, status};

#[derive(Clone, Copy, Debug)]
enum Event {
    ClusterRecreated,
    NamespaceRestored,
    BackupRecreated,
    BackupSuspended,
    BackupEditRefused,
    GrownBySpec,
    GrownByHand,
    GrownAutomatically,
    AutoExpandRemoved,
    TlsTurnedOn,
    LoginsTurnedOn,
    OperatorRestarted,
    WarningsHeeded,
    Rebuilt,
}

/// A refused edit is not drawn, because the model's user cannot read a correction from its message.
const DRAWN: [Event; 13] = [
    Event::ClusterRecreated,
    Event::NamespaceRestored,
    Event::BackupRecreated,
    Event::BackupSuspended,
    Event::GrownBySpec,
    Event::GrownByHand,
    Event::GrownAutomatically,
    Event::AutoExpandRemoved,
    Event::TlsTurnedOn,
    Event::LoginsTurnedOn,
    Event::OperatorRestarted,
    Event::WarningsHeeded,
    Event::Rebuilt,
];

/// The metadata that a manifest has, and that a tool such as Velero restores.
const OF_MANIFEST: &[&str] = &["name"];
const OF_RESTORE: &[&str] = &["name", "labels", "annotations"];

/// Deletes those of the objects that exist, and creates them again with only this `metadata`.
async fn recreate(it: &Installation, objects: &[(&str, &str)], metadata: &[&str]) {
    let world = &it.world;
    let find = |(resource, name): &(&str, &str)| world.find(resource, name);
    let saved: Vec<Value> = objects.iter().filter_map(find).collect();
    for object in objects.iter().rev().filter(|it| find(it).is_some()) {
        world.delete(object.0, object.1);
        it.until("deleted", || find(object).is_none()).await;
    }
    it.settle().await;
    for mut object in saved {
        object.as_object_mut().unwrap().remove("status");
        let fields = object["metadata"].as_object_mut().unwrap();
        fields.retain(|key, _| metadata.contains(&key.as_str()));
        world.apply(object);
    }
}

fn adopt(world: &World) {
    world.annotate(CLUSTERS, "x", "rivven.io/adopt-volumes", Some("true"));
    world.annotate(TOPICS, "orders", "rivven.io/adopt", Some("true"));
}

async fn restore_namespace(it: &Installation) {
    let world = &it.world;
    let before = world.uid(CLAIMS, CLAIM);
    let objects = [
        (CLAIMS, CLAIM),
        ("secrets", "rivven-x-generated-ca"),
        ("secrets", "rivven-x-generated-tls"),
        (CLUSTERS, "x"),
        (TOPICS, "orders"),
        (BACKUPS, "b"),
    ];
    recreate(it, &objects, OF_RESTORE).await;
    world.fleet.carry(&before, &world.uid(CLAIMS, CLAIM));
    adopt(world);
}

async fn play(it: &mut Installation, event: Event) {
    let (world, larger) = (&it.world, it.gibibytes() + 1);
    let storage = |fields: Value| change(world, &json!({ "storage": fields }));
    match event {
        Event::ClusterRecreated => {
            recreate(it, &[(CLUSTERS, "x")], OF_MANIFEST).await;
            adopt(world);
        }
        Event::NamespaceRestored => restore_namespace(it).await,
        Event::BackupRecreated => recreate(it, &[(BACKUPS, "b")], OF_MANIFEST).await,
        Event::BackupSuspended => world.change("RivvenBackup", "b", &json!({ "suspend": true })),
        Event::BackupEditRefused => {
            world.change("RivvenBackup", "b", &json!({ "timeZone": "Nowhere" }));
        }
        Event::GrownBySpec => storage(json!({ "size": format!("{larger}Gi") })),
        Event::GrownByHand => world.edit(CLAIMS, CLAIM, |claim| {
            claim["spec"]["resources"]["requests"]["storage"] = json!(format!("{larger}Gi"));
        }),
        Event::GrownAutomatically => {
            storage(json!({ "autoExpand": { "max": "100Gi" } }));
            it.settle().await;
            let bytes = (larger << 30).to_string();
            world.annotate(CLAIMS, CLAIM, "rivven.io/grows-to-bytes", Some(&bytes));
        }
        Event::AutoExpandRemoved => storage(json!({ "autoExpand": null })),
        Event::TlsTurnedOn => change(world, &json!({ "tls": { "enabled": true } })),
        Event::LoginsTurnedOn => {
            let auth = json!({ "enabled": true, "mechanism": "scram", "mode": "Enforce" });
            change(world, &json!({ "auth": auth }));
        }
        Event::OperatorRestarted => it.world.restart(),
        Event::WarningsHeeded => it.heed_warnings().await,
        Event::Rebuilt => it.lose_and_rebuild().await,
    }
    it.settle().await;
    let status = status(&it.world);
    assert_in_phase(&status, "Ready");
    assert_eq!(status["reason"], "AsWanted", "{event:?}: {status:#}");
}

async fn after(history: &[Event], is_continuous: bool) -> Installation {
    println!("{history:?}, continuous: {is_continuous}");
    let mut it = Installation::prepared(is_continuous).await;
    for event in history {
        play(&mut it, *event).await;
    }
    it
}

/// Returns the state after a history, for other oracles.
pub async fn after_random_events(seed: u64) -> World {
    let mut random = fastrand::Rng::with_seed(seed);
    let history = [(); 3].map(|()| DRAWN[random.usize(..DRAWN.len())]);
    after(&history, random.bool()).await.world
}

#[tokio::test(start_paused = true)]
async fn after_any_history_the_cluster_has_warned_or_its_rebuild_only_needs_its_start() {
    let mut random = fastrand::Rng::with_seed(seed(1));
    let count = depth::size(2, DRAWN.len(), 4 * DRAWN.len());
    // Each event is the last one in turn, so that no later one makes up for it.
    for last in DRAWN.iter().cycle().take(count) {
        let length = random.usize(..=4);
        let earlier = (0..length).map(|_| DRAWN[random.usize(..DRAWN.len())]);
        let history: Vec<Event> = earlier.chain([*last]).collect();
        let it = after(&history, random.bool()).await;
        it.lose_and_rebuild().await;
        it.heed_warnings().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_recreated_cluster_warns_before_its_next_scheduled_backup() {
    let it = after(&[Event::ClusterRecreated], false).await;
    assert!(it.warns(), "{}", it.statuses());
    let reason = it.world.status(BACKUPS, "b")["reason"].take();
    assert_eq!(reason, "ArchiveOwnedByAnotherCluster");
    it.heed_warnings().await;
}

#[tokio::test(start_paused = true)]
async fn a_volume_that_grew_by_hand_keeps_its_size_through_two_rebuilds() {
    let it = after(&[Event::GrownByHand, Event::Rebuilt], false).await;
    it.lose_and_rebuild().await;
    assert_eq!(it.gibibytes(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_backup_whose_edit_is_refused_holds_no_rebuild() {
    let it = after(&[Event::BackupEditRefused], true).await;
    it.lose_and_rebuild().await;
    assert!(it.warns(), "{}", it.statuses());
}

#[tokio::test(start_paused = true)]
async fn only_a_rebuild_from_the_archive_of_another_cluster_ends_the_defaults_of_retention() {
    for is_recreated in [false, true] {
        let it = after(&[], false).await;
        if is_recreated {
            let objects = [(CLUSTERS, "x"), (TOPICS, "orders")];
            let manifests = objects.map(|(resource, name)| it.world.get(resource, name));
            for (resource, name) in objects.into_iter().rev().chain([(CLAIMS, CLAIM)]) {
                it.world.delete(resource, name);
                it.until("deleted", || it.world.find(resource, name).is_none())
                    .await;
            }
            it.world.fleet.wipe();
            for mut manifest in manifests {
                manifest["metadata"] = json!({ "name": manifest["metadata"]["name"] });
                manifest.as_object_mut().unwrap().remove("status");
                it.world.apply(manifest);
            }
            it.settle().await;
        }
        it.lose_and_rebuild().await;
        let marks = it.world.get(CLUSTERS, "x")["metadata"]["annotations"].take();
        assert_eq!(marks["rivven.io/earlier-records"] == "true", is_recreated);
        let retention = &it.world.status(TOPICS, "orders")["config"]["retention.ms"];
        assert_eq!(retention == "-1", is_recreated);
    }
}

/// Rebuilds a recreated cluster, which must take its archive over. Returns the first operator's number of writes.
async fn rebuild_with_take_over(crash: Option<(u64, Fault)>) -> u64 {
    println!("crash: {crash:?}");
    let mut it = after(&[Event::GrownByHand, Event::ClusterRecreated], true).await;
    it.world.stop();
    let session = it.world.start(|session| {
        if let Some((nth, fault)) = crash {
            session.on_write(nth, fault);
        }
    });
    it.lose_and_rebuild().await;
    assert!(!it.warns(), "{}", it.statuses());
    session.writes()
}

#[tokio::test(start_paused = true)]
async fn a_rebuild_takes_its_archive_over_whenever_the_operator_is_killed() {
    let writes = rebuild_with_take_over(None).await;
    // The order is reversed, because a sample has the last case, and the last writes only report the rebuild.
    for nth in few(2, (1..=writes).rev()) {
        rebuild_with_take_over(Some((nth, Fault::CutAfter))).await;
    }
}
