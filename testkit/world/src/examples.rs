//! Valid and wrong specs for the oracles that edit an installation, and what those specs refer to.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use rivven_sim::{Behaviour, Kind};
use rivven_test_support::certificates::{Ca, Secret};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::World;
use crate::play::crashes_if_fatal;

#[derive(Deserialize)]
pub struct Catalog {
    pub examples: BTreeMap<String, Value>,
    /// A JSON pointer, and its wrong value.
    pub wrong: Vec<(String, Value)>,
}

pub static CATALOG: LazyLock<Catalog> =
    LazyLock::new(|| serde_saphyr::from_str(include_str!("examples.yaml")).unwrap());

/// Those of the broker and of a worker. All installations share them, because pods have their hashes.
static CERTIFICATES: LazyLock<[Secret; 2]> = LazyLock::new(|| {
    let ca = Ca::new("ca");
    let broker = [
        "*.rivven-x-headless.default.svc.cluster.local",
        "rivven-x.default.svc.cluster.local",
    ];
    [ca.issue(&broker), ca.issue(&["worker"])].map(|it| it.trusting(&ca.pem()))
});

/// Creates everything that the examples refer to.
pub fn provide(world: &World) {
    for (group, plural, kind) in [
        ("monitoring.coreos.com", "servicemonitors", "ServiceMonitor"),
        ("cert-manager.io", "certificates", "Certificate"),
    ] {
        world.sim.serve(Kind::custom(group, "v1", plural, kind));
    }
    let [broker, worker] = &*CERTIFICATES;
    for (name, certificate) in [
        ("tls", broker),
        ("rivven-x-tls", broker),
        ("client", worker),
        ("rivven-connect-p-tls", worker),
    ] {
        world.secret(name, &certificate.data());
    }
    world.secret("pull", &[]);
    world.secret("users", &[("users.yaml", "users: {}")]);
    world.secret(
        "database",
        &["host", "database", "user", "password"].map(|key| (key, "shop")),
    );
    world.secret(
        "bucket",
        &[("access_key_id", "a"), ("secret_access_key", "b")],
    );
    world.apply(
        json!({ "apiVersion": "v1", "kind": "ServiceAccount", "metadata": { "name": "own" } }),
    );
    world.apply(json!({
        "apiVersion": "v1", "kind": "ConfigMap", "metadata": { "name": "roles" }, "data": { "rbac.yaml": "roles: {}" },
    }));
    world.behave(|pod| (pod["spec"]["restartPolicy"] == "OnFailure").then_some(Behaviour::Ends));
    world.behave(crashes_if_fatal);
    world.behave(|pod| {
        let image = pod["spec"]["containers"][0]["image"].as_str()?;
        image
            .contains("missing")
            .then_some(Behaviour::ImagePullFails)
    });
}

/// Returns the pointers of all fields that differ, at every depth. A list is one field.
pub fn differing(path: &str, left: &Value, right: &Value) -> Vec<String> {
    let objects = [left, right].into_iter().filter_map(Value::as_object);
    let keys: BTreeSet<_> = objects.flat_map(|it| it.keys()).collect();
    let mut fields = Vec::new();
    for key in keys.into_iter().filter(|key| left[key] != right[key]) {
        let field = format!("{path}/{key}");
        fields.extend(differing(&field, &left[key], &right[key]));
        fields.push(field);
    }
    fields
}

/// Sets a field, or removes it if `value` is null.
pub fn set(specs: &mut Value, path: &str, value: &Value) {
    let (parent, name) = path.rsplit_once('/').unwrap();
    if !value.is_null() {
        let field = path.split('/').skip(1).fold(specs, |at, key| &mut at[key]);
        *field = value.clone();
    } else if let Some(Value::Object(fields)) = specs.pointer_mut(parent) {
        fields.remove(name);
    }
}
