//! Today's operator takes over what earlier operators have stored, and continues it.
//!
//! Each file in `tests/data/objects` begins with the commit whose operator wrote it, on that commit's model of
//! Kubernetes. Never write one again. Its keys and passwords were made for it, and protect nothing.

pub mod fixture;
mod new_defaults;
mod placeholders;
mod reports;
pub mod upgrade;

use std::time::Duration;

use rivven_broker_client::access::Right;
use serde_json::{Value, json};

use crate::support::connects::CONNECTS;
use crate::support::{
    CLUSTERS, World, assert_message, assert_phase, assert_reason, change, condition, items, pods,
    status, text, until,
};
use fixture::current;
use upgrade::{Upgrade, assert_contains};

const USERS: &str = "rivvenusers.rivven.io";

/// Asserts that the user `app` reaches the broker as before, and may write to `orders`.
fn assert_app_can_write(upgrade: &Upgrade) {
    let Upgrade { fixture, world, .. } = upgrade;
    let (policy, _) = world.fleet.proxy().policy(&world.sim).unwrap();
    assert!(policy.allows_topic("app", Right::Write, "orders"));
    for stored in fixture.of_kind("Service") {
        let now = current(world, stored);
        assert_contains(&now["spec"], &stored["spec"], "a Service");
        assert_eq!(now["spec"]["selector"], stored["spec"]["selector"]);
    }
    let clients = |policy: &Value| -> Vec<Value> {
        let rules = items(&policy["spec"]["ingress"]);
        let of_clients = rules.filter(|it| items(&it["ports"]).any(|it| it["port"] == 9292));
        of_clients.map(|it| it["from"].clone()).collect()
    };
    let mut policies = fixture.of_kind("NetworkPolicy");
    let stored = policies
        .find(|it| it["metadata"]["name"] == "rivven-x")
        .unwrap();
    assert!(!clients(stored).is_empty());
    assert_eq!(clients(&current(world, stored)), clients(stored));
}

/// Changes a setting that restarts the broker, and waits until the new pod is Ready.
async fn restart_broker(world: &World) {
    let before = world.uid("pods", "rivven-x-0");
    change(world, &json!({ "config": { "logLevel": "warn" } }));
    until(world, "restarted", |status| {
        let pod = world.find("pods", "rivven-x-0");
        pod.is_some_and(|it| it["metadata"]["uid"] != before) && status["phase"] == "Ready"
    })
    .await;
}

async fn keeps_its_records_and_its_application(name: &str) {
    let upgrade = Upgrade::of(name).await;
    assert_app_can_write(&upgrade);
    upgrade.replace_manifests().await;
    assert_app_can_write(&upgrade);

    restart_broker(&upgrade.world).await;
    upgrade.settle().await;
    assert_app_can_write(&upgrade);
    assert_eq!(upgrade.world.fleet.stored("orders", 0), 50);
}

/// Its records are 30 days old, and its topics have the stored default of seven days.
#[tokio::test(start_paused = true)]
async fn a_cluster_with_default_settings_keeps_its_records_its_pod_and_its_application() {
    keeps_its_records_and_its_application("f5a8e16f-default-cluster").await;
}

/// Its records are three days old. The cluster has `ManagedTopics`, three default partitions, and limits of an hour
/// and of 20 records, none of which its topics have inherited.
#[tokio::test(start_paused = true)]
async fn a_cluster_with_shorter_limits_than_its_topics_keeps_the_records_of_those_topics() {
    keeps_its_records_and_its_application("f5a8e16f-short-limits").await;
}

