//! `kubectl rivven rehearse`, with the operator running.

use std::time::{Duration, Instant};

use rivven_sim::Behaviour;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use crate::support::{CLAIMS, CLUSTERS, World, backup, cluster, connect};
use crate::terminal::{Output, Running, Terminal, USER, operator};

/// Sets the outcome of the pods that run this `rivven-backup` command.
pub fn ends(world: &World, command: &'static str, how: Behaviour) {
    world.behave(move |pod| {
        (pod["spec"]["containers"][0]["args"][0] == command).then(|| how.clone())
    });
}

fn result(message: &Value) -> Behaviour {
    Behaviour::EndsWith(0, message.to_string())
}

pub async fn backed_up() -> (World, Terminal) {
    let mut world = World::new(1);
    let saved = json!({ "point": "20200101T020000Z", "records": 12, "bytes": 7, "gaps": 0 });
    ends(&world, "create", result(&saved));
    ends(&world, "restore", result(&saved));
    ends(
        &world,
        "compare",
        result(&json!({ "topics": 1, "records": 12, "newer": 3 })),
    );
    world.start(|_| {});
    operator(&world.sim);
    world.apply(json!({
        "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": { "name": "archives" },
        "spec": { "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": "1Gi" } } },
    }));
    world.apply(cluster(&json!({
        "replicas": 1, "version": "0.0.22", "podLabels": { "traffic": "live" },
        "storage": { "size": "3Gi", "deleteExpired": "AllTopics" },
    })));
    world.apply(backup(&json!({
        "destination": { "url": "file:///x", "claimName": "archives" }, "topics": { "exclude": ["tmp-*"] },
        "retention": { "keepLast": 3 }, "inheritedMetadata": { "labels": { "identity": "archive" } },
    })));
    world.settle().await.unwrap();
    let terminal = Terminal::at(&world.sim);
    (world, terminal)
}

