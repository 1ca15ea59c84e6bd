//! The program under test.

use std::net::SocketAddr;
use std::process::Command;

use rivven_broker_client::redact::without_named_secrets;
use rustix::process::Signal;
use serde_json::{Value, json};
use tempfile::NamedTempFile;

use super::broker::Broker;
use super::process::{Process, address, client, output, until};

/// The environment variables that the worker has in a pod.
const ENVIRONMENT: [(&str, &str); 5] = [
    ("NO_COLOR", "1"),
    ("RUST_LOG", "trace"),
    ("SOURCE_KEY_in_KEY_password", r#"s3\"c'r\x24{e}t@:/?%41"#),
    ("KUBERNETES_SERVICE_HOST", "localhost"),
    ("HOSTNAME", "worker-pod"),
];

pub(crate) struct Worker {
    pub(crate) process: Process,
    health: SocketAddr,
    metrics: SocketAddr,
    file: NamedTempFile,
}

/// A sink as the operator writes it.
pub(crate) fn sink(connector: &str, group: &str, topic: &str, config: &Value) -> Value {
    json!({
        "connector": connector, "topics": [topic], "consumer_group": group,
        "start_offset": "earliest", "offset_commit_interval": 1, "config": config,
    })
}

impl Worker {
    pub(crate) fn source(broker: &Broker, source: &Value) -> Self {
        Self::start(broker, json!({ "sources": { "in": source } }))
    }

    pub(crate) fn sink(broker: &Broker, sink: &Value) -> Self {
        Self::start(broker, json!({ "sinks": { "out": sink } }))
    }

    /// A sink that gets through many retries quickly.
    pub(crate) fn impatient_sink(broker: &Broker, sink: &Value) -> Self {
        let settings = json!({ "retry": { "max_backoff_ms": 10 } });
        Self::start(
            broker,
            json!({ "settings": settings, "sinks": { "out": sink } }),
        )
    }

    /// Waits until the sink has failed more often than it takes to reject three records for status 500.
    pub(crate) async fn keeps_failing(&self) {
        self.reports("out", |it| it["errors_count"].as_u64() > Some(40))
            .await;
    }

    pub(crate) fn start(broker: &Broker, config: Value) -> Self {
        Self::with_environment(broker, config, &[])
    }

    pub(crate) fn with_environment(
        broker: &Broker,
        mut config: Value,
        variables: &[(&str, &str)],
    ) -> Self {
        let (health, metrics) = (address(), address());
        let listener =
            |at: SocketAddr| json!({ "enabled": true, "address": at.ip(), "port": at.port() });
        config["version"] = json!("1.0");
        if config["broker"].is_null() {
            // The test and its other workers have the same address, which gets 100 connections.
            config["broker"] =
                json!({ "bootstrap_servers": [broker.address], "max_connections": 24 });
        }
        let retry = |name: &str, default| {
            config["settings"]["retry"][name]
                .as_u64()
                .unwrap_or(default)
        };
        config["settings"] = json!({
            "topic": { "auto_create": true, "default_partitions": 1, "default_replication_factor": 1 },
            "retry": {
                "max_retries": retry("max_retries", 10),
                "initial_backoff_ms": retry("initial_backoff_ms", 100),
                "max_backoff_ms": retry("max_backoff_ms", 500),
            },
            "health": listener(health),
            "metrics": listener(metrics),
        });
        let file = NamedTempFile::new().unwrap();
        std::fs::write(&file, format!("{config:#}")).unwrap();
        let program = std::env::var_os("RIVVEN_WORKER");
        let mut command =
            Command::new(program.unwrap_or(env!("CARGO_BIN_EXE_rivven-worker").into()));
        command
            .env_clear()
            .envs(ENVIRONMENT)
            .envs(variables.iter().copied())
            .arg("--config")
            .arg(file.path())
            .arg("run");
        Self {
            process: Process::start(command, Signal::KILL),
            health,
            metrics,
            file,
        }
    }

    /// Kills the worker unless it has ended, and starts it with other settings of the source `in`.
    pub(crate) fn edit(&mut self, settings: &Value) {
        self.process.kill();
        let mut config: Value =
            serde_json::from_slice(&std::fs::read(&self.file).unwrap()).unwrap();
        for (name, value) in settings.as_object().unwrap() {
            config["sources"]["in"]["config"][name] = value.clone();
        }
        std::fs::write(&self.file, format!("{config:#}")).unwrap();
        self.process.restart();
    }

    /// A command that runs beside the worker, as with `kubectl exec`.
    pub(crate) fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_rivven-worker"));
        command.env_clear().envs(ENVIRONMENT);
        command.arg("-c").arg(self.file.path()).args(arguments);
        command
    }

    /// Returns the exit code and the output of [`Self::command`].
    pub(crate) async fn exec(&self, arguments: &[&str]) -> (i32, String) {
        let mut command = self.command(arguments);
        let output = tokio::task::spawn_blocking(move || command.output());
        let output = output.await.unwrap().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        (output.status.code().unwrap(), text)
    }

    pub(crate) async fn get(&self, path: &str) -> (u16, String) {
        let address = if path == "/metrics" {
            self.metrics
        } else {
            self.health
        };
        let response = until(path, async || {
            client()
                .get(format!("http://{address}{path}"))
                .send()
                .await
                .ok()
        })
        .await;
        (response.status().as_u16(), response.text().await.unwrap())
    }

    /// Waits until a connector's entry in `/health` meets a condition.
    pub(crate) async fn reports(&self, name: &str, condition: impl Fn(&Value) -> bool) -> Value {
        let report = until(&format!("a report of {name}"), async || {
            let health: Value = serde_json::from_str(&self.get("/health").await.1).unwrap();
            let mut all = ["sources", "sinks"]
                .iter()
                .flat_map(|role| health[role].as_array().unwrap());
            all.find(|report| report["name"] == name && condition(report))
                .cloned()
        })
        .await;
        // The operator redacts what follows `password:`, so advice that ends with that word would hide the cause.
        let error = report["last_error"].as_str().unwrap_or_default();
        let advice = error.split(": ").next().unwrap_or_default();
        if advice != error {
            let message = format!("{advice}: cause");
            assert_eq!(without_named_secrets(&message), message);
        }
        report
    }

    pub(crate) async fn running(&self, name: &str) {
        self.reports(name, |report| report["status"] == "running")
            .await;
    }

    pub(crate) async fn processed(&self, name: &str, count: u64) {
        self.reports(name, |report| {
            assert_ne!(report["status"], "failed");
            report["events_processed"].as_u64() >= Some(count)
        })
        .await;
    }

    /// Waits until a source stops at missing changes, and runs the command that it names as
    /// `kubectl exec` would. Returns the cause.
    pub(crate) async fn start_over(&self, name: &str) -> String {
        let error = |report: &Value| report["last_error"].as_str().unwrap_or("").to_owned();
        let report = self
            .reports(name, |report| {
                report["status"] == "unhealthy"
                    && error(report).contains("to continue without them, run")
            })
            .await;
        let error = error(&report);
        let [_, command, cause] = error.split('`').collect::<Vec<_>>()[..] else {
            panic!("{error}")
        };
        assert!(cause.ends_with(report["changes_missing"].as_str().unwrap()));
        assert!(command.starts_with("kubectl exec "), "{command}");
        let mut words = command.split_once(" worker-pod -- ").unwrap().1.split(' ');
        let mut program = Command::new(words.next().unwrap());
        output(program.args(words).env_clear().envs(ENVIRONMENT));
        cause.to_owned()
    }

    /// Waits for a state, and checks the error that caused it.
    pub(crate) async fn assert_error(&self, name: &str, state: &str, text: &str) {
        let report = self
            .reports(name, |report| {
                report["status"] == state && report["errors_count"] != 0
            })
            .await;
        assert!(
            report["last_error"].as_str().unwrap().contains(text),
            "{report}"
        );
    }
}
