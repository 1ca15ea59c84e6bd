//! Brokers that serve TLS: issuing or renewing a certificate, or changing the CA, never disconnects the
//! brokers from each other.

use crate::one_broker::{restart_operator, running};
use crate::support::cluster::Clustered;
use crate::support::{
    SETS, Served, TOPICS, World, as_wanted, assert_message, change, changed, cluster, pods,
    restarted, status, topic_of_x, until, until_reason,
};
use rivven_test_support::certificates::Ca;
use serde_json::{Value, json};

const NAMES: &str = "*.rivven-x-headless.default.svc.cluster.local";

/// Puts a certificate for `names` into the Secret `brokers`.
fn put<B: Served>(world: &World<B>, by: &Ca, names: &str, trusted: &str) {
    world.secret("brokers", &by.issue(&[names]).trusting(trusted).data());
}

fn of(tls: &Value) -> Value {
    cluster(&json!({ "replicas": 3, "version": "0.1.0", "tls": tls }))
}

/// Returns the status and the reason of the condition of this type.
fn condition(world: &World<Clustered>, kind: &str) -> (Value, Value) {
    let conditions = status(world)["conditions"].clone();
    let found = conditions
        .as_array()
        .unwrap()
        .iter()
        .find(|condition| condition["type"] == kind)
        .cloned()
        .unwrap();
    (found["status"].clone(), found["reason"].clone())
}

async fn serving(tls: &Value) -> (World<Clustered>, Ca) {
    let world = World::<Clustered>::started();
    let ca = Ca::new("first");
    put(&world, &ca, NAMES, &ca.pem());
    world.apply(of(tls));
    as_wanted(&world).await;
    (world, ca)
}

#[tokio::test(start_paused = true)]
async fn the_operator_presents_a_client_certificate_under_mutual_tls() {
    let world = World::<Clustered>::started();
    let (ca, clients) = (Ca::new("brokers"), Ca::new("clients"));
    put(&world, &ca, NAMES, &ca.pem());
    let tls =
        json!({ "enabled": true, "certSecretName": "brokers", "clientCaSecretName": "clients" });
    let auth = json!({ "enabled": true, "mechanism": "mtls" });
    world.apply(cluster(
        &json!({ "replicas": 3, "version": "0.1.0", "tls": tls, "auth": auth }),
    ));
    until_reason(&world, "PrerequisiteMissing").await;
    assert_eq!(status(&world)["phase"], "Pending");
    world.secret("clients", &[("ca.crt", &clients.pem())]);
    as_wanted(&world).await;
    world.apply(topic_of_x("orders", &json!({ "replicationFactor": 3 })));
    world.settle().await.unwrap();
    assert_eq!(world.phase(TOPICS, "orders"), "Ready");
}

#[tokio::test(start_paused = true)]
async fn a_certificate_is_requested_from_an_issuer_and_brokers_wait_for_it() {
    let world = World::<Clustered>::started();
    world.apply(of(
        &json!({ "enabled": true, "issuerRef": { "name": "internal" } }),
    ));
    until_reason(&world, "Unreadable").await;
    assert_message(&status(&world), "cert-manager.io");
    assert!(pods(&world).is_empty());

    crate::tls::install_certificate_kind(&world);
    until_reason(&world, "CertificateNotIssued").await;
    let asked = world.get("certificates.cert-manager.io", "rivven-x");
    assert_eq!(asked["spec"]["secretName"], "rivven-x-tls");
    assert!(pods(&world).is_empty());

    let names = asked["spec"]["dnsNames"].as_array().unwrap().iter();
    let names: Vec<&str> = names.filter_map(Value::as_str).collect();
    world.secret("rivven-x-tls", &Ca::new("ca").issue(&names).data());
    as_wanted(&world).await;
    assert_eq!(status(&world)["ready"], "3/3");
}

