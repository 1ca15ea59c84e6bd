//! Writes the generated files. One of the operator's tests generates the CRDs and the reference docs,
//! one of the plugin's draws the README's picture, and Helm renders the plain manifests.

use std::fs;

use anyhow::{Result, bail};

use crate::shell::program;
use crate::{checkout, paths, tools};

/// The oldest supported Kubernetes. By default, Helm would assume an even older one.
pub(crate) const OLDEST: &str = "1.28.0";
/// The manifests that install the operator without Helm.
pub(crate) const MANIFESTS: &str = "deploy/operator/operator.yaml";
const MONITORING: &str = "deploy/monitoring/kubernetes.yaml";

/// Writes the generated files, or with `check` fails if one is not current.
pub(crate) fn run(check: bool) -> Result<()> {
    for tests in [
        &["--test=generated_files"][..],
        &["--test=plugin", "readme::the_picture"],
    ] {
        let test = checkout::cargo("test")
            .args(tests)
            .args(["--quiet", "--", "--nocapture"]);
        if check {
            test
        } else {
            test.env("UPDATE_GENERATED", "1")
        }
        .show()?;
    }
    // The manifests come last, because the chart includes the CRDs.
    manifests_are_current(check)
}

/// Writes the plain manifests, or with `check` fails if they are not current.
pub(crate) fn manifests_are_current(check: bool) -> Result<()> {
    for (path, content) in [(MANIFESTS, manifests()?), (MONITORING, monitoring()?)] {
        let file = paths::root().join(path);
        if fs::read_to_string(&file).is_ok_and(|current| current == content) {
            continue;
        }
        if check {
            bail!("stale: {path}\nrun `cargo xtask generate` and commit what it writes");
        }
        fs::write(file, content)?;
        println!("wrote {path}");
    }
    Ok(())
}

const NOTE: &str =
    "# Generated from charts/rivven-operator by `cargo xtask generate`; do not edit.\n";

/// The chart with its defaults, as `helm template` renders it with these arguments.
fn rendered(args: &[&str]) -> Result<String> {
    let chart = program(tools::helm()?).args(["template", "rivven-operator"]);
    let chart = chart.arg(paths::root().join("charts/rivven-operator"));
    chart
        .args([
            "--namespace",
            "rivven-system",
            "--kube-version",
            OLDEST,
            "--skip-tests",
        ])
        .args(args)
        .read()
}

/// Renders the monitors and alert rules for the Prometheus operator.
fn monitoring() -> Result<String> {
    let mut all = NOTE.to_owned();
    for (value, template) in [
        ("serviceMonitor", "servicemonitor"),
        ("podMonitor", "podmonitor"),
        ("prometheusRule", "prometheusrule"),
    ] {
        let (value, template) = (
            format!("metrics.{value}.enabled=true"),
            format!("templates/{template}.yaml"),
        );
        all.push_str(&rendered(&["--set", &value, "--show-only", &template])?);
    }
    // Unlike a Helm release, these manifests do not know in which namespace the operator runs.
    Ok(all.replace(r#"namespace=~"rivven-system|""#, r#"namespace=~".*""#))
}

/// Renders the operator as plain manifests: the chart with its defaults, and the namespace that
/// Helm would create.
fn manifests() -> Result<String> {
    // The CRDs have their own files, but their RBAC roles belong in these manifests.
    let all = [
        rendered(&["--set", "crds.enabled=false"])?,
        rendered(&["--show-only", "templates/roles.yaml"])?,
    ];
    let namespace = "apiVersion: v1\nkind: Namespace\nmetadata:\n  name: rivven-system\n  labels:\n    pod-security.kubernetes.io/enforce: restricted\n";
    Ok(format!("{NOTE}---\n{namespace}{}", all.concat()))
}
