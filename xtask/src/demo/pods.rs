//! What the tour does differently for containers and for processes.

use std::fs;

use anyhow::{Context, Result};
use clap::ValueEnum;

use super::kubectl::{CLUSTER, field, kubectl};
use crate::checkout;
use crate::shell::program;

#[derive(Clone, Copy, PartialEq, ValueEnum)]
pub(crate) enum Pods {
    /// With a real kubelet. That needs root and x86-64 Debian.
    Containers,
    /// As processes of the current user, on any Linux.
    Processes,
}

impl Pods {
    /// Uses the operator's program as a client of the cluster `quickstart`.
    pub(super) fn exchange(self, args: &[&str]) -> Result<String> {
        let client = match self {
            Self::Containers => CLUSTER
                .kubectl()
                .args([
                    "--namespace=rivven-system",
                    "exec",
                    "deployment/rivven-operator",
                    "--",
                ])
                .args([
                    "/rivven-operator",
                    "exchange",
                    "--broker=rivven-quickstart.default.svc:9292",
                ]),
            Self::Processes => {
                let address = fs::read_to_string(
                    CLUSTER
                        .state()
                        .join("addresses/default/rivven-quickstart-0/9292"),
                )?;
                program(checkout::path("rivven-operator")).args(["exchange", "--broker", &address])
            }
        };
        client.args(args).read()
    }

    /// Sends a signal such as `KILL` to a container. `pod` is `pod/NAME`.
    pub(super) fn kill(self, pod: &str, container: &str, signal: &str) -> Result<()> {
        let id = field(
            pod,
            &format!("{{.status.containerStatuses[?(@.name=='{container}')].containerID}}"),
        )?;
        match self {
            Self::Containers => CLUSTER
                .script("kill.sh")?
                .args([id, format!("SIG{signal}")])
                .quiet(),
            Self::Processes => {
                let process = id
                    .strip_prefix("process://")
                    .with_context(|| format!("{pod} does not run"))?;
                program("sh")
                    .args(["-c", r#"kill -s "$0" "$1""#, signal, process])
                    .quiet()
            }
        }
    }

    pub(super) fn log(self, pod: &str, container: &str) -> Result<String> {
        match self {
            Self::Containers => kubectl(&["logs", pod, "--container", container]),
            Self::Processes => {
                let folder = field(pod, "pods/{.metadata.name}-{.metadata.uid}")?;
                Ok(fs::read_to_string(
                    CLUSTER.state().join(format!("{folder}/{container}.log")),
                )?)
            }
        }
    }

    /// Prints the first things to check after a failure. It ignores errors, so that the original one is reported.
    pub(super) fn diagnose(self) {
        let kubectl = |line: &str| CLUSTER.kubectl().args(line.split(' '));
        let operator_log = match self {
            Self::Containers => {
                kubectl("-n rivven-system logs deployment/rivven-operator --tail=40")
            }
            Self::Processes => program("tail")
                .args(["-n40", "rivven-operator.log", "node.log"])
                .dir(CLUSTER.state()),
        };
        for command in [
            kubectl("get pods,rivven -A -o wide"),
            kubectl("describe rivvenclusters"),
            operator_log,
        ] {
            let _ = command.show();
        }
        for container in ["forwarder", "producer"] {
            eprint!(
                "{}",
                self.log("pod/producer", container).unwrap_or_default()
            );
        }
    }
}
