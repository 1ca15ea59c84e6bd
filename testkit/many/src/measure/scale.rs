//! Runs simulations of growing size, and reports them as a table and as curves.

use std::path::Path;
use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use clap::ValueEnum;
use tokio::process::Command;

use crate::chart::{self, Panel};
use crate::page::{self, number, row};
use crate::setup::Setup;
use crate::simulation::Outcome;

const MAX_RESTART_SECONDS: f64 = 60.0;
/// A curve counts as linear if its second half is at most this many times as steep as its first half.
const MAX_GROWTH: f64 = 1.5;

/// Isolates the simulation: it gets only a loopback network, and its own hosts file.
const ISOLATE: &str = r#"ip link set lo up && mount --bind "$0" /etc/hosts && ulimit -n "$(ulimit -Hn)" && exec "$@""#;

type Figure = (&'static str, fn(&Outcome) -> f64);

const CURVES: [Figure; 3] = [
    ("All Ready, s", |run| run.ready_seconds),
    ("Processor time, s", |run| run.cpu_seconds),
    ("Peak resident memory, MiB", |run| run.peak_mib),
];

pub async fn measure(sizes: &[u32], setup: Setup, picture: Option<&Path>) -> Result<String> {
    let mut runs = Vec::new();
    for &clusters in sizes {
        let run = simulate(clusters, setup).await?;
        println!("{run:.1?}");
        runs.push(run);
    }
    let mut rows = vec![
        row("Clusters", &runs, |run| run.clusters.to_string()),
        row("Topics", &runs, |run| run.topics.to_string()),
        row("Connectors", &runs, |run| run.connectors.to_string()),
    ];
    let restart: [Figure; 2] = [
        ("Restart: idle after, s", |run| run.restart_seconds),
        ("Restart: peak resident memory, MiB", |run| {
            run.restart_peak_mib
        }),
    ];
    for (title, value) in CURVES.into_iter().chain(restart) {
        rows.push(row(title, &runs, |run| format!("{:.1}", value(run))));
    }
    rows.push(row("Restart: writes", &runs, |run| {
        run.restart_writes.to_string()
    }));

    let panels = CURVES.map(|(title, value)| Panel {
        title,
        points: runs
            .iter()
            .map(|run| (number(run.clusters), value(run)))
            .collect(),
    });
    if let Some(picture) = picture {
        chart::draw(picture, "clusters, each with ten topics", &panels)?;
    }
    let last = runs.last().context("no size was given")?;
    let growth = panels.iter().filter_map(|panel| {
        let (title, growth) = (panel.title.rsplit_once(',')?.0, growth(&panel.points)?);
        let target = format!(
            "{title}: linear (the second half grows {growth:.2} times as fast as the first)"
        );
        Some((target, growth <= MAX_GROWTH))
    });
    let targets = page::targets(growth.chain([
        (
            "a restart writes nothing".to_owned(),
            runs.iter().all(|run| run.restart_writes == 0),
        ),
        (
            format!("a restart is idle within {MAX_RESTART_SECONDS} s"),
            last.restart_seconds <= MAX_RESTART_SECONDS,
        ),
    ]));
    Ok(format!("{}\n{targets}", page::table(&rows)))
}

/// Returns the slope after the middle point, divided by the slope before it.
fn growth(points: &[(f64, f64)]) -> Option<f64> {
    let [first, _, .., last] = points else {
        return None;
    };
    let middle = &points[points.len() / 2];
    let slope = |from: &(f64, f64), to: &(f64, f64)| (to.1 - from.1) / (to.0 - from.0);
    Some(slope(middle, last) / slope(first, middle))
}

async fn simulate(clusters: u32, setup: Setup) -> Result<Outcome> {
    let setup = setup.to_possible_value().context("the name of the setup")?;
    let hosts = tempfile::NamedTempFile::new()?;
    let output = Command::new("unshare")
        .args(["--net", "--mount", "bash", "-c", ISOLATE])
        .arg(hosts.path())
        .arg(std::env::current_exe()?)
        .args(["--simulate", &clusters.to_string()])
        .args(["--setup", setup.get_name()])
        .env("RIVVEN_HOSTS", hosts.path())
        .stdout(Stdio::piped())
        .spawn()?
        .wait_with_output()
        .await?;
    ensure!(
        output.status.success(),
        "the simulation of {clusters} clusters failed: {}",
        output.status
    );
    Ok(serde_json::from_slice(&output.stdout)?)
}
