//! How full the volumes are: told, in time and at little cost.

use std::time::Duration;

use crate::support::broker::Fleet;
use crate::support::cluster::Clustered;
use crate::support::kubelet::Kubelet;
use crate::support::{Served, World, cluster, pods, status, topic, until};
use rcgen::CertificateParams;
use rivven_sim::{Behaviour, Session, VolumeBehaviour};
use serde_json::{Value, json};

const GIB: u64 = 1 << 30;

async fn serving<B: Served>(spec: &Value) -> (World<B>, Kubelet, Session) {
    let mut world = World::<B>::new(1);
    // As in a cluster: what nobody asks for is looked at every five minutes.
    world.resync = Duration::from_mins(5);
    let kubelet = Kubelet::new(&world.sim);
    world.kubelet = Some(kubelet.clone());
    let session = world.start(|_| {});
    world.sim.apply(cluster(spec));
    world.settle().await.unwrap();
    assert_eq!(status(&world)["phase"], "Ready", "{:#}", status(&world));
    (world, kubelet, session)
}

fn used(status: &Value) -> Vec<&Value> {
    status["brokers"]
        .as_array()
        .unwrap()
        .iter()
        .map(|broker| &broker["volume"]["used"])
        .collect()
}

fn condition<'a>(status: &'a Value, kind: &str) -> &'a Value {
    let conditions = status["conditions"].as_array().unwrap();
    conditions
        .iter()
        .find(|condition| condition["type"] == kind)
        .unwrap_or(&Value::Null)
}

fn filling(status: &Value) -> &Value {
    condition(status, "VolumesFilling")
}

/// How much was written. A token is none of it.
fn writes<B: Served>(world: &World<B>) -> usize {
    world
        .log()
        .writes()
        .only(|entry| entry.subresource != "token")
        .0
        .len()
}

#[tokio::test(start_paused = true)]
async fn a_disk_that_fills_is_told_and_a_busy_one_is_not_written_down() {
    let spec = json!({ "replicas": 3, "version": "0.1.0", "storage": { "size": "10Gi" } });
    let (world, kubelet, _) = serving::<Clustered>(&spec).await;
    until(&world, "figures", |status| {
        used(status)
            .iter()
            .all(|used| *used == "5%" || *used == "10%")
    })
    .await;
    assert_eq!(
        filling(&status(&world))["status"],
        "False",
        "{:#}",
        status(&world)
    );

    // It goes up and down within a step, and around the border between two.
    kubelet.fill("data-rivven-x-1", 6 * GIB);
    until(&world, "60 %", |status| used(status)[1] == "60%").await;
    let (writes, asked) = (writes(&world), kubelet.asked());
    for minute in 0..8 {
        kubelet.fill("data-rivven-x-1", 575 * GIB / 100 + (minute % 4) * GIB / 15);
        tokio::time::sleep(Duration::from_mins(1)).await;
    }
    assert_eq!(self::writes(&world), writes, "{:#}", status(&world));
    let asked = kubelet.asked() - asked;
    assert!(
        (4..=9).contains(&asked),
        "one question a minute for the node of three brokers: {asked}"
    );

    kubelet.fill("data-rivven-x-1", 9 * GIB);
    until(&world, "filling", |status| {
        filling(status)["status"] == "True"
    })
    .await;
    let now = status(&world);
    assert_eq!(
        (&filling(&now)["reason"], used(&now)[1]),
        (&json!("VolumesFilling"), &json!("90%"))
    );
    assert!(
        filling(&now)["message"]
            .as_str()
            .unwrap()
            .contains("data-rivven-x-1 is 90 % full"),
        "{now:#}"
    );
    assert_eq!(now["phase"], "Ready", "it serves");
    let metrics = world.metrics.encode().unwrap();
    let line =
        r#"rivven_broker_volume_used_bytes{namespace="default",name="x",broker="1"} 9663676416"#;
    assert!(metrics.contains(line), "{metrics}");

    // What is not known is not zero, and not "no".
    kubelet.refuse(true);
    until(&world, "unknown", |status| {
        filling(status)["status"] == "Unknown"
    })
    .await;
    let now = status(&world);
    assert!(used(&now).iter().all(|used| used.is_null()), "{now:#}");
    assert!(
        filling(&now)["message"].as_str().unwrap().contains("403"),
        "{now:#}"
    );
    assert!(
        !world
            .metrics
            .encode()
            .unwrap()
            .contains("rivven_broker_volume")
    );
    kubelet.refuse(false);
    until(&world, "known again", |status| {
        filling(status)["status"] == "True"
    })
    .await;
}

