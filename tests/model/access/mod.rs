//! Logins and access rules of the released broker, which its proxy checks.

mod certificate_groups;
mod clients;
mod commits;
mod defaults;
mod in_force;
mod quotas;
mod rules;
mod secret_reads;
mod tls;
mod unwatched;
mod users;
mod without_logins;

use std::sync::Arc;
use std::time::Duration;

use rivven_broker_client::access::Policy;
use rivven_broker_client::scram::salted_password;
use serde_json::{Value, json};

use crate::support::proxy::decoded;
use crate::support::{TOPICS, World, as_wanted, cluster, condition, over, topic_of_x};

const USERS: &str = "rivvenusers.rivven.io";

fn auth(more: &Value) -> Value {
    let auth = json!({ "enabled": true, "mechanism": "scram", "rbac": { "enabled": true } });
    json!({ "auth": over(auth, more) })
}

/// Returns a Ready cluster with rules, which admits the namespace `team`. Resyncs are rare, so that they
/// hide no missing trigger.
async fn secured(more: &Value) -> World {
    let world = World::with_resync(Duration::from_mins(2));
    world.apply(json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": "team" } }));
    let spec = json!({ "replicas": 1, "version": "0.0.22", "allowedNamespaces": ["team"] });
    world.apply(cluster(&over(spec, &auth(more))));
    as_wanted(&world).await;
    world
}

fn user(name: &str, spec: &Value) -> Value {
    json!({
        "apiVersion": "rivven.io/v1alpha1", "kind": "RivvenUser", "metadata": { "name": name, "namespace": "default" },
        "spec": over(json!({ "clusterRef": { "name": "x" } }), spec),
    })
}

fn topic(name: &str, principal: &str, operation: &str) -> Value {
    let acls = json!([{ "principal": principal, "operations": [operation] }]);
    topic_of_x(name, &json!({ "acls": acls }))
}

fn of_team(mut object: Value) -> Value {
    object["metadata"]["namespace"] = json!("team");
    object["spec"]["clusterRef"]["namespace"] = json!("default");
    object
}

fn team_status(world: &World, resource: &str, name: &str) -> Value {
    world.sim.get(resource, "team", name).unwrap()["status"].take()
}

fn applied(world: &World, topic: &str) -> Value {
    condition(&world.status(TOPICS, topic), "AclsApplied")
}

/// Returns the policy that the proxy enforces.
fn policy(world: &World) -> Arc<Policy> {
    world.fleet.proxy().policy(&world.sim).unwrap().0
}

fn freeze(world: &World, is_frozen: bool) {
    *world.fleet.proxy().is_frozen.lock().unwrap() = is_frozen;
}

fn secret(world: &World, name: &str, key: &str) -> String {
    String::from_utf8(decoded(&world.get("secrets", name)["data"][key]).unwrap()).unwrap()
}

fn accepts(world: &World, login: &str, password: &str) -> bool {
    policy(world).users.get(login).is_some_and(|user| {
        let first = &user.passwords[0];
        let salted = salted_password(password, &first.salt, first.rounds);
        user.passwords.iter().any(|it| it.matches(&salted))
    })
}
