//! Helpers for the `kubectl` commands that the demo uses repeatedly.

use std::io::{BufRead, BufReader};
use std::process::{Child, Stdio};
use std::thread::JoinHandle;

use anyhow::{Context, Result};
use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::paths;

pub(super) const CLUSTER: Cluster = Cluster::Demo;

pub(super) fn kubectl(args: &[&str]) -> Result<String> {
    CLUSTER.kubectl().args(args).dir(paths::root()).read()
}

/// Applies a file, and waits until these objects are Ready.
pub(super) fn apply<const N: usize>(file: &str, objects: [&str; N]) -> Result<()> {
    kubectl(&["apply", "-f", file])?;
    objects
        .into_iter()
        .try_for_each(|object| wait(object, "{.status.phase}=Ready"))
}

pub(super) fn wait(object: &str, holds: &str) -> Result<()> {
    let holds = format!("--for=jsonpath={holds}");
    kubectl(&["wait", object, &holds, "--timeout=10m"]).map(drop)
}

/// Changes the spec, and waits until the change is complete.
pub(super) fn change(object: &str, what: &str, spec: &Value) -> Result<()> {
    println!("==> {what}: {spec}");
    let patch = json!({ "spec": spec }).to_string();
    let generation = "--output=jsonpath={.metadata.generation}";
    let generation = kubectl(&[
        "patch",
        object,
        "--type=merge",
        "--patch",
        &patch,
        generation,
    ])?;
    wait(
        object,
        &format!("{{.status.observedGeneration}}={}", generation.trim()),
    )?;
    wait(object, "{.status.reason}=AsWanted")
}

/// Runs `kubectl get -w` until dropped, and prints each line that differs from the previous line.
pub(super) struct Watch {
    child: Child,
    lines: Option<JoinHandle<Vec<String>>>,
}

impl Watch {
    pub(super) fn start(args: &[&str]) -> Result<Self> {
        let mut get = CLUSTER.kubectl().args(["get", "-w"]).args(args).command();
        let mut child = get.stdout(Stdio::piped()).stderr(Stdio::null()).spawn()?;
        let output = BufReader::new(child.stdout.take().context("the output of kubectl")?);
        let lines = std::thread::spawn(move || {
            let mut lines = Vec::new();
            for line in output.lines().map_while(Result::ok) {
                if lines.last() != Some(&line) {
                    println!("    {line}");
                    lines.push(line);
                }
            }
            lines
        });
        Ok(Self {
            child,
            lines: Some(lines),
        })
    }

    /// Stops the watch, and returns what it has printed.
    pub(super) fn end(&mut self) -> Vec<String> {
        // Ignore the error if the watch has already exited: it must not hide the demo's result.
        let _ = self.child.kill().and_then(|()| self.child.wait());
        let lines = self.lines.take().and_then(|lines| lines.join().ok());
        lines.unwrap_or_default()
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.end();
    }
}
