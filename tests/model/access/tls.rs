//! Every client of a cluster follows the TLS that its broker serves, without an edit of its own.

use std::collections::BTreeSet;
use std::time::Duration;

use rivven_sim::Behaviour;
use rivven_test_support::certificates::Ca;
use serde_json::{Value, json};

use super::{auth, of_team, user};
use crate::one_broker::close_windows;
use crate::support::connects::CONNECTS;
use crate::support::proxy::decoded;
use crate::support::{
    World, as_wanted, assert_message, backup, change, cluster, condition, connect, items, over,
    restore, status, text, until,
};

const NAMES: [&str; 2] = ["*.rivven-x-headless.default.svc.cluster.local", SERVICE];
const SERVICE: &str = "rivven-x.default.svc.cluster.local";
const POD: &str = "rivven-x-0.rivven-x-headless.default.svc.cluster.local";
const DEPLOYMENTS: &str = "deployments.apps";

/// The CA that a client trusts and the name that it verifies, or `None` for plaintext.
type Trust = Option<(String, String)>;

fn pipeline(more: &Value) -> Value {
    let source = json!({ "name": "a", "connector": "datagen", "topic": "t" });
    connect(&over(json!({ "sources": [source] }), more))
}

fn from_secret() -> Value {
    json!({ "tls": { "enabled": true, "certSecretName": "brokers" } })
}

fn without_tls() -> Value {
    json!({ "tls": { "enabled": false, "certSecretName": null } })
}

