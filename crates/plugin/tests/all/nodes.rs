//! `kubectl rivven nodes`: a row for each broker, on terminals of any width.

use crate::status::three_hours_ago;
use crate::support::broker::Fleet;
use crate::support::cluster::Clustered;
use crate::support::{World, change, cluster, released};
use crate::terminal::Terminal;
use rivven_sim::Behaviour;
use serde_json::{Value, json};

#[tokio::test(start_paused = true)]
async fn each_broker_has_a_row_during_a_rollout() {
    let world = World::<Clustered>::started();
    world.apply(cluster(
        &json!({ "replicas": 3, "version": "0.1.0", "storage": { "size": "1Gi" } }),
    ));
    crate::support::ready(&world, 3).await.unwrap();
    let terminal = Terminal::at(&world.sim);
    assert_eq!(terminal.run("nodes").code, 0);
    world.fleet.hold("rivven-x-2", true);
    change(&world, &json!({ "config": { "logLevel": "debug" } }));
    world.settle().await.ok();
    three_hours_ago(&world.sim);
    let printed = terminal.run("nodes x");
    assert_eq!(printed.code, 1, "{printed:?}");
    insta::assert_snapshot!("eighty_columns", printed.out);
    let wide = terminal
        .command("nodes x")
        .env("COLUMNS", "160")
        .output()
        .unwrap();
    let wide = String::from_utf8(wide.stdout).unwrap();
    insta::assert_snapshot!("a_wide_terminal", wide);
    let piped = terminal
        .command("nodes x")
        .env_remove("COLUMNS")
        .output()
        .unwrap();
    assert_eq!(
        String::from_utf8(piped.stdout).unwrap(),
        wide,
        "a program that reads it finds whole rows"
    );
}

#[tokio::test(start_paused = true)]
async fn brokers_are_listed_without_permission_to_read_nodes() {
    let world = World::<Fleet>::started();
    world.sim.behave_pod("rivven-x-0", Behaviour::OomKilled);
    world.apply(released());
    world.settle().await.ok();
    let terminal = Terminal::at(&world.sim);
    let broker = || -> Value {
        let printed = terminal.run("nodes x -o json");
        assert_eq!(printed.code, 1, "{printed:?}");
        serde_json::from_str::<Value>(&printed.out).unwrap()["brokers"][0].clone()
    };
    let seen = broker();
    assert_eq!(seen["pod"], "rivven-x-0", "{seen}");
    assert_eq!(seen["lastExit"], "OOMKilled", "{seen}");
    assert!(
        seen["zone"].is_string() && seen["restarts"].as_u64() > Some(0),
        "{seen}"
    );
    terminal.forbid(&["/api/v1/nodes"]);
    let seen = broker();
    assert!(seen["node"].is_string() && seen["zone"].is_null(), "{seen}");
    let zone = "topology.kubernetes.io/zone";
    world.edit("pods", "rivven-x-0", |pod| {
        pod["metadata"]["labels"][zone] = json!("a");
    });
    assert_eq!(
        broker()["zone"],
        "a",
        "newer API servers write it on the pod"
    );
}

#[test]
fn a_cluster_without_brokers_suggests_the_status_command() {
    let sim = crate::status::model();
    let terminal = Terminal::at(&sim);
    assert_eq!(
        (
            terminal.run("nodes").out.as_str(),
            terminal.run("nodes").code
        ),
        (
            "No Rivven cluster found in namespace default; name another one with -n.\n",
            0
        )
    );
    sim.apply(released());
    let printed = terminal.run("nodes");
    assert_eq!(
        (printed.code, printed.out.as_str()),
        (1, "x has no broker. See why: kubectl rivven status x\n")
    );
}