/// A TLS library puts the time into its words.
#[tokio::test(start_paused = true)]
async fn a_failure_is_told_in_the_same_words_each_time() {
    let mut world = World::<Fleet>::new(1);
    let expired =
        |shown: &mut CertificateParams| shown.not_after = rcgen::date_time_ymd(2020, 1, 1);
    world.kubelet = Some(Kubelet::with_certificate(&world.sim, expired));
    world.start(|_| {});
    world
        .sim
        .apply(cluster(&json!({ "replicas": 1, "version": "0.0.22" })));
    world.settle().await.unwrap();
    let words = "the kubelet of node 192.0.2.1 cannot be queried: its certificate has expired. ";
    let says = |status: &Value| {
        filling(status)["message"]
            .as_str()
            .is_some_and(|message| message.contains(words))
    };
    until(&world, words, says).await;
}

#[tokio::test(start_paused = true)]
async fn kubelet_is_not_queried_without_brokers_or_without_the_option() {
    let spec = json!({ "replicas": 1, "version": "0.0.22" });
    let (mut world, kubelet, _) = serving::<Fleet>(&spec).await;
    until(&world, "figures", |status| !used(status)[0].is_null()).await;
    world.stop();
    world.kubelet = None;
    let asked = kubelet.asked();
    world.start(|_| {});
    until(&world, "no figures", |status| {
        used(status)[0].is_null() && filling(status).is_null()
    })
    .await;
    world
        .sim
        .delete("rivvenclusters.rivven.io", "default", "x", &json!({}))
        .unwrap();
    world.stop();
    world.kubelet = Some(kubelet.clone());
    world.start(|_| {});
    world.settle().await.unwrap();
    tokio::time::sleep(Duration::from_mins(10)).await;
    assert!(kubelet.asked() <= asked + 1, "{} {asked}", kubelet.asked());
}

fn sizes<B: Served>(world: &World<B>) -> Vec<Value> {
    let claims = world.sim.list("persistentvolumeclaims");
    claims
        .iter()
        .map(|claim| claim["status"]["capacity"]["storage"].clone())
        .collect()
}

#[tokio::test(start_paused = true)]
async fn volumes_grow_by_themselves_under_their_brokers_and_the_spec_stays() {
    let storage = json!({ "size": "40Gi", "autoExpand": { "atPercent": 80, "max": "60Gi" } });
    let spec = json!({ "replicas": 3, "version": "0.1.0", "storage": storage });
    let (mut world, kubelet, _) = serving::<Clustered>(&spec).await;
    let before = pods(&world);
    let asked_for = world
        .sim
        .get("rivvenclusters.rivven.io", "default", "x")
        .unwrap()["spec"]
        .clone();
    kubelet.fill("data-rivven-x-1", 36 * GIB);
    until(&world, "grown", |status| {
        status["phase"] == "Ready" && status["storage"] == "50Gi"
    })
    .await;
    // A new process knows of no growth, and its first figures are from before it.
    world.stop();
    world.start(|_| {});
    world.settle().await.unwrap();
    tokio::time::sleep(Duration::from_mins(4)).await;
    world.settle().await.unwrap();
    assert_eq!(
        sizes(&world),
        ["50Gi", "50Gi", "50Gi"],
        "once for the same records"
    );
    let set = world
        .sim
        .get("statefulsets.apps", "default", "rivven-x")
        .unwrap();
    let template = set.pointer("/spec/volumeClaimTemplates/0/spec/resources/requests/storage");
    assert_eq!(
        template,
        Some(&json!("50Gi")),
        "a broker that joins gets a volume like the others"
    );

    kubelet.fill("data-rivven-x-1", 100 * GIB);
    until(&world, "at the maximum", |status| {
        filling(status)["reason"] == "VolumesAtMaximum"
    })
    .await;
    until(&world, "Ready", |status| status["phase"] == "Ready").await;
    assert_eq!(sizes(&world), ["60Gi", "60Gi", "60Gi"]);
    assert_eq!(pods(&world), before, "no broker is restarted");
    let spec = world
        .sim
        .get("rivvenclusters.rivven.io", "default", "x")
        .unwrap()["spec"]
        .clone();
    assert_eq!(spec, asked_for, "it is its user's");
    let writes = writes(&world);
    tokio::time::sleep(Duration::from_mins(4)).await;
    assert_eq!(self::writes(&world), writes, "nothing is left to do");
}

