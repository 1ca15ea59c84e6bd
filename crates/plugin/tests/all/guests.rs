//! What the plugin tells a team whose cluster is in another namespace. The commands themselves need Kubernetes.

use serde_json::{Value, json};

use crate::status::{model, put, with_status};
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
    let status = json!({ "rights": rights, "namespaceQuota": { "produceBytesPerSecond": 2048 } });
    put(&sim, vec![user("app", &status)]);
    let printed = Terminal::at(&sim).run("status");
    printed.assert(
        0,
        &[
            "RivvenUser app brokers/shared Ready AsWanted",
            "May Read, Write topic:default.t",
            "Namespace produces up to 2.0Ki/s, and consumes without a limit",
        ],
    );
    assert!(!printed.out.contains("No Rivven cluster"), "{printed:?}");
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
