//! An edited installation equals a new one (oracle 11): once the last specs of a cluster, a connect and a
//! topic are rolled out, nothing shows which specs came before, except for what [`REMAINS`] lists.

mod effects;
mod history;
mod installation;

use std::time::Duration;

use rivven_contract::pattern::matches;
use rivven_operator::api::quantity::bytes;
use rivven_test_support::commits::seeds;
use serde_json::{Value, json};

use self::history::generate;
use self::installation::{apply, install, rolled_out};
use super::placement::differences_but_for_placement;
use crate::level::sampled;
use crate::support::broker::Fleet;
use crate::support::connects::active_twice;
use crate::support::examples::{CATALOG, set};
use crate::support::play::{Stocked, but_for_restarts};
use crate::support::proxy::decoded;
use crate::support::{CLUSTERS, World, text, until};

/// The differences that must remain, as patterns for what [`differences_but_for_placement`] describes.
const REMAINS: &[&str] = &[
    // The spec to roll back to, which the first rollout records, and the hashes that include it.
    "*/rivven.io/proven-spec: expected null*",
    "/statefulsets*/rivven.io/desired-hash:*",
    "/configmaps default/rivven-x-config/*/rivven.io/desired-hash:*",
    // A volume that has grown records the request, and still has the hash of its first class and size.
    "/persistentvolumeclaims*/rivven.io/source:*",
    "/persistentvolumeclaims*/rivven.io/asked-*",
    // A topic that has grown records its first new partition, which can hold the records of a deleted topic.
    "/rivventopics*/rivven.io/topic-grown-from: expected null*",
    // Claim templates are immutable. The claims themselves follow the spec.
    "/statefulsets*/volumeClaimTemplates/0/metadata/*",
    "/statefulsets*/volumeClaimTemplates/0/spec/resources/requests/storage:*",
    // That logins have ended, and the user's confirmation.
    "*/rivven.io/logins-ended:*",
    "*/rivven.io/confirm-open:*",
    // The generation that first used a replication slot, and the user's confirmation of an abandoned one.
    "*/rivven.io/slots/*/since:*",
    "*/rivven.io/confirm-slots:*",
    "*/status/remembered: expected null, found {\"rivven.io/confirm-slots*",
    // The workers' last TLS settings, which they need for as long as a broker still serves TLS.
    "*/rivven.io/rollout/tls: expected null*",
    // The time at which the kubelet was asked to update the logins.
    "/broker/annotations/rivven.io/access-refreshed-at:*",
    // The operator has no right to delete these. No pod uses them, and the policy selects none.
    "/certificates*: expected null, found {\"apiVersion*",
    "/secrets default/rivven-x-access: expected null*",
    "/networkpolicies*/rivven-connect-p: expected null*DoesNotExist*",
    // The operator's CA stays while it is unused, so that clients can go on trusting it.
    "/secrets default/rivven-x-generated-*: expected null, found {\"apiVersion*",
    "*/rivven.io/ca: expected null*",
    // This hash includes the certificate of that CA, which is random.
    "/configmaps default/rivven-connect-p-config/*/rivven.io/desired-hash:*",
    // Kubernetes sets the default class only at creation, so an Ingress that lost its class would have none.
    "/ingresses*/spec/ingressClassName: expected null*",
    // A new Job would run a finished source again.
    "/jobs.batch default/rivven-connect-p-w100/*",
    // Kubernetes chooses node ports.
    "*/status/brokers/0/external/*: expected \"192.0.2.1:*, found \"192.0.2.1:*",
    // The topics of connectors hold records, so they stay as they were created.
    "/topic *: expected null, found {*",
    "/topic t/partitions:*",
];

/// A smaller value of these is refused, so the last specs keep the largest one.
const ONLY_GROW: [&str; 2] = ["/cluster/storage/size", "/topic/partitions"];