#[tokio::test(start_paused = true)]
async fn a_new_tls_proxy_image_is_deferred_until_the_next_broker_restart() {
    let (mut world, ca) = (running().await, Ca::new("first"));
    let image = |world: &World| {
        world.list(SETS)[0]["spec"]["template"]["spec"]["containers"][1]["image"].clone()
    };
    put(&world, &ca, NAMES, &ca.pem());
    changed(
        &world,
        json!({ "tls": { "enabled": true, "certSecretName": "brokers" } }),
    )
    .await;
    let before = pods(&world);

    world.image = "operator:newer";
    restart_operator(&mut world).await;
    changed(
        &world,
        json!({ "networkPolicy": { "clientsFrom": ["shop"] } }),
    )
    .await;
    assert_eq!(
        (image(&world), pods(&world)),
        (json!("operator:test"), before)
    );

    changed(&world, json!({ "config": { "logLevel": "debug" } })).await;
    assert_eq!(image(&world), "operator:newer");
}

/// The validity of a certificate that expires `seconds` after the model's current time.
fn expiring<B: Served>(world: &World<B>, seconds: i64) -> std::ops::Range<i64> {
    0..world.sim.now().timestamp() + seconds
}

const DAY: i64 = 86_400;
const SERVICE: &str = "rivven-x.default.svc.cluster.local";

/// Starts one broker with a certificate from `ca`, which also signs the client certificates.
async fn serving_mutual_tls(mut world: World<Clustered>, ca: &Ca) -> World<Clustered> {
    world.start(|_| {});
    world.secret("brokers", &ca.issue(&[NAMES, SERVICE]).data());
    let tls =
        json!({ "enabled": true, "certSecretName": "brokers", "clientCaSecretName": "brokers" });
    world.apply(cluster(
        &json!({ "replicas": 1, "version": "0.1.0", "tls": tls }),
    ));
    until(&world, "Ready", |status| status["phase"] == "Ready").await;
    world
}

#[tokio::test(start_paused = true)]
async fn an_expired_ca_or_a_deleted_secret_makes_the_certificate_invalid() {
    let world = World::<Clustered>::new(1);
    let ca = Ca::valid("short", expiring(&world, 3 * DAY));
    let world = serving_mutual_tls(world, &ca).await;
    let reports = async |reason: &str, text: &str| {
        let valid = |status: &Value| crate::support::condition(status, "CertificateValid");
        until(&world, reason, |status| valid(status)["reason"] == reason).await;
        let valid = valid(&status(&world));
        assert!(
            valid["status"] == "False" && valid.to_string().contains(text),
            "{valid}"
        );
    };
    reports("CertificateEnding", "the CA in Secret brokers expires at").await;
    world.sim.advance(std::time::Duration::from_hours(4 * 24));
    reports("CertificateInvalid", "the CA in Secret brokers expired at").await;
    world.delete("secrets", "brokers");
    reports("PrerequisiteMissing", "Secret brokers does not exist").await;
}

#[cfg(feature = "long")]
mod long {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn certificate_renewal_and_ca_rotation_use_rolling_restarts() {
        let (world, first) =
            serving(&json!({ "enabled": true, "certSecretName": "brokers" })).await;
        assert_eq!(
            condition(&world, "CertificateValid"),
            (json!("True"), json!("AsWanted"))
        );
        world.apply(topic_of_x(
            "orders",
            &json!({ "partitions": 2, "replicationFactor": 3 }),
        ));
        world.settle().await.unwrap();
        assert_eq!(
            world.phase(TOPICS, "orders"),
            "Ready",
            "the operator speaks TLS to them"
        );

        let before = pods(&world);
        put(&world, &first, NAMES, &first.pem());
        restarted(&world, &before).await;

        // If the CA changed in one step, restarted brokers and the others would not trust each other.
        let (second, before) = (Ca::new("second"), pods(&world));
        put(&world, &second, NAMES, &second.pem());
        until_reason(&world, "CertificateNotTrusted").await;
        world.settle().await.unwrap();
        assert_eq!(status(&world)["phase"], "Ready");
        assert_eq!(
            condition(&world, "CertificateValid"),
            (json!("False"), json!("CertificateNotTrusted"))
        );
        assert_eq!(pods(&world), before, "nobody was restarted");

