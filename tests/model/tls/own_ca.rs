//! `tls: {enabled: true}` alone: the operator creates and renews a CA and a certificate.

use rcgen::{CertificateParams, DnType, Issuer, KeyPair};

use super::*;
use crate::support::CLUSTERS;
use crate::support::cluster::Clustered;
use crate::support::connects::CONNECTS;
use crate::support::proxy::decoded;
use crate::support::{
    SETS, as_wanted, assert_condition, assert_message, assert_phase, backup, change, cluster,
    connect, restore, until_reason,
};

const CA: &str = "rivven-x-generated-ca";
const CERTIFICATE: &str = "rivven-x-generated-tls";

fn manifest() -> Value {
    cluster(&json!({ "replicas": 1, "version": "0.0.22", "tls": own_ca() }))
}

async fn with_own_ca() -> World {
    let world = World::with_resync(Duration::from_mins(5));
    world.apply(manifest());
    as_wanted(&world).await;
    world
}

#[tokio::test(start_paused = true)]
async fn one_line_costs_one_restart_and_the_cluster_is_never_degraded() {
    let world = running().await;
    let mut seen = pods(&world);
    set_tls(&world, own_ca());
    for _ in 0..60 {
        world.pass(1).await;
        let status = status(&world);
        assert!(
            status["phase"] != "Degraded" && condition(&status, "Stalled").is_null(),
            "{status:#}"
        );
        seen.extend(
            world
                .find("pods", "rivven-x-0")
                .map(|it| it["metadata"]["uid"].clone()),
        );
    }
    seen.dedup();
    assert_eq!(seen.len(), 2);
    assert_phase(&status(&world), "Ready", "AsWanted");
    assert_eq!(refusal(&world, "rivven-x.default.svc.cluster.local"), None);
    assert_eq!(refusal(&world, "rivven-x.default"), None);
    assert!(
        !json!([world.list(SETS), world.list("pods")])
            .to_string()
            .contains(CA)
    );
    for kind in [CLUSTERS, "configmaps", "events.events.k8s.io"] {
        assert!(!json!(world.list(kind)).to_string().contains("PRIVATE KEY"));
    }

    let versions = || {
        [CLUSTERS, "secrets", "configmaps"].map(|it| world.each(it, "/metadata/resourceVersion"))
    };
    let before = versions();
    world.pass(330).await;
    assert_eq!(versions(), before, "an idle cluster is not written");
}

#[tokio::test(start_paused = true)]
async fn renewals_new_names_and_a_lost_certificate_need_no_restart() {
    let world = with_own_ca().await;
    let (pod, ca) = (pods(&world), published(&world)["ca.crt"].take());
    let causes: [fn(&World); 4] = [
        |world| world.sim.advance(244 * DAY),
        |world| change(world, &json!({ "tls": { "dnsNames": [PUBLIC] } })),
        |world| world.delete("secrets", CERTIFICATE),
        |world| world.secret(CERTIFICATE, &[("tls.key", "damaged")]),
    ];
    for cause in causes {
        let before = served(&world);
        cause(&world);
        renewed(&world, before).await;
        assert_phase(&status(&world), "Ready", "AsWanted");
    }
    assert_eq!(refusal(&world, PUBLIC), None);

    // The manual's step before a downgrade.
    let before = served(&world);
    set_tls(&world, of_secret(CERTIFICATE));
    world.pass(100).await;
    assert_eq!(served(&world), before);
    assert_eq!(
        (pods(&world), published(&world)["ca.crt"].take()),
        (pod, ca)
    );
}

