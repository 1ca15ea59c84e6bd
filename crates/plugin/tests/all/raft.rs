//! `kubectl rivven raft`: the Raft leader and voters from the status.

use crate::support::broker::Fleet;
use crate::support::cluster::Clustered;
use crate::support::{World, change, clustered, items, released};
use crate::terminal::Terminal;
use serde_json::{Value, json};

#[tokio::test(start_paused = true)]
async fn the_voters_of_a_ready_cluster_are_shown() {
    let world = World::<Clustered>::started();
    world.apply(clustered());
    crate::support::ready(&world, 3).await.unwrap();
    let terminal = Terminal::at(&world.sim);
    let output = terminal.run("raft x");
    assert_eq!(output.code, 0, "{output:?}");
    insta::assert_snapshot!("ready", output.out);
    let json: Value = serde_json::from_str(&terminal.run("raft -o json").out).unwrap();
    let votes: Vec<&Value> = items(&json["clusters"][0]["members"])
        .map(|one| &one["votes"])
        .collect();
    assert_eq!(votes, [&json!(true); 3]);
    world.fleet.hold("rivven-x-2", true);
    change(&world, &json!({ "config": { "logLevel": "debug" } }));
    world.settle().await.ok();
    let output = terminal.run("raft x").out;
    assert!(
        output.contains("Voters and learners are shown only when the cluster is Ready."),
        "{output}"
    );
    assert!(
        !output.contains("VOTES  READY") || output.contains("unknown"),
        "{output}"
    );
}

#[tokio::test(start_paused = true)]
async fn raft_command_reports_that_a_released_broker_has_no_raft() {
    let world = World::<Fleet>::started();
    world.apply(released());
    crate::support::ready(&world, 1).await.unwrap();
    let output = Terminal::at(&world.sim).run("raft x");
    let words = "x in default: Rivven 0.0.22 runs alone, so there is no Raft to show.\n";
    assert_eq!((output.code, output.out.as_str()), (0, words));
}