#[tokio::test(start_paused = true)]
async fn connects_with_default_settings_keep_their_workers_settings_and_positions() {
    let upgrade = Upgrade::of("f5a8e16f-default-connects").await;
    let Upgrade { fixture, world, .. } = &upgrade;
    let assert_unchanged = || {
        upgrade.assert_workers_keep_their_settings();
        for stored in fixture.of_kind("RivvenConnect") {
            let states = |connect: &Value| -> Vec<Value> {
                let connectors = items(&connect["status"]["connectors"]);
                connectors
                    .map(|it| json!([it["name"], it["state"]]))
                    .collect()
            };
            assert_eq!(states(&current(world, stored)), states(stored));
        }
        for stored in fixture.of_kind("Deployment") {
            let program = |deployment: &Value| {
                deployment["spec"]["template"]["spec"]["containers"][0]["command"].clone()
            };
            assert_eq!(program(&current(world, stored)), program(stored));
        }
        // The operator flushes each offset that it commits.
        for group in &fixture.groups {
            let moved = world.fleet.flushed_offsets(&group.name, &group.topic);
            assert!(moved.is_empty() || moved == group.offsets, "{}", group.name);
        }
    };
    assert_unchanged();
    upgrade.replace_manifests().await;
    assert_unchanged();
}

/// The losses and the replication slot that the fixture of every kind reports until a person confirms them.
fn unconfirmed(world: &World) -> [Value; 3] {
    [
        (CLUSTERS, "x", "RecordsLost"),
        (CONNECTS, "p", "RecordsDelivered"),
        (CONNECTS, "p", "SlotsInUse"),
    ]
    .map(|(resource, name, kind)| condition(&world.status(resource, name), kind))
}

#[tokio::test(start_paused = true)]
async fn objects_of_every_kind_keep_their_warnings_and_no_job_runs_again() {
    let upgrade = Upgrade::of("f5a8e16f-every-kind").await;
    let world = &upgrade.world;
    let assert_unchanged = || {
        assert_app_can_write(&upgrade);
        upgrade.assert_workers_keep_their_settings();
        let [of_proxy, of_sink, slot] = unconfirmed(world);
        assert_message(&of_proxy, "offsets 5..9 of topic orders");
        assert_message(&of_sink, "50 records");
        assert_message(&slot, "replication slot first");
        for stored in upgrade.fixture.of_kind("RivvenBackup") {
            let success = |backup: &Value| text(&backup["status"]["lastSuccess"]);
            assert_eq!(success(&current(world, stored)), success(stored));
        }
        let jobs = upgrade.created_or_deleted("jobs");
        let is_repeated = |job: &String| job.contains("backup") || job.contains("restore");
        assert!(!jobs.iter().any(is_repeated), "{jobs:?}");
    };
    assert_unchanged();
    upgrade.replace_manifests().await;
    assert_unchanged();

    // Without the finished Jobs, only the annotations say that they have run.
    let finished = ["rivven-backup-b", "rivven-backup-once", "rivven-restore-r"];
    for job in finished {
        world.delete("jobs.batch", job);
    }
    // The proxy still reports the loss, which must not return once it is confirmed.
    let losses = json!({ "losses": ["offsets 5..9 of topic orders"], "lossIds": ["orders-5"] });
    world.fleet.report("proxy", losses);
    world.confirm(CLUSTERS, "x", "RecordsLost");
    world.confirm(CONNECTS, "p", "UndeliveredRecordsDeleted");
    upgrade.settle().await;
    let [of_proxy, of_sink, _] = unconfirmed(world);
    assert!(
        of_proxy.is_null() && of_sink["status"] != "False",
        "{of_proxy} {of_sink}"
    );
    assert!(
        finished
            .iter()
            .all(|job| world.find("jobs.batch", job).is_none())
    );
}

#[tokio::test(start_paused = true)]
async fn a_deletion_that_the_earlier_operator_never_saw_confirms_nothing() {
    let upgrade = Upgrade::with("f5a8e16f-every-kind", |world| {
        world.annotate(CLUSTERS, "x", "rivven.io/records-lost", None);
        world.annotate(CONNECTS, "p", "rivven.io/undelivered", None);
        world.start(|_| {});
    })
    .await;
    let [of_proxy, of_sink, _] = unconfirmed(&upgrade.world);
    assert_message(&of_proxy, "rivven.io/confirm-loss=loss-");
    assert_message(&of_sink, "rivven.io/confirm-loss=loss-");
}

