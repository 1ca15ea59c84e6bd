//! The released broker fills its disk and gets a wrong version. The commands in the status and on the on-call page
//! are run as they are written.

use anyhow::{Context, Result, ensure};
use rivven_e2e::commands::on_call;
use rivven_e2e::{Place, broker, variable};

use serde_json::json;
use tokio::process::Command;

/// Runs a command line of `kubectl` or of the plugin in the test's namespace.
async fn run(place: &Place, line: &str) -> Result<String> {
    let (program, words) = match line.strip_prefix("kubectl rivven ") {
        Some(words) => (variable("RIVVEN_E2E_PLUGIN")?, words),
        None => (
            variable("RIVVEN_BIN")? + "/kubectl",
            line.trim_start_matches("kubectl "),
        ),
    };
    let mut command = Command::new(program);
    if !words.contains(" -n ") {
        command.args(["-n", &place.namespace]);
    }
    let output = command.args(words.split(' ')).output().await?;
    let printed = String::from_utf8([output.stdout, output.stderr].concat())?;
    println!("$ {line}\n{printed}");
    ensure!(output.status.success(), "{line}: {printed}");
    Ok(printed)
}

/// Waits until the cluster's status reports `reason`, and returns the status message.
async fn reported(place: &Place, reason: &str) -> Result<String> {
    let message = place.cluster_reports("x", reason).await?.message;
    run(place, "kubectl get rivvenclusters -o wide").await?;
    message.context("a message")
}

fn command<'a>(message: &'a str, begins: &str) -> Result<&'a str> {
    let rest = &message[message.find(begins).context(message.to_owned())?..];
    Ok(rest.split(['(', ';']).next().unwrap_or(rest).trim())
}

/// Extracts a command from a status message, and removes `-n NAMESPACE` to match `docs/on-call.md`.
fn suggested(place: &Place, message: &str, begins: &str) -> Result<String> {
    Ok(command(message, begins)?.replace(&format!(" -n {}", place.namespace), ""))
}

#[tokio::test]
async fn an_upgrade_stops_the_broker_only_after_the_image_check_passes() -> Result<()> {
    let place = Place::new("image").await?;
    // With this policy, the kubelet queries no registry for the missing image.
    place
        .cluster("x", json!({ "imagePullPolicy": "Never" }))
        .await?;
    place.as_wanted("x").await?;
    let (soft, hard) = broker::file_limits(&place, "rivven-x-0").await?;
    println!("the broker may open {soft} files");
    ensure!(soft == hard, "the launcher has left the limit at {soft}");
    let before = place.pods("x").await?;
    place.change("x", json!({ "version": "0.0.99" })).await?;
    reported(&place, "VersionUntested").await?;
    place
        .change(
            "x",
            json!({ "version": "0.0.22", "image": "localhost/missing" }),
        )
        .await?;
    reported(&place, "ImageCheckFailed").await?;
    place.publish("rivven-x-0", "orders", ["meanwhile"]).await?;
    ensure!(place.pods("x").await?["rivven-x-0"] == before["rivven-x-0"]);

    place
        .change(
            "x",
            json!({ "version": "0.0.22", "image": "localhost/rivvend" }),
        )
        .await?;
    place.restarted("x", &before).await?;
    // A mirror has the launcher too.
    ensure!(broker::file_limits(&place, "rivven-x-0").await?.0 == hard);
    ensure!(place.records("rivven-x-0", "orders").await? == ["meanwhile"]);
    place.done().await
}

mod long {
    use super::*;

    #[tokio::test]
    async fn a_full_disk_is_reported_and_repaired_outside_the_maintenance_window() -> Result<()> {
        let place = Place::new("refused-writes").await?;
        let windows = json!([{ "schedule": "0 3 29 2 *", "durationMinutes": 60 }]);
        place
            .cluster("x", json!({ "maintenanceWindows": windows }))
            .await?;
        place.as_wanted("x").await?;
        let mut broker = place.connect("rivven-x-0").await?;
        let (mut acknowledged, mut refused) = (0, 0);
        // The trimmer frees some space after the first refusals.
        while refused < 5 || place.status("x").await?.reason.as_deref() != Some("WritesRefused") {
            match broker
                .publish_to_partition("orders", 0, None::<Vec<u8>>, vec![b'x'; 500_000])
                .await
            {
                Ok(_) => acknowledged += 1,
                Err(_) => refused += 1,
            }
            ensure!(acknowledged + refused < 50_000, "the disk is never full");
        }
        let message = reported(&place, "WritesRefused").await?;
        ensure!(message.contains("is full"), "{message}");

        let [first] = on_call("First commands")?;
        for line in first.lines() {
            // The plugin's exit code reports the fault.
            let printed = place.shell(&format!("{line} || true")).await?;
            ensure!(printed.contains("is full"), "{line}: {printed}");
        }
        let [look] = on_call("No records are accepted")?;
        place.shell(&look).await?;

        let before = place.pods("x").await?;
        let [grow, restart] = on_call("A disk is full")?;
        place.shell(&grow.replace("SIZE", "640Mi")).await?;
        place.as_wanted("x").await?;
        ensure!(place.pods("x").await? == before, "the broker was stopped");
        place.publish("rivven-x-0", "orders", ["after"]).await?;

        let before = place.pods("x").await?;
        ensure!(
            run(&place, "kubectl rivven restart x")
                .await?
                .contains("window opens at")
        );
        let message = reported(&place, "OutsideMaintenanceWindow").await?;
        ensure!(
            suggested(&place, &message, "kubectl rivven restart")? == restart,
            "{message}"
        );
        place.shell(&restart).await?;
        place.restarted("x", &before).await?;
        ensure!(place.records("rivven-x-0", "orders").await?.len() == acknowledged + 1);
        place.done().await
    }
}
