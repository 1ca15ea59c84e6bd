//! Certificates from a Secret or an issuer: what is published and reported is what the pod serves.

use rivven_sim::{Fault, Matcher};

use super::*;
use crate::one_broker::close_windows;
use crate::support::{
    as_wanted, assert_condition, assert_message, assert_phase, change, cluster, until_reason,
};

#[tokio::test(start_paused = true)]
async fn a_public_certificate_is_requested_and_verified_by_its_own_name() {
    let world: World = World::started();
    install_certificate_kind(&world);
    let tls = json!({ "enabled": true, "issuerRef": { "name": "acme" }, "dnsNames": [PUBLIC], "onlyDnsNames": true });
    // An earlier cluster of this name has left its certificate.
    let ca = Ca::new("public");
    world.secret("rivven-x-tls", &ca.issue_valid(&[PUBLIC], 0..1).data());
    world.apply(cluster(
        &json!({ "replicas": 1, "version": "0.0.22", "tls": tls }),
    ));
    until_reason(&world, "CertificateNotIssued").await;
    let requested = || world.get(CERTIFICATES, "rivven-x")["spec"].take();
    assert_eq!(requested()["dnsNames"], json!([PUBLIC]));
    assert!(!requested().to_string().contains("client auth"));

    world.secret("rivven-x-tls", &ca.issue(&[PUBLIC]).data());
    as_wanted(&world).await;
    assert_eq!(published(&world)["server-name"], PUBLIC);

    let (pod, before) = (pods(&world), served(&world));
    change(&world, &json!({ "tls": { "onlyDnsNames": false } }));
    world.secret("rivven-x-tls", &ca.issue(&[PUBLIC, PODS]).data());
    renewed(&world, before).await;
    assert_eq!(requested()["dnsNames"][5], PUBLIC);
    assert_eq!(
        (published(&world)["server-name"].take(), pods(&world)),
        (json!(PUBLIC), pod)
    );
}

#[tokio::test(start_paused = true)]
async fn a_proxy_that_is_too_old_for_a_public_name_is_reported_and_replaced_by_a_restart() {
    let (mut world, ca) = (running().await, Ca::new("ca"));
    world.image = "operator:0.1.1";
    world.restart();
    world.secret("brokers", &ca.issue(&[PODS]).data());
    switch(&world, of_secret("brokers")).await;
    world.image = "operator:newer";
    world.restart();
    world.settle().await.unwrap();
    let (pod, before) = (pods(&world), published(&world));

    world.secret("brokers", &ca.issue(&[PUBLIC]).data());
    until_reason(&world, "CertificateInvalid").await;
    assert_message(&validity(&world), "the running proxy is too old");
    assert_eq!(published(&world), before);
    assert_eq!(world.warnings("CaReplaced"), 0);

    world.annotate(CLUSTERS, "x", "rivven.io/restarted-at", Some("now"));
    let is_restarted =
        |status: &Value| !pods(&world).contains(&pod[0]) && status["phase"] == "Ready";
    until(&world, "restarted", is_restarted).await;
    // Clients have verified the internal name so far.
    assert_phase(&status(&world), "Ready", "CaReplaced");
    assert_eq!(published(&world)["server-name"], PUBLIC);
}

#[tokio::test(start_paused = true)]
async fn a_ca_that_is_replaced_without_an_overlap_is_reported_until_that_is_acknowledged() {
    let [first, second, third] = ["first", "second", "third"].map(Ca::new);
    let world = serving(&first).await;
    let replace = async |issuer: &Ca, trusted: &str| {
        let before = served(&world);
        world.secret("brokers", &issuer.issue(&[PODS]).trusting(trusted).data());
        renewed(&world, before).await;
    };
    let both = first.pem() + &second.pem();
    for (issuer, trusted) in [(&first, &both), (&second, &both), (&second, &second.pem())] {
        replace(issuer, trusted).await;
        assert_phase(&status(&world), "Ready", "AsWanted");
    }
    replace(&third, &third.pem()).await;
    assert_phase(&status(&world), "Ready", "CaReplaced");
    world.confirm(CLUSTERS, "x", "CaReplaced");
    as_wanted(&world).await;

    world.secret("clients", &[("ca.crt", &first.pem())]);
    switch(
        &world,
        json!({ "enabled": true, "clientCaSecretName": "clients" }),
    )
    .await;
    world.secret("clients", &[("ca.crt", &second.pem())]);
    until_reason(&world, "CaReplaced").await;
}

#[tokio::test(start_paused = true)]
async fn a_renewal_keeps_the_server_name_or_is_reported_like_a_replaced_ca() {
    let (world, ca) = (running().await, Ca::new("ca"));
    world.secret("brokers", &ca.issue(&[PUBLIC]).data());
    switch(&world, of_secret("brokers")).await;
    let renew = async |names: &[&str]| {
        let before = served(&world);
        world.secret("brokers", &ca.issue(names).data());
        renewed(&world, before).await;
        published(&world)["server-name"].clone()
    };
    for names in [["first.example.com", PUBLIC], [PODS, PUBLIC]] {
        assert_eq!(renew(&names).await, PUBLIC);
        assert_phase(&status(&world), "Ready", "AsWanted");
    }
    assert_eq!(renew(&["other.example.com"]).await, "other.example.com");
    assert_phase(&status(&world), "Ready", "CaReplaced");
    assert_eq!(world.warnings("CaReplaced"), 1);
}

