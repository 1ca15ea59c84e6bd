//! Volume usage is reported promptly and with few requests.

use std::time::Duration;

use crate::support::broker::Fleet;
use crate::support::cluster::Clustered;
use crate::support::kubelet::Kubelet;
use crate::support::{
    CLAIMS, CLUSTERS, SETS, Served, TOPICS, World, assert_in_phase, assert_message, cluster,
    condition, grown, items, pods, released, status, topic_of_x, until, until_reason,
};
use rivven_sim::{Behaviour, Session, VolumeBehaviour};
use rivven_test_support::certificates::Ca;
use serde_json::{Value, json};

const GIB: u64 = 1 << 30;

async fn serving<B: Served>(spec: &Value) -> (World<B>, Kubelet, Session) {
    let mut world = World::<B>::new(1);
    // The production resync interval.
    world.resync = Duration::from_mins(5);
    let kubelet = Kubelet::new(&world.sim);
    world.kubelet = Some(kubelet.clone());
    let session = world.start(|_| {});
    world.apply_and_settle(cluster(spec)).await;
    assert_in_phase(&status(&world), "Ready");
    (world, kubelet, session)
}

fn used(status: &Value) -> Vec<&Value> {
    items(&status["brokers"])
        .map(|broker| &broker["volume"]["used"])
        .collect()
}

async fn until_filling<B: Served>(world: &World<B>, field: &str, value: &str) {
    until(world, value, |status| filling(status)[field] == value).await;
}

fn filling(status: &Value) -> Value {
    condition(status, "VolumesFilling")
}

/// Returns the number of the operator's writes, without token requests.
fn writes<B: Served>(world: &World<B>) -> usize {
    world
        .log()
        .writes()
        .only(|entry| entry.subresource != "token")
        .0
        .len()
}

/// The TLS library's error message contains the current time.
#[tokio::test(start_paused = true)]
async fn a_kubelet_failure_is_reported_with_a_stable_message() {
    let mut world = World::<Fleet>::new(1);
    let expired = |ca: &Ca, node: &str| ca.issue_valid(&[node], 0..1);
    world.kubelet = Some(Kubelet::with_certificate(&world.sim, expired));
    world.start(|_| {});
    world.apply_and_settle(released()).await;
    let words = "the kubelet of node 192.0.2.1 cannot be queried: its certificate has expired. ";
    let is_reported = |status: &Value| {
        filling(status)["message"]
            .as_str()
            .is_some_and(|message| message.contains(words))
    };
    until(&world, words, is_reported).await;
}

#[tokio::test(start_paused = true)]
async fn kubelet_is_not_queried_without_brokers_or_without_kubelet_access() {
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
    world.delete(CLUSTERS, "x");
    world.stop();
    world.kubelet = Some(kubelet.clone());
    world.start(|_| {});
    world.settle().await.unwrap();
    tokio::time::sleep(Duration::from_mins(10)).await;
    assert!(kubelet.asked() <= asked + 1, "{} {asked}", kubelet.asked());
}

#[tokio::test(start_paused = true)]
async fn preallocated_space_that_only_the_kubelet_counts_grows_no_volume() {
    let storage = json!({ "size": "10Gi", "autoExpand": { "max": "99Gi" } });
    let (world, kubelet, _) =
        serving::<Fleet>(&json!({ "replicas": 1, "version": "0.0.22", "storage": storage })).await;
    crate::full_disk::fill(&world, 5 * GIB);
    world.pass(70).await;
    kubelet.fill("data-rivven-x-0", 9 * GIB);
    world.pass(200).await;
    assert_eq!(used(&status(&world)), ["50%"]);
    assert_eq!(sizes(&world), ["10Gi"]);
}

fn sizes<B: Served>(world: &World<B>) -> Vec<Value> {
    let claims = world.list(CLAIMS);
    claims
        .iter()
        .map(|claim| claim["status"]["capacity"]["storage"].clone())
        .collect()
}

#[tokio::test(start_paused = true)]
async fn segments_are_no_longer_reported_as_too_large_after_auto_expansion() {
    let storage = json!({ "size": "10Gi", "deleteExpired": "ManagedTopics", "autoExpand": { "max": "99Gi" } });
    let config = json!({ "logSegmentBytes": GIB });
    let spec = json!({ "replicas": 1, "version": "0.0.22", "storage": storage, "config": config });
    let (world, kubelet, _) = serving::<Fleet>(&spec).await;
    let enforced = |status: &Value| condition(status, "RetentionEnforced")["reason"].clone();
    assert_eq!(enforced(&status(&world)), "SegmentsTooLarge");
    kubelet.fill("data-rivven-x-0", 9 * GIB);
    grown(&world, "20Gi").await;
    assert_eq!(enforced(&status(&world)), "AsWanted");
}