/// No resync comes within a test, so none hides a missing trigger.
async fn started(ca: &Ca, more: &Value) -> World {
    let world = World::with_resync(Duration::from_hours(1));
    world.apply(json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": "team" } }));
    world.secret("brokers", &ca.issue(&NAMES).data());
    let spec = json!({ "replicas": 1, "version": "0.0.22", "allowedNamespaces": ["team"] });
    world.apply(cluster(&over(spec, more)));
    as_wanted(&world).await;
    world
}

/// Has logins, both kinds of workers, a user, a continuous backup, and a restore that does not end.
async fn with_clients(ca: &Ca) -> World {
    let world = started(ca, &auth(&json!({ "rbac": { "enabled": false } }))).await;
    let saved = json!({ "point": "20200101T020000Z", "records": 5, "bytes": 7, "gaps": 0 });
    world.behave(move |pod| {
        (pod["spec"]["containers"][0]["args"][0] == "create")
            .then(|| Behaviour::EndsWith(0, saved.to_string()))
    });
    world.apply(of_team(pipeline(&json!({ "image": "bundled" }))));
    let released = json!({ "image": "ghcr.io/hupe1980/rivven-connect:0.0.22" });
    world.apply(pipeline(&released));
    world.apply(of_team(user("app", &json!({}))));
    world.apply(backup(
        &json!({ "schedule": "0 3 1 7 *", "continuous": {} }),
    ));
    world.apply(restore(&json!({})));
    world.pass(20).await;
    world
}

fn pod_of(world: &World, resource: &str, namespace: &str, name: &str) -> Value {
    world.sim.get(resource, namespace, name).expect(name)["spec"]["template"]["spec"].take()
}

fn volume(pod: &Value, name: &str) -> Option<Value> {
    items(&pod["volumes"])
        .find(|it| it["name"] == name)
        .cloned()
}

/// Returns the file that a pod mounts from a ConfigMap.
fn mounted(world: &World, namespace: &str, source: &Value) -> String {
    let source = &source["configMap"];
    let map = world
        .sim
        .get("configmaps", namespace, &text(&source["name"]))
        .unwrap();
    text(&map["data"][text(&source["items"][0]["key"])])
}

fn mounted_ca(world: &World, namespace: &str, pod: &Value) -> Option<String> {
    Some(mounted(
        world,
        namespace,
        &volume(pod, "tls")?["projected"]["sources"][0],
    ))
}

fn of_worker(world: &World, namespace: &str) -> Trust {
    let pod = pod_of(world, DEPLOYMENTS, namespace, "rivven-connect-p");
    let config = mounted(world, namespace, &volume(&pod, "config").unwrap());
    let config: Value = serde_saphyr::from_str(&config).unwrap();
    let tls = &config["broker"]["tls"];
    (tls["enabled"] == true && tls["ca_path"] == "/etc/rivven-tls/ca.crt").then(|| {
        (
            mounted_ca(world, namespace, &pod).unwrap(),
            text(&tls["server_name"]),
        )
    })
}

fn of_forwarder(world: &World) -> Trust {
    let pod = pod_of(world, DEPLOYMENTS, "default", "rivven-connect-p");
    let flag =
        |name| items(&pod["containers"][1]["args"]).find_map(|it| it.as_str()?.strip_prefix(name));
    let name = flag("--server-name=").unwrap_or(SERVICE).to_owned();
    flag("--ca=").map(|_| (mounted_ca(world, "default", &pod).unwrap(), name))
}

fn of_user(world: &World) -> Trust {
    let secret = world.sim.get("secrets", "team", "rivven-app-user").unwrap();
    let file = |key| String::from_utf8(decoded(secret["data"].get(key)?)?).ok();
    Some((
        file("ca.crt")?,
        file("server-name").unwrap_or(SERVICE.to_owned()),
    ))
}

fn of_archive(world: &World, resource: &str, name: &str) -> Trust {
    let pod = pod_of(world, resource, "default", name);
    let name =
        items(&pod["containers"][0]["env"]).find(|it| it["name"] == "RIVVEN_TLS_SERVER_NAME")?;
    Some((
        mounted_ca(world, "default", &pod).unwrap(),
        text(&name["value"]),
    ))
}

/// `name` is the one that all clients verify, if that is not their usual one.
#[track_caller]
fn assert_all_trust(world: &World, ca: Option<&str>, name: Option<&str>) {
    for (client, trust, usual) in [
        ("worker", of_worker(world, "team"), SERVICE),
        ("forwarder", of_forwarder(world), SERVICE),
        ("user", of_user(world), SERVICE),
        (
            "backup",
            of_archive(world, DEPLOYMENTS, "rivven-backup-b"),
            POD,
        ),
        (
            "restore",
            of_archive(world, "jobs.batch", "rivven-restore-r"),
            POD,
        ),
    ] {
        let expected = ca.map(|ca| (ca.to_owned(), name.unwrap_or(usual).to_owned()));
        assert_eq!(trust, expected, "{client}");
    }
}

fn published_ca(world: &World) -> String {
    text(&world.get("configmaps", "rivven-x-config")["data"]["ca.crt"])
}

/// Changes the cluster, and asserts that its broker restarts once.
async fn restart_for(world: &World, spec: &Value) {
    let broker = || {
        world
            .find("pods", "rivven-x-0")
            .map(|it| text(&it["metadata"]["uid"]))
    };
    let mut seen = BTreeSet::from_iter(broker());
    change(world, spec);
    for _ in 0..45 {
        world.pass(1).await;
        seen.extend(broker());
    }
    assert_eq!(seen.len(), 2, "{:#}", status(world));
}

#[tokio::test(start_paused = true)]
async fn turning_tls_on_and_off_costs_one_restart_and_clients_wait_for_it() {
    let world = with_clients(&Ca::new("unused")).await;
    let mut ca = None;
    for (enabled, has_window) in [(true, true), (false, true), (true, false), (false, false)] {
        let spec = json!({ "tls": { "enabled": enabled } });
        if has_window {
            close_windows(&world).await;
            change(&world, &spec);
            world.pass(20).await;
            assert_all_trust(&world, ca.as_deref(), None);
        }
        restart_for(&world, &over(spec, &json!({ "maintenanceWindows": null }))).await;
        ca = enabled.then(|| published_ca(&world));
        assert_all_trust(&world, ca.as_deref(), None);
    }
}

#[tokio::test(start_paused = true)]
async fn another_ca_or_name_reaches_every_client_at_once_without_a_restart() {
    let ca = Ca::new("first");
    let world = with_clients(&ca).await;
    restart_for(&world, &from_secret()).await;
    let broker = world.uid("pods", "rivven-x-0");
    for (names, name) in [
        (&NAMES[..], None),
        (&NAMES[..1], Some(POD)),
        (&["*.example.com"], Some("rivven.example.com")),
        (&NAMES[..], None),
    ] {
        let both = ca.pem() + &Ca::new("next").pem();
        world.secret("brokers", &ca.issue(names).trusting(&both).data());
        until(&world, "the new CA", |_| published_ca(&world) == both).await;
        world.pass(5).await;
        assert_all_trust(&world, Some(&both), name);
    }
    assert_eq!(world.uid("pods", "rivven-x-0"), broker);
}

#[tokio::test(start_paused = true)]
async fn a_connect_that_asks_for_tls_needs_no_ca_and_never_falls_back_to_plaintext() {
    let ca = Ca::new("ca");
    let world = started(&ca, &from_secret()).await;
    world.secret("own", &ca.issue(&["worker"]).data()[..2]);
    world.apply(pipeline(
        &json!({ "tls": { "enabled": true, "certSecretName": "own" } }),
    ));
    world.apply(of_team(pipeline(&json!({ "tls": { "enabled": true } }))));
    let assert_encrypted = async || {
        world.pass(20).await;
        for namespace in ["default", "team"] {
            assert_eq!(
                of_worker(&world, namespace),
                Some((ca.pem(), SERVICE.to_owned())),
                "{namespace}"
            );
        }
    };
    assert_encrypted().await;

    restart_for(&world, &without_tls()).await;
    assert_encrypted().await;
    assert_message(
        &condition(&world.status(CONNECTS, "p"), "CertificateValid"),
        "does not serve TLS",
    );

    close_windows(&world).await;
    change(&world, &from_secret());
    assert_encrypted().await;
}

#[tokio::test(start_paused = true)]
async fn a_new_connect_gets_a_worker_with_tls_and_an_older_one_is_told_to() {
    let ca = Ca::new("ca");
    let world = started(&ca, &json!({})).await;
    let released = json!({ "image": "ghcr.io/hupe1980/rivven-connect:0.0.22" });
    world.apply(pipeline(&released));
    world.pass(10).await;
    restart_for(&world, &from_secret()).await;
    assert_eq!(of_worker(&world, "default"), None);
    assert_message(
        &condition(&world.status(CONNECTS, "p"), "CertificateValid"),
        "set image to bundled",
    );

    world.apply(of_team(pipeline(&json!({}))));
    world.change("RivvenConnect", "p", &json!({ "image": "bundled" }));
    world.pass(30).await;
    for namespace in ["default", "team"] {
        assert_eq!(
            of_worker(&world, namespace),
            Some((ca.pem(), SERVICE.to_owned())),
            "{namespace}"
        );
    }
}
