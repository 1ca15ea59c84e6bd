//! Shows `kubectl get rivvenclusters -w`. The tour waits on the same stream, so it misses no short phase, and
//! each row appears below the step that caused it.

use std::collections::BTreeSet;
use std::io::{self, BufRead, BufReader};
use std::process::{Child, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::{Deserializer, Value, json};

use super::kubectl::{CLUSTER, kubectl};

pub(super) const TIMEOUT: Duration = Duration::from_mins(10);
const FIELDS: [&str; 5] = ["phase", "ready", "storage", "reason", "message"];
/// Keeps a row within 120 columns.
const MESSAGE_WIDTH: usize = 63;

/// The watch of one cluster. It ends when it is dropped.
pub(super) struct Watch {
    name: &'static str,
    kubectl: Child,
    objects: Receiver<Value>,
    table: Table,
}

impl Watch {
    pub(super) fn start(name: &'static str) -> Result<Self> {
        let get = CLUSTER
            .kubectl()
            .args(["get", "rivvenclusters", "-w", "--output=json", "-v=6"]);
        let mut get = get
            .arg(format!("--field-selector=metadata.name={name}"))
            .command();
        let mut kubectl = get.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
        let output = BufReader::new(kubectl.stdout.take().context("the output of kubectl")?);
        let mut log = BufReader::new(kubectl.stderr.take().context("the log of kubectl")?);
        let (sender, objects) = channel();
        std::thread::spawn(move || {
            let all = Deserializer::from_reader(output).into_iter::<Value>();
            all.map_while(Result::ok)
                .try_for_each(|object| sender.send(object))
        });
        let watch = Self {
            name,
            kubectl,
            objects,
            table: Table::default(),
        };
        // Only the log tells when the watch has begun. A cluster that is created earlier could pass Pending unseen.
        let has_begun = (&mut log)
            .lines()
            .map_while(Result::ok)
            .any(|line| line.contains("watch=true"));
        ensure!(has_begun, "kubectl cannot watch RivvenClusters");
        std::thread::spawn(move || io::copy(&mut log, &mut io::sink()));
        println!("{}", row(FIELDS).to_uppercase());
        Ok(watch)
    }

    /// Prints each status up to the first for which `holds` is true, and returns that one.
    fn until(&mut self, what: &str, holds: impl Fn(&Value) -> bool) -> Result<Value> {
        let began = Instant::now();
        loop {
            let object = self
                .objects
                .recv_timeout(TIMEOUT.saturating_sub(began.elapsed()));
            let status =
                object.with_context(|| format!("{} did not report {what}", self.name))?["status"]
                    .take();
            if let Some(row) = self.table.add(&status) {
                println!("{row}");
            }
            if holds(&status) {
                return Ok(status);
            }
        }
    }

    pub(super) fn until_phase(&mut self, phase: &str) -> Result<Value> {
        self.until(phase, |status| status["phase"] == phase)
    }

    /// Changes the spec, and waits until the status for that change has this reason.
    pub(super) fn change(&mut self, what: &str, spec: &Value, reason: &str) -> Result<Value> {
        println!("==> {what}: {spec}");
        self.table.printed.clear();
        let patch = format!("--patch={}", json!({ "spec": spec }));
        let output = "--output=jsonpath={.metadata.generation}";
        let generation: u64 = kubectl(&[
            "patch",
            "rivvencluster",
            self.name,
            "--type=merge",
            &patch,
            output,
        ])?
        .parse()?;
        self.until(reason, |status| {
            status["observedGeneration"] == generation && status["reason"] == reason
        })
    }

    /// Checks that the rows show all brokers as ready before each restart.
    pub(super) fn ensure_ready_between_restarts(&self, brokers: usize) -> Result<()> {
        let shown = self.table.restarts_while_ready(brokers);
        ensure!(
            shown >= brokers,
            "{} was {brokers}/{brokers} before only {shown} restarts",
            self.name
        );
        Ok(())
    }

    pub(super) fn ensure_shown(&self, phases: &[&str]) -> Result<()> {
        for phase in phases {
            ensure!(
                self.table.phases.iter().any(|it| it == phase),
                "{} was never {phase}",
                self.name
            );
        }
        Ok(())
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        // Ignore the error if the watch has already exited: it must not hide the demo's result.
        let _ = self.kubectl.kill().and_then(|()| self.kubectl.wait());
    }
}

/// Has fixed columns, because kubectl widens its own whenever a longer value arrives.
#[derive(Default)]
struct Table {
    phases: Vec<String>,
    /// The rows of the current step and phase.
    printed: BTreeSet<String>,
    last: String,
    /// The column READY of each printed row that announces a restart.
    ready_at_restarts: Vec<Value>,
}

impl Table {
    /// Returns the row of a status, unless it repeats one.
    fn add(&mut self, status: &Value) -> Option<String> {
        let phase = status["phase"].as_str()?;
        if self.phases.last().is_none_or(|last| last != phase) {
            self.phases.push(phase.to_owned());
            self.printed.clear();
        }
        let row = row(FIELDS.map(|field| status[field].as_str().unwrap_or_default()));
        if row == self.last || !self.printed.insert(row.clone()) {
            return None;
        }
        self.last.clone_from(&row);
        if status["reason"] == "RevisionOutdated" {
            self.ready_at_restarts.push(status["ready"].clone());
        }
        Some(row)
    }

    fn restarts_while_ready(&self, brokers: usize) -> usize {
        let all = format!("{brokers}/{brokers}");
        self.ready_at_restarts
            .iter()
            .filter(|it| **it == all)
            .count()
    }
}

fn row([phase, ready, storage, reason, message]: [&str; 5]) -> String {
    let message = if message.chars().count() > MESSAGE_WIDTH {
        format!("{message:.*}…", MESSAGE_WIDTH - 1)
    } else {
        message.to_owned()
    };
    format!("    {phase:14}{ready:7}{storage:9}{reason:22} {message}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_printed_restart_with_all_brokers_ready_counts() {
        let mut table = Table::default();
        for (ready, reason, message, count) in [
            ("3/3", "RevisionOutdated", "broker 2", 1),
            ("2/3", "RevisionOutdated", "broker 1", 1),
            ("3/3", "HandingOver", "broker 1", 1),
            ("3/3", "RevisionOutdated", "broker 2", 1),
            ("3/3", "RevisionOutdated", "broker 1", 2),
        ] {
            table.add(&json!({ "phase": "Upgrading", "ready": ready, "reason": reason, "message": message }));
            assert_eq!(table.restarts_while_ready(3), count);
        }
    }

    #[test]
    fn rows_are_aligned_and_repeat_only_after_another_phase() {
        let mut table = Table::default();
        assert_eq!(table.add(&Value::Null), None);
        for (phase, reason, is_printed) in [
            ("Ready", "AsWanted", true),
            ("Ready", "AsWanted", false),
            ("Upgrading", "A", true),
            ("Upgrading", "B", true),
            ("Upgrading", "A", false),
            ("Ready", "AsWanted", true),
        ] {
            let row =
                table.add(&json!({ "phase": phase, "reason": reason, "message": "ä".repeat(99) }));
            assert_eq!(
                row.map(|row| row.chars().count()),
                is_printed.then_some(120)
            );
        }
    }
}