#[tokio::test(start_paused = true)]
async fn a_released_broker_is_stopped_to_grow_and_not_where_the_storage_cannot() {
    let spec = |class: &str| {
        let storage =
            json!({ "size": "1Gi", "storageClassName": class, "autoExpand": { "max": "99Gi" } });
        json!({ "replicas": 1, "version": "0.0.22", "storage": storage })
    };
    let (world, kubelet, _) = serving::<Fleet>(&spec("")).await;
    world.sim.volumes(VolumeBehaviour::Offline);
    let before = pods(&world);
    kubelet.fill("data-rivven-x-0", 9 * GIB / 10);
    until(&world, "grown", |status| {
        status["phase"] == "Ready" && status["storage"] == "11Gi"
    })
    .await;
    assert_ne!(pods(&world), before);
    assert_eq!(pods(&world).len(), 1);

    // The storage may refuse another growth within six hours, with the broker stopped for it.
    let before = pods(&world);
    kubelet.fill("data-rivven-x-0", 10 * GIB);
    until(&world, "filling", |status| {
        filling(status)["status"] == "True"
    })
    .await;
    world.sim.advance(Duration::from_hours(5));
    tokio::time::sleep(Duration::from_mins(5)).await;
    assert_eq!((sizes(&world), pods(&world)), (vec![json!("11Gi")], before));
    world.sim.advance(Duration::from_hours(2));
    until(&world, "grown again", |status| {
        status["phase"] == "Ready" && status["storage"] == "21Gi"
    })
    .await;

    let (mut world, kubelet, _) = serving::<Fleet>(&spec("fixed")).await;
    let before = pods(&world);
    kubelet.fill("data-rivven-x-0", 9 * GIB / 10);
    until(&world, "VolumeCannotExpand", |status| {
        status["reason"] == "VolumeCannotExpand"
    })
    .await;
    // Nor by the next process, which was refused nothing yet.
    world.stop();
    world.start(|_| {});
    world.settle().await.unwrap();
    tokio::time::sleep(Duration::from_mins(10)).await;
    assert_eq!(
        (&status(&world)["reason"], pods(&world)),
        (&json!("VolumeCannotExpand"), before)
    );
    let storage = json!({ "storage": { "autoExpand": null } });
    crate::support::change(&world, &storage);
    until(&world, "taken back", |status| {
        status["reason"] == "AsWanted"
    })
    .await;
    // Or it would come true when somebody asks for growth again.
    let claim = world
        .sim
        .get("persistentvolumeclaims", "default", "data-rivven-x-0")
        .unwrap();
    assert_eq!(
        claim["metadata"]["annotations"]["rivven.io/grows-to-bytes"],
        Value::Null,
        "{claim:#}"
    );
}

#[tokio::test(start_paused = true)]
async fn segments_that_fit_a_volume_since_it_has_grown_are_not_said_to_be_too_large() {
    let storage = json!({ "size": "10Gi", "deleteExpired": "ManagedTopics", "autoExpand": { "max": "99Gi" } });
    let (world, kubelet, _) =
        serving::<Fleet>(&json!({ "replicas": 1, "version": "0.0.22", "storage": storage })).await;
    let enforced = |status: &Value| condition(status, "RetentionEnforced")["reason"].clone();
    assert_eq!(enforced(&status(&world)), "SegmentsTooLarge");
    kubelet.fill("data-rivven-x-0", 9 * GIB);
    until(&world, "grown", |status| {
        status["phase"] == "Ready" && status["storage"] == "20Gi"
    })
    .await;
    assert_eq!(enforced(&status(&world)), "AsWanted");
}