/// Runs the simulation until `holds` is true. Its clock is simulated, and the plugin's is real.
pub async fn until(world: &World, mut holds: impl FnMut() -> bool) {
    let began = Instant::now();
    while !holds() {
        assert!(began.elapsed() < Duration::from_mins(5));
        world.pass(1).await;
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// Waits for the plugin to exit, and checks that it deleted the temporary objects and no others.
async fn finish(world: &World, mut running: Running) -> Output {
    until(world, || running.0.try_wait().unwrap().is_some()).await;
    let output = running.finish();
    let names = |resource| -> Vec<Value> {
        world
            .list(resource)
            .iter()
            .map(|object| object["metadata"]["name"].clone())
            .collect()
    };
    assert_eq!(names(CLUSTERS), ["x"], "{output:?}");
    assert_eq!(names(CLAIMS), ["archives", "data-rivven-x-0"]);
    world.settle().await.unwrap();
    assert_eq!(names("jobs.batch"), ["rivven-backup-b"]);
    output
}

fn created(world: &World, plural: &str, part: &str) -> Option<Value> {
    let history = world.sim.history();
    let first = history
        .iter()
        .find(|change| change.key.plural == plural && change.key.name.contains(part));
    first?.after.as_deref().cloned()
}

#[tokio::test(start_paused = true)]
async fn a_successful_rehearsal_is_recorded_and_cleaned_up() {
    let (world, terminal) = backed_up().await;
    let output = finish(&world, terminal.start("rehearse x")).await;
    output.assert(
        0,
        &[
            "no difference in 12 records of 1 topic.",
            "backup: 3 records",
        ],
    );
    terminal
        .run("status x")
        .assert(0, &["Backups 1, rehearsed"]);
    terminal
        .run("check x")
        .assert(1, &["[x] Recovery was tested: rehearsed"]);
    terminal.run("backups").assert(0, &["b x Ready"]);

    let copy = created(&world, "rivvenclusters", "rehearsal").unwrap();
    let (spec, name) = (&copy["spec"], copy["metadata"]["name"].as_str().unwrap());
    assert_eq!(spec["storage"]["size"], "3Gi");
    assert!(spec["podLabels"].is_null() && spec["storage"]["deleteExpired"].is_null());
    let restore = created(&world, "pods", "-restore").unwrap();
    assert_eq!(restore["metadata"]["labels"]["identity"], "archive");
    let job = created(&world, "jobs", "compare").unwrap();
    let pod = &job["spec"]["template"];
    let args = "compare --broker rivven-x:9292 --exclude tmp-* --restored 127.0.0.1:9292 --result /dev/termination-log";
    // The copy requires a login although the live cluster does not, and only the comparison has one.
    let broker = created(&world, "pods", &format!("rivven-{name}-0")).unwrap();
    assert_eq!(
        broker["metadata"]["annotations"]["rivven.io/logins"],
        "true"
    );
    assert!(spec["auth"]["mode"].is_null());
    let forwarder = &pod["spec"]["containers"][1];
    assert_eq!(forwarder["command"][2], "--listen=127.0.0.1:9292");
    let secret = format!("rivven-{name}-user");
    assert!(created(&world, "secrets", &secret).is_some());
    assert!(pod["spec"]["volumes"].to_string().contains(&secret));
    assert_eq!(world.list("rivvenusers.rivven.io"), Vec::<Value>::new());
    assert_eq!(
        pod["spec"]["containers"][0]["args"],
        args.split(' ').collect::<Value>()
    );
    for word in ["archives", "rivven.io/backup", "managed-by"] {
        assert!(!pod.to_string().contains(word), "{pod}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_failed_rehearsal_is_reported_and_cleaned_up() {
    let (world, terminal) = backed_up().await;
    let failure = |message: &str| Behaviour::EndsWith(1, message.to_owned());
    for (command, how, cause) in [
        (
            "compare",
            failure("orders/0 differs at offset 7"),
            "offset 7",
        ),
        (
            "compare",
            result(&json!({ "topics": 0, "records": 0, "newer": 5 })),
            "has none",
        ),
        ("restore", failure("a chunk is damaged"), "chunk is damaged"),
    ] {
        ends(&world, command, how);
        finish(&world, terminal.start("rehearse x"))
            .await
            .assert(1, &["The rehearsal failed", cause]);
    }
    terminal.run("status x").assert(0, &["never rehearsed"]);
}

#[tokio::test(start_paused = true)]
async fn a_rehearsal_is_cleaned_up_after_ctrl_c_or_a_timeout() {
    let (world, terminal) = backed_up().await;
    ends(&world, "restore", Behaviour::Ok);
    let running = terminal.start("rehearse x");
    until(&world, || created(&world, "pods", "rehearsal").is_some()).await;
    kill_process(Pid::from_child(&running.0), Signal::INT).unwrap();
    finish(&world, running).await.assert(2, &["interrupted"]);
    finish(&world, terminal.start("rehearse x --timeout 1s"))
        .await
        .assert(2, &["timed out"]);
}

#[tokio::test(start_paused = true)]
async fn rehearse_lists_leftover_clusters_and_requires_a_choice_among_several_backups() {
    let (world, terminal) = backed_up().await;
    let mut left = cluster(&json!({ "replicas": 1 }));
    left["metadata"] = json!({ "name": "left", "labels": { "rivven.io/rehearsal-of": "x" } });
    world.apply(left);
    let mut second = backup(&json!({}));
    second["metadata"]["name"] = json!("c");
    world.apply(second);
    terminal
        .run("rehearse x")
        .assert(2, &["kubectl delete rivvencluster left", "--backup: b, c"]);
    terminal
        .run("rehearse x --backup c")
        .assert(2, &["has not run a backup"]);
    terminal
        .run("rehearse left --backup b")
        .assert(2, &["left has no RivvenBackup"]);
    assert_eq!(world.sim.log().of(USER).writes().0.len(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_dry_run_of_a_restore_fails_if_a_sink_would_deliver_it() {
    let (world, terminal) = backed_up().await;
    let sink = json!({ "name": "log", "connector": "stdout", "consumerGroup": "g", "topics": ["orders*"] });
    world
        .apply_and_settle(connect(&json!({ "sinks": [sink] })))
        .await;
    let running = terminal.start("restore b --rename orders=orders-old --dry-run");
    finish(&world, running)
        .await
        .assert(1, &["delivered as new ones", "The restore starts when"]);
}

#[tokio::test(start_paused = true)]
async fn a_rehearsal_names_the_volume_that_it_leaves() {
    let (world, terminal) = backed_up().await;
    ends(&world, "restore", Behaviour::Ok);
    let bound = || {
        let mut claims = world.list(CLAIMS).into_iter();
        let claim = claims.find(|it| it["metadata"]["name"].to_string().contains("rehearsal"))?;
        claim["spec"]["volumeName"].as_str().map(str::to_owned)
    };
    let rehearse = async |policy: &str| {
        let running = terminal.start("rehearse x");
        until(&world, || bound().is_some()).await;
        let volume = bound().unwrap();
        world.apply(json!({
            "apiVersion": "v1", "kind": "PersistentVolume", "metadata": { "name": volume },
            "spec": { "persistentVolumeReclaimPolicy": policy },
        }));
        kill_process(Pid::from_child(&running.0), Signal::INT).unwrap();
        (finish(&world, running).await, volume)
    };
    let (output, volume) = rehearse("Delete").await;
    assert!(!output.out.contains(&volume), "{output:?}");
    let (output, volume) = rehearse("Retain").await;
    output.assert(2, &["because its reclaim", &format!("patch pv {volume}")]);
    terminal.forbid(&["/api/v1/persistentvolumes"]);
    let (output, volume) = rehearse("Retain").await;
    output.assert(2, &["if its reclaim", &volume]);
}
