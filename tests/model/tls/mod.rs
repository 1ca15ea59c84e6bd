//! Where the brokers' certificate comes from, and what happens when it changes or expires.

mod expiry;
mod own_ca;
mod renewals;

use std::time::Duration;

use rivven_broker_client::tls::Presented;
use rivven_test_support::certificates::{Ca, Secret};
use serde_json::{Value, json};

use crate::one_broker::running;
use crate::support::{CLUSTERS, Served, World, condition, pods, restarted, status, text, until};

const HOST: &str = "rivven-x-0.rivven-x-headless.default.svc.cluster.local";
const PODS: &str = "*.rivven-x-headless.default.svc.cluster.local";
const PUBLIC: &str = "rivven.example.com";
const CERTIFICATES: &str = "certificates.cert-manager.io";
const DAY: Duration = Duration::from_hours(24);

pub fn install_certificate_kind<B: Served>(world: &World<B>) {
    world.apply(json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": { "name": CERTIFICATES },
        "spec": {
            "group": "cert-manager.io", "scope": "Namespaced",
            "names": { "plural": "certificates", "kind": "Certificate" },
            "versions": [{ "name": "v1", "served": true, "storage": true, "subresources": { "status": {} } }],
        },
    }));
}

fn own_ca() -> Value {
    json!({ "enabled": true })
}

fn of_secret(name: &str) -> Value {
    json!({ "enabled": true, "certSecretName": name })
}

fn set_tls<B: Served>(world: &World<B>, tls: Value) {
    world.edit(CLUSTERS, "x", |it| it["spec"]["tls"] = tls);
}

/// Changes `tls`, and waits for the restart.
async fn switch<B: Served>(world: &World<B>, tls: Value) {
    let before = pods(world);
    set_tls(world, tls);
    restarted(world, &before).await;
}

/// Starts one broker that serves a certificate from the Secret `brokers`, which expires in 90 days.
async fn serving(ca: &Ca) -> World {
    let world = running().await;
    world.secret("brokers", &for_90_days(&world, ca, &[PODS]).data());
    switch(&world, of_secret("brokers")).await;
    world
}

fn for_90_days<B: Served>(world: &World<B>, ca: &Ca, names: &[&str]) -> Secret {
    ca.issue_valid(names, 0..(world.sim.now() + 90 * DAY).timestamp())
}

fn published<B: Served>(world: &World<B>) -> Value {
    world.get("configmaps", "rivven-x-config")["data"].take()
}

fn served(world: &World) -> Option<String> {
    world.fleet.proxy().tls.served(&world.sim)
}

/// Returns why a client that has the ConfigMap, and verifies `name`, refuses the broker.
fn refusal(world: &World, name: &str) -> Option<String> {
    let authorities = text(&published(world)["ca.crt"]);
    let presented = Presented::published(&served(world).unwrap(), &authorities, false);
    presented.unwrap().problem(name, world.sim.now())
}

/// Waits until the pod serves another certificate than `before`, and that is published.
async fn renewed(world: &World, before: Option<String>) {
    until(world, "renewed", |_| {
        let published = published(world)["tls.crt"].as_str().map(str::to_owned);
        published != before && published == served(world)
    })
    .await;
    world.settle().await.unwrap();
}

fn validity<B: Served>(world: &World<B>) -> Value {
    condition(&status(world), "CertificateValid")
}