#[tokio::test(start_paused = true)]
async fn a_stored_ca_renews_its_certificate_and_a_stored_rotation_ends() {
    let upgrade = Upgrade::of("f5a8e16f-every-kind").await;
    let world = &upgrade.world;
    let [previous, current] = [0, 1].map(|nth| &upgrade.fixture.logins[nth].password);
    let file = |key| upgrade.secret("rivven-x-generated-tls", key);
    let (ca, certificate) = (file("ca.crt"), file("tls.crt"));

    world.sim.advance(Duration::from_hours(250 * 24));
    upgrade.settle().await;
    upgrade.settle().await;
    assert_eq!(file("ca.crt"), ca);
    assert_ne!(file("tls.crt"), certificate);
    assert_eq!(
        world.fleet.proxy().tls.served(&world.sim),
        Some(file("tls.crt"))
    );
    assert!(upgrade.accepts("app", current) && !upgrade.accepts("app", previous));
}

/// Its last edit made the broker crash, and was rolled back. Its records would have expired without the restore.
#[tokio::test(start_paused = true)]
async fn a_halted_rollout_stays_halted_and_a_restored_volume_is_not_restored_again() {
    let upgrade = Upgrade::of("f5a8e16f-restored-and-halted").await;
    let world = &upgrade.world;
    upgrade.replace_manifests().await;
    assert_reason(&status(world), "RolloutHalted");
    assert_eq!(upgrade.created_or_deleted("jobs"), [""; 0]);

    let before = pods(world);
    change(world, &json!({ "env": null }));
    upgrade.settle().await;
    assert_eq!(
        (text(&status(world)["phase"]), pods(world)),
        ("Ready".to_owned(), before)
    );
}

/// The Secret of `app` does not say that its password is from `passwordSecretRef`.
#[tokio::test(start_paused = true)]
async fn a_password_without_its_origin_is_replaced_when_its_reference_is_removed() {
    let upgrade = Upgrade::of("1c903282-password-without-origin").await;
    let world = &upgrade.world;
    let [followed, generated] = [0, 1].map(|nth| &upgrade.fixture.logins[nth].password);

    world.change("RivvenUser", "app", &json!({ "passwordSecretRef": null }));
    upgrade.settle().await;
    assert_phase(&world.status(USERS, "app"), "Ready", "AsWanted");
    let password = upgrade.secret("rivven-app-user", "password");
    assert_ne!(password, *followed);
    assert!(upgrade.accepts("app", &password));
    assert_eq!(
        upgrade.secret("rivven-generated-user", "password"),
        *generated
    );
}

/// Both connects read the same replication slot, and neither ConfigMap records that.
#[tokio::test(start_paused = true)]
async fn of_two_connects_without_recorded_slots_the_older_keeps_the_slot() {
    let fixture = fixture::Fixture::read("c2af79fe-connects-without-slots");
    let mut world = fixture.load();
    // The younger connect records the slot first, while the older one cannot write its ConfigMap.
    world.sim.refuse(|object| {
        (object["metadata"]["name"] == "rivven-connect-older-config").then(|| "wait".to_owned())
    });
    world.start(|_| {});
    world.pass(60).await;
    world.sim.refuse(|_| None);
    world.pass(120).await;
    let state = |name| world.status(CONNECTS, name)["connectors"][0]["state"].take();
    assert_eq!([state("older"), state("younger")], ["Running", "Refused"]);

    world.change("RivvenConnect", "older", &json!({ "replicas": 0 }));
    world.delete(CONNECTS, "younger");
    world.pass(60).await;
    let slots = condition(&world.status(CONNECTS, "older"), "SlotsInUse");
    assert_message(&slots, "rivven_slot");
}