/// The volume has grown since, and another growth would stop the broker once more.
#[tokio::test(start_paused = true)]
async fn figures_from_before_a_broker_was_stopped_say_nothing() {
    let spec = json!({ "replicas": 1, "version": "0.0.22", "storage": { "size": "1Gi" } });
    let (world, kubelet, _) = serving::<Fleet>(&spec).await;
    kubelet.fill("data-rivven-x-0", 9 * GIB / 10);
    until(&world, "90 %", |status| used(status)[0] == "90%").await;
    kubelet.refuse(true);
    let before = pods(&world);
    crate::support::change(&world, &json!({ "storage": { "size": "2Gi" } }));
    until(&world, "grown", |status| {
        status["phase"] == "Ready" && status["storage"] == "2Gi"
    })
    .await;
    assert_ne!(pods(&world), before);
    assert_eq!(used(&status(&world)), [&Value::Null]);
}

/// Its volume may be the full one, and be why.
#[tokio::test(start_paused = true)]
async fn while_a_broker_is_down_nobody_says_that_no_volume_is_full() {
    let (world, _, _) = serving::<Clustered>(&json!({ "replicas": 3, "version": "0.1.0" })).await;
    until(&world, "figures", |status| {
        filling(status)["status"] == "False"
    })
    .await;
    world.sim.behave_pod(
        "rivven-x-1",
        Behaviour::Unschedulable("0/1 nodes are available".to_owned()),
    );
    world
        .sim
        .delete("pods", "default", "rivven-x-1", &json!({}))
        .unwrap();
    until(&world, "unknown", |status| {
        filling(status)["status"] == "Unknown"
    })
    .await;
    let now = status(&world);
    let words = "the usage of data-rivven-x-1 is not known: its broker does not run";
    assert!(
        filling(&now)["message"]
            .as_str()
            .unwrap()
            .starts_with(words),
        "{now:#}"
    );
}

#[tokio::test(start_paused = true)]
async fn volumes_that_nobody_may_look_at_do_not_grow_and_that_is_said() {
    let mut world = World::<Fleet>::new(1);
    world.start(|_| {});
    let storage = json!({ "size": "1Gi", "autoExpand": { "max": "9Gi" } });
    world.sim.apply(cluster(
        &json!({ "replicas": 1, "version": "0.0.22", "storage": storage }),
    ));
    world.settle().await.unwrap();
    let now = status(&world);
    assert_eq!(
        (&now["phase"], &filling(&now)["reason"]),
        (&json!("Ready"), &json!("VolumeFiguresMissing"))
    );
    assert!(
        filling(&now)["message"]
            .as_str()
            .unwrap()
            .contains("volumeFigures.enabled"),
        "{now:#}"
    );
}

/// Nor does the deletion of old records, by which the disk may be spared.
#[tokio::test(start_paused = true)]
async fn topics_do_not_wait_for_volumes_that_may_not_grow() {
    // Half a year away, by the model's clock.
    let window = json!([{ "schedule": "0 2 1 7 *", "durationMinutes": 60 }]);
    for (class, windows, why) in [
        ("", window, "OutsideMaintenanceWindow"),
        ("fixed", json!([]), "VolumeCannotExpand"),
    ] {
        let storage =
            json!({ "size": "1Gi", "storageClassName": class, "autoExpand": { "max": "9Gi" } });
        let spec = json!({ "replicas": 1, "version": "0.0.22", "storage": storage, "maintenanceWindows": windows });
        let (world, kubelet, _) = serving::<Fleet>(&spec).await;
        kubelet.fill("data-rivven-x-0", 9 * GIB / 10);
        until(&world, why, |status| status["reason"] == why).await;
        world
            .sim
            .apply(topic("a", &json!({ "clusterRef": { "name": "x" } })));
        world.settle().await.unwrap();
        let made = world
            .sim
            .get("rivventopics.rivven.io", "default", "a")
            .unwrap();
        assert_eq!(made["status"]["phase"], "Ready", "{why}: {made:#}");
    }
}
