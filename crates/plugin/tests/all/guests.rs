//! What the plugin tells a team whose cluster is in another namespace. The commands themselves need Kubernetes.

use serde_json::{Value, json};

use crate::status::{model, put, with_status};
use crate::support::broker::Fleet;
use crate::support::{World, cluster, topic};
use crate::terminal::Terminal;

fn user(name: &str, status: &Value) -> Value {
    let spec = json!({ "clusterRef": { "name": "shared", "namespace": "brokers" } });
    let mut user = with_status(
        "RivvenUser",
        ("default", name),
        &spec,
        "Ready",
        ("AsWanted", ""),
    );
    user["status"] = crate::support::over(user["status"].take(), status);
    user
}

#[test]
fn status_shows_the_objects_of_a_guest_with_its_rights_and_quotas() {
    let sim = model();
    let rights = json!([{ "resource": "topic:default.t", "operations": ["Read", "Write"] }]);
    let status = json!({ "rights": rights, "namespaceQuota": { "produceBytesPerSecond": 2048, "partitions": 4, "storageBytes": 4096 }, "message": "its requests are delayed" });
    put(&sim, vec![user("app", &status)]);
    let printed = Terminal::at(&sim).run("status");
    printed.assert(
        0,
        &[
            "RivvenUser app brokers/shared Ready AsWanted",
            "May Read, Write topic:default.t",
            "Namespace produces up to 2.0Ki/s, and consumes without a limit",
            "Topics have up to 4 partitions, and store up to 4.0Ki",
            "Status its requests are delayed",
        ],
    );
    assert!(!printed.out.contains("No Rivven cluster"), "{printed:?}");
}

#[tokio::test(start_paused = true)]
async fn the_owner_sees_the_objects_of_its_guests_and_those_without_a_quota() {
    let world = World::<Fleet>::started();
    world.apply(json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": "team" } }));
    let quotas = json!({ "small": { "partitions": 1, "storageBytes": "1Gi" } });
    world.apply(cluster(&json!({ "replicas": 1, "version": "0.0.22", "allowedNamespaces": ["small", "team"], "namespaceQuotas": quotas })));
    let mut of_team = topic(
        "t",
        &json!({ "clusterRef": { "name": "x", "namespace": "default" } }),
    );
    of_team["metadata"]["namespace"] = json!("team");
    world.apply_and_settle(of_team).await;
    let terminal = Terminal::at(&world.sim);
    let status: Value = serde_json::from_str(&terminal.run("status -o json").out).unwrap();
    assert_eq!(status["clusters"][0]["topics"]["count"], 1);
    terminal.run("check x").assert(
        1,
        &["[ ] Each guest has a quota", "namespaceQuotas for: team"],
    );

    // This cluster has no logins, so no quota is in force.
    let quotas = json!({ "*": { "partitions": 1, "storageBytes": "1Gi" } });
    let spec = json!({ "replicas": 1, "version": "0.0.22", "allowedNamespaces": ["small", "team"], "namespaceQuotas": quotas });
    world.apply_and_settle(cluster(&spec)).await;
    terminal
        .run("check x")
        .assert(1, &["[ ] Each guest has a quota", "Enforce logins"]);
}

#[test]
fn a_command_that_needs_more_than_a_login_says_what() {
    let sim = model();
    put(
        &sim,
        vec![
            user("a", &json!({ "needsClientCertificate": true })),
            user("b", &json!({})),
        ],
    );
    let terminal = Terminal::at(&sim);
    for (command, error) in [
        ("topics", "with --user; there are a, b"),
        ("topics --user a", "requires a client certificate"),
        ("topics --user default/b", "b has no password yet"),
        (
            "top --user b",
            "needs permissions in the cluster's namespace, and -n brokers",
        ),
        (
            "refusals",
            "needs permissions in the cluster's namespace, and -n brokers",
        ),
    ] {
        terminal.run(command).assert_error(error);
    }
    assert!(sim.list("jobs.batch").is_empty());
}