#[tokio::test(start_paused = true)]
async fn a_certificate_of_an_earlier_release_is_not_replaced_for_the_short_name() {
    let mut world = with_own_ca().await;
    let id = text(&world.get(CLUSTERS, "x")["metadata"]["annotations"]["rivven.io/ca"]);
    let ca_file = |ending: &str| {
        let file = decoded(&world.get("secrets", CA)["data"][format!("{id}.{ending}")]);
        String::from_utf8(file.unwrap()).unwrap()
    };
    let mut ca = CertificateParams::default();
    ca.distinguished_name
        .push(DnType::CommonName, format!("Rivven operator CA {id}"));
    let issuer = Issuer::new(ca, KeyPair::from_pem(&ca_file("key")).unwrap());
    let names = [
        "*.rivven-x-headless.default.svc",
        "*.rivven-x-headless.default.svc.cluster.local",
        "rivven-x",
        "rivven-x.default.svc",
        "rivven-x.default.svc.cluster.local",
    ];
    let key = KeyPair::generate().unwrap();
    let parameters = CertificateParams::new(names.map(String::from)).unwrap();
    let certificate = parameters.signed_by(&key, &issuer).unwrap();
    world.secret(
        CERTIFICATE,
        &[
            ("tls.crt", &certificate.pem()),
            ("tls.key", &key.serialize_pem()),
        ],
    );
    let before = world.get("secrets", CERTIFICATE);
    world.restart();
    world.settle().await.unwrap();
    assert_phase(&status(&world), "Ready", "AsWanted");
    assert_eq!(world.get("secrets", CERTIFICATE), before);
}

#[tokio::test(start_paused = true)]
async fn a_wildcard_that_clients_reject_is_issued_once_and_reported() {
    let world = with_own_ca().await;
    let issued = || {
        world
            .log()
            .writes()
            .only(|it| it.key.name == CERTIFICATE)
            .0
            .len()
    };
    let before = issued();
    change(
        &world,
        &json!({ "tls": { "dnsNames": ["*.internal", "*.corp.internal"] } }),
    );
    world.pass(30).await;
    assert_eq!(issued(), before + 1);
    assert_message(&status(&world), "no effect: *.internal in tls.dnsNames;");
}

#[tokio::test(start_paused = true)]
async fn a_deleted_certificate_that_is_still_served_is_issued_with_the_same_names() {
    let world = with_own_ca().await;
    let closed = json!([{ "schedule": "0 3 15 7 *", "durationMinutes": 30 }]);
    let before = served(&world);
    change(
        &world,
        &json!({ "tls": { "dnsNames": [PUBLIC] }, "maintenanceWindows": closed }),
    );
    renewed(&world, before).await;
    world.secret(
        "brokers",
        &for_90_days(&world, &Ca::new("other"), &[PODS]).data(),
    );
    set_tls(&world, of_secret("brokers"));
    until_reason(&world, "OutsideMaintenanceWindow").await;

    let before = served(&world);
    world.delete("secrets", CERTIFICATE);
    renewed(&world, before).await;
    assert_eq!(refusal(&world, PUBLIC), None);
}

#[tokio::test(start_paused = true)]
async fn a_refused_spec_cannot_change_the_names_of_the_certificate() {
    let world = with_own_ca().await;
    set_tls(&world, of_secret(CERTIFICATE));
    world.settle().await.unwrap();
    let before = world.get("secrets", CERTIFICATE);
    set_tls(&world, json!({ "enabled": true, "onlyDnsNames": true }));
    world.settle().await.unwrap();
    assert_phase(&status(&world), "Ready", "InvalidSpec");
    assert_eq!(world.get("secrets", CERTIFICATE), before);

    change(&world, &json!({ "tls": { "dnsNames": [PUBLIC] } }));
    world.settle().await.unwrap();
    assert_phase(&status(&world), "Ready", "InvalidSpec");
    assert_eq!(world.get("secrets", CERTIFICATE), before);
}

#[tokio::test(start_paused = true)]
async fn the_ca_is_replaced_with_an_overlap() {
    let world = with_own_ca().await;
    let pod = pods(&world);
    let mut counts = Vec::new();
    for days in [2930, 250, 250, 250] {
        let (before, trusted) = (served(&world), text(&published(&world)["ca.crt"]));
        world.sim.advance(days * DAY);
        renewed(&world, before).await;
        let by_late_client = Presented::published(&served(&world).unwrap(), &trusted, false);
        assert_eq!(by_late_client.unwrap().problem(HOST, world.sim.now()), None);
        assert_phase(&status(&world), "Ready", "AsWanted");
        counts.push(text(&published(&world)["ca.crt"]).matches("BEGIN").count());
    }
    assert_eq!((counts, pods(&world)), (vec![2, 2, 2, 1], pod));
}

