//! The requests of everyday operations. Each has a snapshot, so that a review shows every request that a change adds.

use std::collections::BTreeSet;
use std::time::Duration;

use rivven_sim::{Entry, Log, Verb};
use rivven_test_support::budgets::{self, Budget};
use serde_json::{Value, json};

use crate::support::connects::CONNECTS;
use crate::support::{
    CLUSTERS, EVENTS, TOPICS, World, as_wanted, change, cluster, connect, grown, over, pods,
    restarted, text, topic_of_x, until,
};

fn smallest() -> Value {
    cluster(&json!({ "replicas": 1 }))
}

fn secured() -> Value {
    let auth = json!({ "enabled": true, "mechanism": "scram" });
    cluster(&json!({ "replicas": 1, "tls": { "enabled": true }, "auth": auth }))
}

fn user(name: &str) -> Value {
    json!({
        "apiVersion": "rivven.io/v1alpha1", "kind": "RivvenUser", "metadata": { "name": name },
        "spec": { "clusterRef": { "name": "x" } },
    })
}

/// Returns an idle operator with these objects.
async fn idle(objects: &[Value]) -> World {
    let world: World = World::with_resync(Duration::from_mins(5));
    for object in objects {
        world.apply(object.clone());
    }
    world.settle().await.unwrap();
    world
}

/// Returns the requests from the start of an operation until the operator is idle.
async fn requests_of(world: &World, operation: impl AsyncFnOnce()) -> Log {
    let before = world.log().0.len();
    operation().await;
    world.settle().await.unwrap();
    Log(world.log().0.split_off(before))
}

/// The name of an Event ends with the time.
fn line(request: &Entry) -> String {
    let mut request = request.clone();
    if request.key.plural == "events" {
        let name = &mut request.key.name;
        name.truncate(name.find('.').unwrap_or(name.len()));
    }
    request.to_string()
}

#[track_caller]
fn assert_within(budget: Budget, log: &Log) {
    let mut lines: Vec<String> = log.0.iter().map(line).collect();
    // Reads are concurrent, and so are the controllers.
    lines.sort();
    let name = budget.operation.replace(' ', "_");
    insta::assert_snapshot!(name, lines.join("\n"), budget.operation);
    assert!(lines.len() <= budget.requests, "{lines:#?}");
}

/// These rules have no number that could be raised.
#[track_caller]
fn assert_only_creates(world: &World, log: &Log) {
    let is_waste = |it: &Entry| {
        let is_dry_run = it.verb.writes() && !it.changed;
        matches!(it.verb, Verb::Delete | Verb::List) || is_dry_run
    };
    assert_eq!(log.only(is_waste).lines(), [""; 0]);

    let mut created = BTreeSet::new();
    for change in world.sim.history().iter().filter(|it| it.before.is_none()) {
        assert!(created.insert(change.key.clone()), "twice: {}", change.key);
    }
    let events = world.list(EVENTS);
    let mut reasons: Vec<_> = events.iter().map(|it| text(&it["reason"])).collect();
    reasons.sort();
    assert_eq!(reasons, ["AsWanted", "BrokersStarting"]);

    let rows = world.rows("RivvenCluster", "x");
    let mut phases: Vec<_> = rows
        .iter()
        .filter_map(|it| it.split_whitespace().next())
        .collect();
    phases.dedup();
    assert_eq!(phases, ["Pending", "Provisioning", "Ready"]);
}

async fn creation(manifest: Value) -> Log {
    let world = idle(&[]).await;
    let log = requests_of(&world, async || {
        world.apply(manifest);
        as_wanted(&world).await;
    })
    .await;
    assert_only_creates(&world, &log);
    log
}

#[tokio::test(start_paused = true)]
async fn the_smallest_cluster() {
    let log = creation(smallest()).await;
    assert_within(budgets::SMALLEST_CLUSTER, &log);
    assert_eq!(log.only(|it| !it.verb.writes()).lines(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_cluster_with_tls_and_logins() {
    assert_within(budgets::SECURED_CLUSTER, &creation(secured()).await);
}

#[tokio::test(start_paused = true)]
async fn an_expansion() {
    let world = idle(&[smallest()]).await;
    let log = requests_of(&world, async || {
        change(&world, &json!({ "storage": { "size": "20Gi" } }));
        grown(&world, "20Gi").await;
    })
    .await;
    assert_within(budgets::EXPANSION, &log);
    assert_eq!(log.only(|it| it.verb == Verb::Delete).lines(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_planned_restart_with_one_topic() {
    let world = idle(&[smallest(), topic_of_x("orders", &json!({}))]).await;
    let before = pods(&world);
    let log = requests_of(&world, async || {
        world.annotate(CLUSTERS, "x", "rivven.io/restarted-at", Some("now"));
        restarted(&world, &before).await;
    })
    .await;
    assert_eq!(world.phase(TOPICS, "orders"), "Ready");
    assert_within(budgets::RESTART, &log);
}

#[tokio::test(start_paused = true)]
async fn a_connect() {
    let world = idle(&[smallest(), topic_of_x("orders", &json!({}))]).await;
    let sink = json!({ "name": "out", "connector": "stdout", "topics": ["orders"], "consumerGroup": "out" });
    let log = requests_of(&world, async || {
        world.apply(connect(&json!({ "image": "bundled", "sinks": [sink] })));
        until(&world, "Ready", |_| world.phase(CONNECTS, "p") == "Ready").await;
    })
    .await;
    assert_within(budgets::CONNECT, &log);
}

#[tokio::test(start_paused = true)]
async fn a_user() {
    let world = idle(&[secured()]).await;
    let is_ready = |_: &Value| world.phase("rivvenusers.rivven.io", "app") == "Ready";
    let log = requests_of(&world, async || {
        world.apply(user("app"));
        until(&world, "Ready", is_ready).await;
    })
    .await;
    assert_within(budgets::USER, &log);
}

/// Users reread their Secrets in turns. Among this many, some have their turn just after their creation.
#[tokio::test(start_paused = true)]
async fn a_new_user_reads_its_secret_back_once_whenever_its_turn_comes() {
    const USERS: usize = 30;
    let world = idle(&[secured()]).await;
    (0..USERS).for_each(|nth| world.apply(user(&format!("app-{nth}"))));
    world.pass(9).await;
    let reads = world.log().only(|it| {
        it.verb == Verb::Get && it.code == 200 && it.key.name.starts_with("rivven-app-")
    });
    assert_eq!(reads.0.len(), USERS, "{:#?}", reads.lines());
}

#[tokio::test(start_paused = true)]
async fn a_cluster_costs_the_same_among_four_and_among_sixteen() {
    let mut costs = Vec::new();
    for count in [4, 16] {
        let world = idle(&[]).await;
        let named = |nth| json!({ "metadata": { "name": format!("c{nth}") } });
        let create = async || (0..count).for_each(|nth| world.apply(over(smallest(), &named(nth))));
        let log = requests_of(&world, create).await;
        assert_eq!(world.each(CLUSTERS, "/status/phase"), vec!["Ready"; count]);
        // A list would grow with the namespace, although it is one request.
        assert_eq!(log.only(|it| it.verb == Verb::List).lines(), [""; 0]);
        costs.push(log.0.len());
    }
    assert_eq!(costs[1], costs[0] * 4);
}

#[test]
fn the_manual_has_these_budgets() {
    let page = include_str!("../../docs/reference/performance.md");
    for Budget {
        operation,
        requests,
    } in budgets::ALL
    {
        let row = format!("| {operation} | {requests} |");
        assert!(page.contains(&row), "{row}");
    }
}