/// Returns the specs with what cannot be taken back after the `earlier` ones.
fn reachable(specs: &Value, earlier: &[&Value]) -> Value {
    let mut last = specs.clone();
    for path in ONLY_GROW {
        let values = earlier
            .iter()
            .copied()
            .chain([specs])
            .filter_map(|it| it.pointer(path));
        if let Some(largest) = values.max_by_key(|it| it.as_u64().or_else(|| bytes(it.as_str()?))) {
            set(&mut last, path, largest);
        }
    }
    // Without an image, a connect stays with the kind of worker that it has, because their checkpoints differ.
    if last["connect"]["image"].is_null() {
        last["connect"]["image"] = json!("bundled");
    }
    // Without partitions, a topic keeps those that it got from the cluster, which no example has more of.
    if last["topic"]["partitions"].is_null() {
        set(&mut last, "/topic/partitions", &json!(4));
    }
    // Without a segment size, a cluster keeps the one that it has.
    if last["cluster"]["config"]["logSegmentBytes"].is_null() {
        set(
            &mut last,
            "/cluster/config/logSegmentBytes",
            &json!(1 << 27),
        );
    }
    // A running cluster gets logins only with an explicit mode, because they lock its clients out.
    let auth = &last["cluster"]["auth"];
    if auth["enabled"] == true && auth["mode"].is_null() {
        last["cluster"]["auth"]["mode"] = json!("Enforce");
    }
    last
}

fn objects(world: &World) -> Value {
    let mut objects = but_for_restarts(world.end());
    // No edit changes the CRDs, and `without_random_keys` would round their largest numbers.
    objects.retain(|key, _| !key.starts_with("customresourcedefinitions"));
    for metadata in objects
        .values_mut()
        .filter_map(|it| it.get_mut("metadata")?.as_object_mut())
    {
        // A difference then names its annotation, and the field in it.
        let annotations = metadata.entry("annotations").or_insert(json!({}));
        for key in ["rivven.io/rollout", "rivven.io/slots"] {
            if let Some(record) = annotations.get_mut(key) {
                *record = text(record).parse().unwrap();
            }
        }
    }
    // The StatefulSet replaces no pod by itself, so its template does not show what runs.
    let mut pod = world.get("pods", "rivven-x-0");
    set(&mut pod, "/spec/nodeName", &Value::Null);
    let metadata = &pod["metadata"];
    let broker = json!({ "labels": metadata["labels"], "annotations": metadata["annotations"], "spec": pod["spec"] });
    objects.insert("broker".to_owned(), broker);
    without_random_keys(world, json!(objects))
}

/// Replaces the certificates and the id of the operator's CA by their names, because its keys are random.
fn without_random_keys(world: &World, mut objects: Value) -> Value {
    let Some(issued) = world.find("secrets", "rivven-x-generated-tls") else {
        return objects;
    };
    for name in ["ca", "tls"] {
        let data = &mut objects[format!("secrets default/rivven-x-generated-{name}")]["data"];
        *data = json!(data.as_object().unwrap().len());
    }
    let mut all = objects.to_string();
    for file in ["ca.crt", "tls.crt"] {
        let pem = String::from_utf8(decoded(&issued["data"][file]).unwrap()).unwrap();
        all = all.replace(&pem.replace('\n', "\\n"), file);
    }
    if let Some(id) = world.get(CLUSTERS, "x")["metadata"]["annotations"]["rivven.io/ca"].as_str() {
        all = all.replace(id, "id");
    }
    all.parse().unwrap()
}

/// Returns the objects of a new installation.
async fn new(specs: &Value) -> Result<Value, String> {
    install(specs).await.map(|world| objects(&world))
}

/// Applies the last specs, and compares the result with the objects of their `new` installation.
async fn ends_as_new(world: &World, specs: &Value, new: &Value, what: &str) {
    apply(world, specs);
    rolled_out(world, 50)
        .await
        .unwrap_or_else(|why| panic!("{what}\n{why}"));
    assert_eq!(Fleet::missing(world).await, 0, "{what}: lost records");
    assert_eq!(active_twice(&world.sim, 0), None, "{what}");
    let mut found = differences_but_for_placement(new, &objects(world));
    found.retain(|it| !REMAINS.iter().any(|pattern| matches(pattern, it)));
    assert!(found.is_empty(), "{what}\n{}", found.join("\n"));
}