        // Changing the CA in three steps works.
        let both = format!("{}{}", first.pem(), second.pem());
        for (by, trusted) in [
            (&first, both.as_str()),
            (&second, both.as_str()),
            (&second, &second.pem()),
        ] {
            let before = pods(&world);
            put(&world, by, NAMES, trusted);
            restarted(&world, &before).await;
        }
        assert_eq!(status(&world)["phase"], "Ready");
    }

    #[tokio::test(start_paused = true)]
    async fn missing_or_invalid_certificate_is_reported_and_starts_no_broker() {
        let world = World::<Clustered>::started();
        let ca = Ca::new("ca");
        world.apply(of(&json!({ "enabled": true, "certSecretName": "brokers" })));
        until_reason(&world, "PrerequisiteMissing").await;
        put(&world, &ca, "elsewhere.example", &ca.pem());
        until_reason(&world, "CertificateInvalid").await;
        assert_message(&status(&world), "rivven-x-0.rivven-x-headless");
        assert!(pods(&world).is_empty());
        put(&world, &ca, NAMES, &ca.pem());
        as_wanted(&world).await;

        // A deleted or invalid Secret does not affect running brokers.
        let before = pods(&world);
        world.secret("brokers", &[("tls.crt", "nothing")]);
        until_reason(&world, "CertificateInvalid").await;
        world.delete("secrets", "brokers");
        until_reason(&world, "PrerequisiteMissing").await;
        world.settle().await.unwrap();
        assert_eq!(
            (status(&world)["phase"].clone(), pods(&world)),
            (json!("Ready"), before)
        );

        // Members address each other by URL, so TLS cannot be switched off in a running cluster.
        put(&world, &ca, NAMES, &ca.pem());
        change(&world, &json!({ "tls": { "enabled": false } }));
        until_reason(&world, "TlsSwitchRefused").await;
        world.settle().await.unwrap();
        assert_eq!(status(&world)["reason"], "TlsSwitchRefused");
        assert_eq!(status(&world)["phase"], "Ready");
    }

    #[tokio::test(start_paused = true)]
    async fn tls_misconfiguration_of_a_worker_is_reported_on_its_connect() {
        let (ca, other) = (Ca::new("ca"), Ca::new("other"));
        let world = serving_mutual_tls(World::new(1), &ca).await;
        let valid = || {
            let status = world.status("rivvenconnects.rivven.io", "p");
            crate::support::condition(&status, "CertificateValid")
        };
        let mut spec = json!({
            "image": "localhost/rivven-worker", "sources": [{ "name": "a", "connector": "datagen", "topic": "t" }],
        });
        world.apply(crate::support::connect(&spec));
        world.pass(20).await;
        assert!(
            valid().to_string().contains("serves only TLS"),
            "{}",
            valid()
        );
        for (index, (days, by, trusted, expected)) in [
            (-1, &ca, &ca, "expired at"),
            (3, &ca, &ca, "expires at"),
            (99, &other, &ca, "the brokers do not accept its certificate"),
            (
                99,
                &ca,
                &other,
                "workers do not accept the brokers' certificate",
            ),
            (99, &ca, &ca, "null"),
        ]
        .into_iter()
        .enumerate()
        {
            let name = format!("worker-{index}");
            let issued = by.issue_valid(&["worker"], expiring(&world, days * DAY));
            world.secret(&name, &issued.trusting(&trusted.pem()).data());
            spec["tls"] = json!({ "enabled": true, "certSecretName": name });
            world.apply(crate::support::connect(&spec));
            world.pass(20).await;
            assert!(
                valid().to_string().contains(expected),
                "{expected}: {}",
                valid()
            );
        }
    }
}
