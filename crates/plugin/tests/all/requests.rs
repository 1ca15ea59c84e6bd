//! Commands that send a request to the operator: `stop`, `start`, `rebuild` and `restore`.

use std::net::TcpListener;
use std::time::{Duration, Instant};

use serde_json::json;

use crate::status::{model, put, put_cluster, with_status};
use crate::support::{CLUSTERS, World, backup, cluster, pods, released, restarted};
use crate::terminal::{Terminal, USER, request_head};

#[test]
fn stop_and_start_commands_toggle_spec_stopped() {
    let sim = model();
    sim.apply(cluster(&json!({ "replicas": 1 })));
    let terminal = Terminal::at(&sim);
    let stopped = || sim.get(CLUSTERS, "default", "x").unwrap()["spec"]["stopped"] == true;
    terminal
        .run("stop x")
        .assert(0, &["kubectl rivven start x"]);
    assert!(stopped());
    terminal.run("restart x").assert(2, &["x is stopped"]);
    terminal.run("pause x").assert(0, &[]);
    terminal.run("start x").assert(0, &["But x is paused"]);
    assert!(!stopped());
}

#[test]
fn restart_says_what_becomes_of_a_silent_broker() {
    let sim = model();
    put_cluster(
        &sim,
        "x",
        &json!({ "replicas": 1 }),
        "Degraded",
        ("BrokerSilent", ""),
    );
    sim.edit(CLUSTERS, "default", "x", |it| {
        it["status"]["brokers"] = json!([{ "ordinal": 0, "name": "rivven-x-0", "ready": false, "reason": "BrokerSilent" }]);
    });
    let terminal = Terminal::at(&sim);
    terminal
        .run("restart x")
        .assert(0, &["waits until", "--now"]);
    terminal
        .run("restart x --now")
        .assert(0, &["pending edits", "version"]);
}

#[test]
fn only_a_lost_volume_is_rebuilt() {
    let sim = model();
    let terminal = Terminal::at(&sim);
    let reports = |spec, reason| {
        put_cluster(&sim, "x", spec, "Degraded", (reason, ""));
    };
    let (without, with) = (
        json!({}),
        json!({ "storage": { "rebuild": { "backupRef": { "name": "b" } } } }),
    );
    reports(&without, "VolumeLost");
    terminal
        .run("rebuild x")
        .assert(2, &["spec.storage.rebuild"]);
    reports(&with, "CrashLoop");
    terminal
        .run("rebuild x")
        .assert(2, &["data-rivven-x-0 and pod rivven-x-0 must be gone"]);
    assert_eq!(sim.log().of(USER).writes().0.len(), 0);
    for (reason, flags, request) in [
        ("VolumeLost", "", "latest"),
        (
            "RestoreFailed",
            "--until 2026-01-01T12:00:00.250+01:00",
            "2026-01-01T11:00:00.250Z",
        ),
    ] {
        reports(&with, reason);
        terminal
            .run(&format!("rebuild x {flags}"))
            .assert(0, &["rebuilds the volume"]);
        let cluster = sim.get(CLUSTERS, "default", "x").unwrap();
        assert_eq!(
            cluster["metadata"]["annotations"]["rivven.io/rebuild"],
            request
        );
    }
}

#[test]
fn restore_command_accepts_either_a_time_or_a_restore_point() {
    let sim = model();
    sim.apply(backup(&json!({})));
    let terminal = Terminal::at(&sim);
    terminal
        .run("restore b --until noon")
        .assert(2, &["write it like"]);
    let command = "restore b --into y --until 2026-01-01T12:00:00Z";
    terminal
        .run(&format!("{command} --point 1"))
        .assert(2, &["cannot be used with"]);
    let mut running = terminal.start(command);
    // The plugin prints its first output once it has created the object.
    std::io::Read::read_exact(running.0.stdout.as_mut().unwrap(), &mut [0]).unwrap();
    let spec = &sim.list("rivvenrestores.rivven.io")[0]["spec"];
    assert_eq!(
        [
            &spec["until"],
            &spec["clusterRef"]["name"],
            &spec["source"]["url"]
        ],
        ["2026-01-01T12:00:00Z", "y", "s3://archive/x"]
    );
}