/// Edits one installation from each of these examples to the next.
async fn tour(names: &[&str]) {
    let mut specs = CATALOG.examples[names[0]].clone();
    let world = install(&specs).await.unwrap();
    for name in &names[1..] {
        specs = reachable(&CATALOG.examples[*name], &[&specs]);
        let new = new(&specs).await.unwrap();
        ends_as_new(&world, &specs, &new, &format!("{name} of {names:?}")).await;
    }
}

#[tokio::test(start_paused = true)]
async fn fields_that_are_set_and_removed_leave_no_trace() {
    tour(&["least", "most", "plain"]).await;
}

#[tokio::test(start_paused = true)]
async fn tls_with_the_operators_ca_ends_like_a_new_installation() {
    let mut specs = reachable(&CATALOG.examples["least"], &[]);
    let world = install(&specs).await.unwrap();
    set(&mut specs, "/cluster/tls/enabled", &json!(true));
    let new = new(&specs).await.unwrap();
    ends_as_new(&world, &specs, &new, "TLS is turned on").await;
}

#[tokio::test(start_paused = true)]
async fn generated_edits_end_like_a_new_installation() {
    for seed in seeds(60) {
        let history = generate(seed, 6);
        let world = install(&history[0].specs).await.unwrap();
        let mut lines = vec![format!("PROPTEST_RNG_SEED={seed}")];
        for (nth, edit) in history.iter().enumerate() {
            lines.push(format!("{nth}. {}, for {} s", edit.what, edit.seconds));
            apply(&world, &edit.specs);
            world.pass(edit.seconds).await;
        }
        // Valid values can contradict each other. The user then returns to the last specs that work.
        let corrected: Vec<_> = history.iter().map(|it| &it.corrected).collect();
        for (nth, specs) in corrected.iter().enumerate().rev() {
            let specs = reachable(specs, &corrected);
            match new(&specs).await {
                Ok(new) => {
                    lines.push(format!("and then {nth} without the wrong edits"));
                    ends_as_new(&world, &specs, &new, &lines.join("\n")).await;
                    break;
                }
                Err(why) => assert!(nth > 0, "{why}"),
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_deleted_service_monitor_of_a_connect_is_created_again() {
    const MONITORS: &str = "servicemonitors.monitoring.coreos.com";
    let mut specs = CATALOG.examples["least"].clone();
    set(
        &mut specs,
        "/connect/settings/metrics/serviceMonitor",
        &json!(true),
    );
    let mut world = install(&specs).await.unwrap();
    // Reconciles are more frequent than the expiry of the read cache.
    world.resync = Duration::from_mins(2);
    world.restart();
    world.settle().await.unwrap();
    world.delete(MONITORS, "rivven-connect-p");
    until(&world, "a new monitor", |_| {
        !world.list(MONITORS).is_empty()
    })
    .await;
}

#[cfg(feature = "long")]
mod long {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn each_example_can_be_edited_into_each_other() {
        let names = || CATALOG.examples.keys().map(String::as_str);
        let pairs = names().flat_map(|from| names().map(move |to| [from, to]));
        for pair in sampled(pairs.filter(|[from, to]| from != to)) {
            tour(&pair).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn each_wrong_edit_leaves_no_trace_after_its_revert() {
        let specs = &CATALOG.examples["plain"];
        for (path, value) in sampled(&CATALOG.wrong) {
            let world = install(specs).await.unwrap();
            let new = objects(&world);
            let mut wrong = specs.clone();
            set(&mut wrong, path, value);
            apply(&world, &wrong);
            // Long enough for a rollback.
            world.pass(400).await;
            ends_as_new(&world, specs, &new, &format!("{path} = {value}")).await;
        }
    }
}