#[tokio::test(start_paused = true)]
async fn a_lost_ca_is_reported_until_its_replacement_is_confirmed() {
    let mut world = with_own_ca().await;
    let (pod, before) = (pods(&world), served(&world));
    world.delete("secrets", CA);
    until_reason(&world, "CaLost").await;
    world.delete("secrets", CERTIFICATE);
    world.restart();
    world.pass(100).await;
    assert_eq!(world.find("secrets", CA), None);
    assert_eq!(status(&world)["phase"], "Ready");
    assert_eq!(
        status(&world)["confirmations"][0]["annotation"],
        "rivven.io/confirm-loss"
    );

    world.confirm(CLUSTERS, "x", "CaLost");
    renewed(&world, before).await;
    as_wanted(&world).await;
    assert_eq!((refusal(&world, HOST), pods(&world)), (None, pod));
}

#[tokio::test(start_paused = true)]
async fn an_exported_cluster_says_once_that_its_ca_is_missing_and_what_to_do() {
    let mut exported = manifest();
    exported["metadata"]["annotations"] = json!({ "rivven.io/ca": "elsewhere" });
    let world: World = World::with(exported).await;
    let status = status(&world);
    for report in [condition(&status, "Stalled"), validity(&world), status] {
        let message = text(&report["message"]);
        for part in ["no longer in Secret", "kubectl rivven confirm"] {
            assert_eq!(message.matches(part).count(), 1, "{message}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn restored_secrets_are_adopted_and_foreign_ones_are_left_alone() {
    let original = with_own_ca().await;
    let restored: World = World::started();
    for name in [CA, CERTIFICATE] {
        let mut secret = original.get("secrets", name);
        secret["metadata"] = json!({ "name": name, "labels": secret["metadata"]["labels"] });
        restored.apply(secret);
    }
    restored.apply_and_settle(manifest()).await;
    as_wanted(&restored).await;
    for name in [CA, CERTIFICATE] {
        let secret = restored.get("secrets", name);
        assert_eq!(secret["data"], original.get("secrets", name)["data"]);
        assert_eq!(
            secret["metadata"]["ownerReferences"][0]["uid"],
            restored.uid(CLUSTERS, "x")
        );
    }

    let world = running().await;
    world.secret(CA, &[("note", "of somebody else")]);
    let before = (pods(&world), world.get("secrets", CA));
    set_tls(&world, own_ca());
    world.pass(30).await;
    assert_message(
        &status(&world),
        "rivven-x-generated-ca belongs to somebody else",
    );
    assert_eq!((pods(&world), world.get("secrets", CA)), before);
}

#[tokio::test(start_paused = true)]
async fn no_spec_may_name_the_secret_of_the_ca() {
    let world = with_own_ca().await;
    let template =
        json!({ "spec": { "volumes": [{ "name": "key", "secret": { "secretName": CA } }] } });
    let source =
        json!({ "name": "a", "connector": "datagen", "topic": "t", "configSecretRef": CA });
    change(&world, &json!({ "tls": { "clientCaSecretName": CA } }));
    world.apply(connect(&json!({ "sources": [source] })));
    world.apply(backup(&json!({ "podTemplate": template })));
    world.apply(restore(&json!({ "podTemplate": template })));
    world.pass(30).await;
    for kind in [
        CLUSTERS,
        CONNECTS,
        "rivvenbackups.rivven.io",
        "rivvenrestores.rivven.io",
    ] {
        let message = text(&world.list(kind)[0]["status"]["message"]);
        assert_eq!(
            message.matches("no spec may name it").count(),
            1,
            "{message}"
        );
    }
    assert_eq!(world.list("pods").len(), 1);
}

#[cfg(feature = "long")]
mod long {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn several_brokers_get_a_renewed_certificate_by_a_rollout() {
        let mut world = World::<Clustered>::new(1);
        // The test brokers check each other's certificates by the real clock.
        world.sim.set_time(chrono::Utc::now() - 250 * DAY);
        world.start(|_| {});
        world.apply(cluster(
            &json!({ "replicas": 3, "version": "0.1.0", "tls": own_ca() }),
        ));
        as_wanted(&world).await;
        let before = pods(&world);
        world.sim.advance(244 * DAY);
        restarted(&world, &before).await;
        assert_condition(&validity(&world), "True", "AsWanted");
    }
}