#[tokio::test(start_paused = true)]
async fn a_replaced_ca_is_still_reported_after_recording_it_has_failed() {
    let mut world = serving(&Ca::new("first")).await;
    let metadata_writes = || Matcher {
        writes: true,
        subresource: Some(String::new()),
        ..Matcher::plural("rivvenclusters")
    };
    world.stop();
    world.start(|it| (1..=1000).for_each(|nth| it.on(metadata_writes(), nth, Fault::Answer(500))));
    let before = served(&world);
    world.secret("brokers", &Ca::new("second").issue(&[PODS]).data());
    until(&world, "served", |_| served(&world) != before).await;

    world.restart();
    world.settle().await.unwrap();
    assert_phase(&status(&world), "Ready", "CaReplaced");
    world.confirm(CLUSTERS, "x", "CaReplaced");
    as_wanted(&world).await;
}

#[tokio::test(start_paused = true)]
async fn an_operator_that_starts_before_the_proxy_has_loaded_a_new_ca_restarts_no_broker() {
    let mut world = serving(&Ca::new("first")).await;
    let (pod, before) = (pods(&world), served(&world));
    world.secret("brokers", &Ca::new("second").issue(&[PODS]).data());
    world.restart();
    renewed(&world, before).await;
    until_reason(&world, "CaReplaced").await;
    assert_phase(&status(&world), "Ready", "CaReplaced");
    assert_eq!(pods(&world), pod);
}

#[tokio::test(start_paused = true)]
async fn the_served_certificate_is_followed_while_another_waits_for_its_window() {
    let ca = Ca::new("ca");
    let world = serving(&ca).await;
    close_windows(&world).await;
    set_tls(&world, own_ca());
    until_reason(&world, "OutsideMaintenanceWindow").await;

    let (before, expires) = (served(&world), (world.sim.now() + DAY).timestamp());
    world.secret("brokers", &ca.issue_valid(&[PODS], 0..expires).data());
    renewed(&world, before).await;
    assert_eq!(refusal(&world, HOST), None);
    assert_condition(&validity(&world), "False", "CertificateEnding");
    let series = format!(
        r#"rivven_cluster_certificate_expiry_timestamp_seconds{{namespace="default",name="x",certificate="broker"}} {expires}"#
    );
    assert!(world.scrape().contains(&series));
}

#[tokio::test(start_paused = true)]
async fn an_operator_that_starts_while_the_secret_is_damaged_can_switch_to_another() {
    let mut world = serving(&Ca::new("ca")).await;
    world.secret("brokers", &[("tls.crt", "damaged")]);
    until_reason(&world, "CertificateInvalid").await;
    world.restart();
    world.pass(20).await;
    assert_phase(&status(&world), "Ready", "CertificateInvalid");
    switch(&world, own_ca()).await;
}

fn mutual(secret: &str) -> Value {
    json!({ "enabled": true, "certSecretName": secret, "clientCaSecretName": "clients" })
}

async fn reports_missing_client_auth(world: &World) {
    until(world, "clientAuth", |_| {
        validity(world).to_string().contains("clientAuth")
    })
    .await;
    world.pass(20).await;
}

#[tokio::test(start_paused = true)]
async fn a_certificate_without_client_auth_starts_a_cluster_but_replaces_only_an_expired_one() {
    let ca = Ca::new("ca");
    let server_only = ca.issue_server_only(&[PODS]);
    for secret in ["brokers", "other"] {
        let world: World = World::started();
        world.secret("clients", &[("ca.crt", &ca.pem())]);
        world.secret("brokers", &server_only.data());
        world.apply(cluster(
            &json!({ "replicas": 1, "version": "0.0.22", "tls": mutual("brokers") }),
        ));
        reports_missing_client_auth(&world).await;
        let first = served(&world);
        assert_eq!(first.as_ref(), Some(&server_only.certificate));

        world.secret("brokers", &for_90_days(&world, &ca, &[PODS]).data());
        renewed(&world, first.clone()).await;
        as_wanted(&world).await;
        let before = (pods(&world), served(&world), published(&world));
        world.secret(secret, &server_only.data());
        set_tls(&world, mutual(secret));
        reports_missing_client_auth(&world).await;
        assert_eq!(
            (pods(&world), served(&world), published(&world)),
            before,
            "{secret}"
        );

        world.sim.advance(91 * DAY);
        until(&world, "replaced", |_| {
            served(&world) == first && published(&world)["tls.crt"] == server_only.certificate
        })
        .await;
        reports_missing_client_auth(&world).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_connect_is_warned_of_a_certificate_that_only_the_brokers_ca_has_issued() {
    let (ca, clients) = (Ca::new("shared"), Ca::new("clients"));
    let world: World = World::started();
    world.secret("clients", &[("ca.crt", &clients.pem())]);
    world.secret("brokers", &ca.issue(&[PODS]).data());
    world.apply(cluster(&json!({ "tls": mutual("brokers") })));
    as_wanted(&world).await;
    for (index, (by, name, is_warned)) in [
        (&clients, "worker", false),
        (&ca, "worker", true),
        (&ca, PODS, false),
    ]
    .into_iter()
    .enumerate()
    {
        let secret = format!("worker-{index}");
        world.secret(&secret, &by.issue(&[name]).trusting(&ca.pem()).data());
        let source = json!({ "name": "a", "connector": "datagen", "topic": "t" });
        let tls = json!({ "enabled": true, "certSecretName": secret });
        world.apply(crate::support::connect(
            &json!({ "sources": [source], "tls": tls }),
        ));
        world.pass(60).await;
        let status = world.status(crate::support::connects::CONNECTS, "p");
        assert_eq!(
            status.to_string().contains("the CA of the broker"),
            is_warned,
            "{status:#}"
        );
        assert_eq!(status["running"], "1/1");
    }
}