#[test]
fn stop_does_not_promise_to_keep_a_deleted_claim() {
    let sim = model();
    let why = ("VolumeClaimDeleted", "");
    put_cluster(&sim, "x", &json!({}), "Degraded", why);
    let output = Terminal::at(&sim).run("stop x");
    output.assert(1, &["do not stop yet", "kubectl rivven status x"]);
    assert!(!output.out.contains("are kept"), "{output:?}");
}

#[test]
fn a_failed_automatic_rebuild_is_retried_by_deleting_its_job() {
    let sim = model();
    let rebuild = json!({ "backupRef": { "name": "b" }, "mode": "Automatic" });
    let spec = json!({ "storage": { "rebuild": rebuild } });
    let why = ("RestoreFailed", "");
    put_cluster(&sim, "x", &spec, "Degraded", why);
    Terminal::at(&sim)
        .run("rebuild x")
        .assert(0, &["kubectl delete job rivven-x-restore"]);
}

#[test]
fn a_rebuild_names_the_topics_that_its_backup_leaves_out() {
    let sim = model();
    let spec = json!({ "storage": { "rebuild": { "backupRef": { "name": "b" } } } });
    let why = ("VolumeLost", "");
    let mut object = with_status("RivvenCluster", ("default", "x"), &spec, "Degraded", why);
    let condition = &mut object["status"]["conditions"][1];
    (condition["type"], condition["message"]) = (json!("RebuildComplete"), json!("payments"));
    put(&sim, vec![object]);
    Terminal::at(&sim)
        .run("rebuild x")
        .assert(0, &["Warning: payments"]);
}

#[tokio::test(start_paused = true)]
async fn restart_waits_for_the_new_pod_or_says_why_it_has_not_come() {
    let world: World = World::with_ready(released()).await;
    let (terminal, before) = (Terminal::at(&world.sim), pods(&world));
    // The operator does not run while this test waits for a command.
    terminal
        .run("restart x --broker 0 --wait --timeout 1s")
        .assert(1, &["has not finished, and stays requested"]);
    restarted(&world, &before).await;

    let before = pods(&world);
    let mut command = terminal.start("restart x --wait");
    let began = Instant::now();
    while world.get(CLUSTERS, "x")["metadata"]["annotations"]["rivven.io/restarted-at"].is_null() {
        assert!(
            began.elapsed() < Duration::from_mins(1),
            "no restart is requested"
        );
        std::thread::yield_now();
    }
    restarted(&world, &before).await;
    command.finish().assert(0, &["The restart has finished"]);
}

#[test]
fn version_names_the_plugin_and_the_operator() {
    let terminal = Terminal::at(&model());
    let version = env!("CARGO_PKG_VERSION");
    terminal
        .run("version")
        .assert(0, &[version, "Operator: operator in kube-system"]);
    terminal.forbid(&["/api/v1/pods"]);
    terminal
        .run("version")
        .assert(0, &["you may not list its pods"]);
    terminal
        .run("version --client --context nowhere")
        .assert(0, &[version]);
}

#[test]
fn requests_impersonate_a_user_and_end_after_their_timeout() {
    let terminal = Terminal::at(&model());
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let config = std::fs::read_to_string(terminal.kubeconfig()).unwrap();
    let address = silent.local_addr().unwrap().to_string();
    terminal.file(
        "silent",
        &config.replace(&terminal.server.to_string(), &address),
    );
    let mut command =
        terminal.start("pause x --kubeconfig silent --as ada --as-group team --request-timeout 1");
    let (stream, _) = silent.accept().unwrap();
    let head = request_head(&stream).to_lowercase();
    assert!(
        head.contains("impersonate-user: ada") && head.contains("impersonate-group: team"),
        "{head}"
    );
    assert_eq!(command.finish().code, 2);
}
