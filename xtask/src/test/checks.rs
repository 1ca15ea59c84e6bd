//! The checks of the repository's files: format, lints, licences, charts and alerts.

use std::fs;

use anyhow::{Result, bail};

use super::programs;
use super::tally::{ONE, Part, Tally};
use crate::manual::blocks;
use crate::shell::program;
use crate::{checkout, generate, paths, tools};

pub(super) const PARTS: [Part; 7] = [
    ("format", || {
        let format = program("cargo").args(["fmt", "--all", "--check"]);
        format.dir(paths::root()).show().map(|()| ONE)
    }),
    ("clippy", clippy),
    ("licences and dependencies", || {
        cargo_deny(&["bans", "licenses", "sources"]).map(|()| ONE)
    }),
    ("shell scripts", shell_scripts),
    ("Python types", python_types),
    ("chart and manifests", chart),
    ("alerts and dashboards", monitoring),
];

fn clippy() -> Result<Tally> {
    // The first leaves out the test programs that `cargo test` does not run, and cargo ignores the second beside it.
    for targets in ["--all-targets", "--test=*"] {
        checkout::cargo("clippy")
            .args(["--quiet", targets])
            .args(programs::long_options(&programs::all()?))
            .args(["--", "--deny=warnings"])
            .show()?;
    }
    Ok(ONE)
}

fn python_types() -> Result<Tally> {
    program(tools::python()?)
        .args(["-m", "mypy", "--strict", "--cache-dir"])
        .arg(paths::cache()?.join("mypy"))
        .args(["published.py", "campaign/clients.py", "examples/orders.py"])
        .arg(paths::root().join("crates/worker/tests/servers/support/lake.py"))
        .arg(paths::root().join("tests/e2e/tests/all/long/alone/restarts/applications.py"))
        .dir(paths::root().join("crates/proxy/tests/servers"))
        .show()
        .map(|()| ONE)
}

fn cargo_deny(checks: &[&str]) -> Result<()> {
    let deny = program(tools::cargo_deny()?).args(["--log-level", "error", "check"]);
    deny.args(checks).dir(paths::root()).show()
}

/// Not a part of the tests, because its result depends on the day and on the internet.
pub(crate) fn advisories() -> Result<()> {
    cargo_deny(&["advisories"])
}

fn shell_scripts() -> Result<Tally> {
    let check = r#""$0" --severity=warning --external-sources --source-path=SCRIPTDIR .ci/run tests/*/*.sh"#;
    program("sh")
        .args(["-c", check])
        .arg(tools::shellcheck()?)
        .dir(paths::root())
        .show()
        .map(|()| ONE)
}

fn chart() -> Result<Tally> {
    let charts =
        ["rivven-operator", "rivven"].map(|chart| paths::root().join("charts").join(chart));
    program(tools::helm()?)
        .args(["lint", "--strict"])
        .args(charts)
        .show()?;
    generate::manifests_are_current(true)?;
    Ok(ONE + ONE)
}

/// Runs the values and commands of `docs/run/monitoring.md` verbatim. They test every alert and the
/// query of every panel.
fn monitoring() -> Result<Tally> {
    let (root, prometheus, helm) = (paths::root(), tools::prometheus()?, tools::helm()?);
    let manual = fs::read_to_string(root.join("docs/run/monitoring.md"))?;
    let (values, commands) = (blocks(&manual, "yaml"), blocks(&manual, "bash"));
    let file = paths::cache()?.join("monitoring-values.yaml");
    fs::write(&file, values.concat())?;
    let rendered = program(helm).args([
        "template",
        "rivven-operator",
        "charts/rivven-operator",
        "--values",
    ]);
    let rendered = rendered
        .arg(file)
        .args(["--kube-version", "1.28.0", "--namespace", "elsewhere"])
        .dir(&root)
        .read()?;
    for kind in [
        "ServiceMonitor",
        "PodMonitor",
        "PrometheusRule",
        "dashboard",
    ] {
        if !rendered.contains(kind) {
            bail!("the values of docs/run/monitoring.md make no {kind}");
        }
    }
    if rendered.contains("namespace: rivven-system") {
        bail!("an alert of the chart lacks the namespace of its release");
    }
    if !rendered.contains(r#"rivven_operator_leader{namespace=~"elsewhere|"}"#) {
        bail!("the chart's alerts do not select the operator of their release");
    }
    let path = format!("{}:{}", prometheus.display(), std::env::var("PATH")?);
    for command in &commands {
        program("bash")
            .args(["-euc", command])
            .env("PATH", &path)
            .dir(&root)
            .show()?;
    }
    Ok(Tally {
        passed: 1 + commands.len(),
        ..Tally::default()
    })
}