/// The volume has grown since the measurement, and another expansion would stop the broker again.
#[tokio::test(start_paused = true)]
async fn usage_from_before_a_broker_was_stopped_is_discarded() {
    let spec = json!({ "replicas": 1, "version": "0.0.22", "sidecars": { "proxyDisabled": true }, "storage": { "size": "1Gi" } });
    let (world, kubelet, _) = serving::<Fleet>(&spec).await;
    kubelet.fill("data-rivven-x-0", 9 * GIB / 10);
    until(&world, "90 %", |status| used(status)[0] == "90%").await;
    kubelet.refuse(true);
    let before = pods(&world);
    crate::support::change(&world, &json!({ "storage": { "size": "2Gi" } }));
    grown(&world, "2Gi").await;
    assert_ne!(pods(&world), before);
    assert_eq!(used(&status(&world)), [&Value::Null]);
}

/// The broker may be down because its volume is full.
#[tokio::test(start_paused = true)]
async fn volume_usage_is_unknown_while_a_broker_is_down() {
    let (world, _, _) = serving::<Clustered>(&json!({ "replicas": 3, "version": "0.1.0" })).await;
    until_filling(&world, "status", "False").await;
    world.sim.behave_pod(
        "rivven-x-1",
        Behaviour::Unschedulable("0/1 nodes are available".to_owned()),
    );
    world.delete("pods", "rivven-x-1");
    until_filling(&world, "status", "Unknown").await;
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
async fn auto_expansion_without_kubelet_access_is_reported() {
    let world = World::<Fleet>::started();
    let storage = json!({ "size": "1Gi", "autoExpand": { "max": "9Gi" } });
    world.apply(cluster(
        &json!({ "replicas": 1, "version": "0.0.22", "storage": storage }),
    ));
    world.settle().await.unwrap();
    let now = status(&world);
    assert_eq!(
        (&now["phase"], &filling(&now)["reason"]),
        (&json!("Ready"), &json!("VolumeFiguresMissing"))
    );
    assert_message(&filling(&now), "volumeFigures.enabled");
}

/// Deleting expired records may keep the disk from filling, so it must not wait for the expansion.
#[tokio::test(start_paused = true)]
async fn topics_do_not_wait_for_a_blocked_auto_expansion() {
    // The maintenance window is half a year away on the model's clock.
    let window = json!([{ "schedule": "0 2 1 7 *", "durationMinutes": 60 }]);
    for (class, windows, why) in [
        ("", window, "OutsideMaintenanceWindow"),
        ("fixed", json!([]), "VolumeCannotExpand"),
    ] {
        let storage =
            json!({ "size": "1Gi", "storageClassName": class, "autoExpand": { "max": "9Gi" } });
        let spec = json!({ "replicas": 1, "version": "0.0.22", "sidecars": { "proxyDisabled": true }, "storage": storage, "maintenanceWindows": windows });
        let (world, kubelet, _) = serving::<Fleet>(&spec).await;
        kubelet.fill("data-rivven-x-0", 9 * GIB / 10);
        until(&world, why, |status| {
            condition(status, "Ready")["reason"] == why
        })
        .await;
        world.apply_and_settle(topic_of_x("a", &json!({}))).await;
        let made = world.get(TOPICS, "a");
        assert_eq!(made["status"]["phase"], "Ready", "{why}: {made:#}");
    }
}

#[cfg(feature = "long")]
mod long {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_filling_disk_is_reported_and_small_fluctuations_cause_no_writes() {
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

        // Usage fluctuates within one reporting step, and around the boundary between two steps.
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
        until_filling(&world, "status", "True").await;
        let now = status(&world);
        assert_eq!(
            (&filling(&now)["reason"], used(&now)[1]),
            (&json!("VolumesFilling"), &json!("90%"))
        );
        assert_message(&filling(&now), "data-rivven-x-1 is 90 % full");
        assert_eq!(now["phase"], "Ready", "it serves");
        let metrics = world.scrape();
        let line = r#"rivven_broker_volume_used_bytes{namespace="default",name="x",broker="1"} 9663676416"#;
        assert!(metrics.contains(line), "{metrics}");

        // Unknown usage is reported as unknown, not as zero or as False.
        kubelet.refuse(true);
        until_filling(&world, "status", "Unknown").await;
        let now = status(&world);
        assert!(used(&now).iter().all(|used| used.is_null()), "{now:#}");
        assert_message(&filling(&now), "403");
        assert!(!world.scrape().contains("rivven_broker_volume"));
        kubelet.refuse(false);
        until_filling(&world, "status", "True").await;
    }

    #[tokio::test(start_paused = true)]
    async fn volumes_auto_expand_without_a_restart_or_a_spec_change() {
        let storage = json!({ "size": "40Gi", "autoExpand": { "atPercent": 80, "max": "60Gi" } });
        let spec = json!({ "replicas": 3, "version": "0.1.0", "storage": storage });
        let (mut world, kubelet, _) = serving::<Clustered>(&spec).await;
        let before = pods(&world);
        let asked_for = world.get(CLUSTERS, "x")["spec"].clone();
        kubelet.fill("data-rivven-x-1", 36 * GIB);
        grown(&world, "50Gi").await;
        // A new operator process does not remember the expansion, and first reads usage from before it.
        world.restart();
        world.settle().await.unwrap();
        tokio::time::sleep(Duration::from_mins(4)).await;
        world.settle().await.unwrap();
        assert_eq!(
            sizes(&world),
            ["50Gi", "50Gi", "50Gi"],
            "once for the same records"
        );
        let set = world.get(SETS, "rivven-x");
        let template = set.pointer("/spec/volumeClaimTemplates/0/spec/resources/requests/storage");
        assert_eq!(
            template,
            Some(&json!("50Gi")),
            "a broker that joins gets a volume like the others"
        );

        kubelet.fill("data-rivven-x-1", 100 * GIB);
        until_filling(&world, "reason", "VolumesAtMaximum").await;
        until(&world, "Ready", |status| status["phase"] == "Ready").await;
        assert_eq!(sizes(&world), ["60Gi", "60Gi", "60Gi"]);
        assert_eq!(pods(&world), before, "no broker is restarted");
        let spec = world.get(CLUSTERS, "x")["spec"].clone();
        assert_eq!(spec, asked_for, "it is its user's");
        let writes = writes(&world);
        tokio::time::sleep(Duration::from_mins(4)).await;
        assert_eq!(self::writes(&world), writes, "nothing is left to do");
    }

    #[tokio::test(start_paused = true)]
    async fn a_released_broker_is_stopped_for_auto_expansion_only_if_the_storage_can_expand() {
        let spec = |class: &str| {
            let storage = json!({ "size": "1Gi", "storageClassName": class, "autoExpand": { "max": "99Gi" } });
            json!({ "replicas": 1, "version": "0.0.22", "sidecars": { "proxyDisabled": true }, "storage": storage })
        };
        let (world, kubelet, _) = serving::<Fleet>(&spec("")).await;
        world.sim.volumes(VolumeBehaviour::Offline);
        let before = pods(&world);
        kubelet.fill("data-rivven-x-0", 9 * GIB / 10);
        grown(&world, "11Gi").await;
        assert_ne!(pods(&world), before);
        assert_eq!(pods(&world).len(), 1);

        // Storage may reject a second expansion within six hours, so stopping the broker would be useless.
        let before = pods(&world);
        kubelet.fill("data-rivven-x-0", 10 * GIB);
        until_filling(&world, "status", "True").await;
        world.sim.advance(Duration::from_hours(5));
        tokio::time::sleep(Duration::from_mins(5)).await;
        assert_eq!((sizes(&world), pods(&world)), (vec![json!("11Gi")], before));
        world.sim.advance(Duration::from_hours(2));
        grown(&world, "21Gi").await;

        let (mut world, kubelet, _) = serving::<Fleet>(&spec("fixed")).await;
        let before = pods(&world);
        kubelet.fill("data-rivven-x-0", 9 * GIB / 10);
        until_reason(&world, "VolumeCannotExpand").await;
        // The next operator process, which has not seen the rejection, does not stop the broker either.
        world.restart();
        world.settle().await.unwrap();
        tokio::time::sleep(Duration::from_mins(10)).await;
        assert_eq!(
            (&status(&world)["reason"], pods(&world)),
            (&json!("VolumeCannotExpand"), before)
        );
        let storage = json!({ "storage": { "autoExpand": null } });
        crate::support::change(&world, &storage);
        until_reason(&world, "VolumesFilling").await;
        world.settle().await.unwrap();
        // A leftover target size would take effect when a user enables expansion again.
        let claim = world.get(CLAIMS, "data-rivven-x-0");
        assert_eq!(
            claim["metadata"]["annotations"]["rivven.io/grows-to-bytes"],
            Value::Null,
            "{claim:#}"
        );
    }
}
