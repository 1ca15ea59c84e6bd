//! What the operator concludes from the reports of each release's programs, which keep running after an upgrade.
//!
//! Each file in `tests/data/reports` has the fields that the code of that release writes. Never edit one to follow a
//! rename. The plugin sees these reports only through the statuses.

use std::fmt::Write;

use rivven_sim::Behaviour;
use serde_json::{Value, json};

use crate::one_broker::running;
use crate::support::connects::CONNECTS;
use crate::support::{
    BACKUPS, CLUSTERS, World, backup, cluster, connect, items, over, released, restore,
};

const RELEASES: [(&str, &str); 3] = [
    ("0.1.6", include_str!("../../data/reports/0.1.6.json")),
    ("0.2.0", include_str!("../../data/reports/0.2.0.json")),
    ("0.3.0", include_str!("../../data/reports/0.3.0.json")),
];

/// The conditions that need attention, and these `fields`.
fn conclusions(world: &World, (resource, name): (&str, &str), fields: &[&str]) -> String {
    let (status, mut text) = (world.status(resource, name), format!("{resource}\n"));
    for field in ["phase", "reason"].iter().chain(fields) {
        writeln!(text, "  {field}: {}", status[field]).unwrap();
    }
    let conditions = items(&status["conditions"]);
    for it in conditions.filter(|it| it["reason"] != "AsWanted" && it["reason"] != "Accepted") {
        writeln!(text, "  {} {}: {}", it["type"], it["reason"], it["message"]).unwrap();
    }
    text
}

fn ends(world: &World, command: &'static str, code: i32, message: String) {
    world.behave(move |pod| {
        (pod["spec"]["containers"][0]["args"][0] == command)
            .then(|| Behaviour::EndsWith(code, message.clone()))
    });
}

async fn of_running_cluster(reports: &Value) -> String {
    let world = running().await;
    ends(&world, "create", 0, reports["backup"].to_string());
    ends(
        &world,
        "restore",
        0,
        reports["publishedRestore"].to_string(),
    );
    for (reporter, report) in [
        ("follower", "follower"),
        ("source/db", "source"),
        ("sink/out", "sink"),
    ] {
        world.fleet.report(reporter, reports[report].clone());
    }
    world.apply(backup(
        &json!({ "schedule": "0 3 * * *", "continuous": {} }),
    ));
    world.apply_and_settle(restore(&json!({}))).await;
    world.fleet.create("t", 1);
    let config = json!({ "host": "h", "database": "d", "user": "u", "password": "p" });
    world.apply(connect(&json!({
        "image": "mirror.example/rivven-worker",
        "sources": [{ "name": "db", "connector": "postgres-cdc", "topic": "t", "config": config }],
        "sinks": [{ "name": "out", "connector": "stdout", "topics": ["t"], "consumerGroup": "g" }],
    })));
    world.pass(100).await;
    let of_backup = [
        "records",
        "bytes",
        "gaps",
        "lastSuccess",
        "recoverableUntil",
        "savingSince",
        "losses",
        "message",
    ];
    let mut text = conclusions(&world, (BACKUPS, "b"), &of_backup);
    text += &conclusions(
        &world,
        ("rivvenrestores.rivven.io", "r"),
        &["written", "headersLost", "message"],
    );
    text += &conclusions(&world, (CONNECTS, "p"), &["connectors"]);

    world.fleet.report("proxy", reports["proxyHealth"].clone());
    world.edit("pods", "rivven-x-0", |pod| {
        pod["status"]["initContainerStatuses"][0]["state"]["terminated"]["message"] =
            json!(reports["volumeCheck"].to_string());
    });
    world.pass(100).await;
    text + &conclusions(&world, (CLUSTERS, "x"), &["message"])
}

async fn of_restored_cluster(reports: &Value) -> String {
    let world: World = World::started();
    ends(&world, "restore", 0, reports["restoredVolume"].to_string());
    ends(
        &world,
        "create",
        3,
        format!("{}\nit is not ours", reports["refusedBackup"]),
    );
    let from = json!({ "restoreFrom": { "source": { "url": "s3://archive/x" } } });
    world
        .apply_and_settle(cluster(&over(released(), &from)))
        .await;
    let text = conclusions(&world, (CLUSTERS, "x"), &[]);
    world.apply_and_settle(backup(&json!({}))).await;
    text + &conclusions(&world, (BACKUPS, "b"), &["archiveOwner", "losses"])
}

#[tokio::test(start_paused = true)]
async fn the_reports_of_each_release_are_understood() {
    for (release, reports) in RELEASES {
        let reports: Value = reports.parse().unwrap();
        let text = Box::pin(of_running_cluster(&reports)).await
            + &Box::pin(of_restored_cluster(&reports)).await;
        insta::assert_snapshot!(release, text);
    }
}
