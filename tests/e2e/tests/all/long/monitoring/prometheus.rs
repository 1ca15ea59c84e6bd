//! A Prometheus with the shipped rules. Like the test, it runs in the cluster's network namespace.

use std::fs;
use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use rivven_e2e::{variable, wait};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::process::{Child, Command};

const ADDRESS: &str = "127.0.0.1:9095";

pub(super) struct Prometheus {
    _process: Child,
    _folder: TempDir,
    url: String,
}

fn program(name: &str) -> Result<Command> {
    let mut command = Command::new(format!("{}/{name}", variable("RIVVEN_E2E_PROMETHEUS")?));
    command.stdin(Stdio::null()).kill_on_drop(true);
    Ok(command)
}

impl Prometheus {
    pub(super) fn start(mut jobs: Vec<Value>) -> Result<Self> {
        jobs.push(json!({ "job_name": "itself", "static_configs": [{ "targets": [ADDRESS] }] }));
        let rules = format!(
            "{}/deploy/monitoring/rules.yaml",
            variable("RIVVEN_E2E_ROOT")?
        );
        let global = json!({ "scrape_interval": "10s", "evaluation_interval": "10s" });
        let config = json!({ "global": global, "rule_files": [rules], "scrape_configs": jobs });
        let folder = tempfile::tempdir()?;
        let file = folder.path().join("prometheus.json");
        fs::write(&file, config.to_string())?;
        let process = program("prometheus")?
            .arg(format!("--config.file={}", file.display()))
            .arg(format!("--storage.tsdb.path={}", folder.path().display()))
            .arg(format!("--web.listen-address={ADDRESS}"))
            .arg("--log.level=warn")
            .spawn()?;
        Ok(Self {
            _process: process,
            _folder: folder,
            url: format!("http://{ADDRESS}"),
        })
    }

    /// Returns a line for each series whose value is a number.
    pub(super) async fn query(&self, query: &str) -> Result<Vec<String>> {
        let output = program("promtool")?
            .args(["query", "instant", &self.url, query])
            .output()
            .await?;
        let error = String::from_utf8(output.stderr)?;
        ensure!(!error.contains("bad_data"), "{query}: {error}");
        let printed = String::from_utf8(output.stdout)?;
        let lines = printed
            .lines()
            .filter(|it| !it.is_empty() && !it.contains("=> NaN"));
        Ok(lines.map(str::to_owned).collect())
    }

    /// Waits until a query returns data, and returns one of its series.
    pub(super) async fn has(&self, query: &str) -> Result<String> {
        wait::until(query, || async { Ok(self.query(query).await?.pop()) }).await
    }

    pub(super) async fn equals(&self, query: &str, expected: usize) -> Result<()> {
        let equal = self.has(&format!("{query} == {expected}")).await;
        let found = self.query(query).await?;
        println!("{query}: expected {expected}, found {found:?}");
        equal.map(drop).with_context(|| format!("found {found:?}"))
    }
}
