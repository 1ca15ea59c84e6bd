//! The components of an installation: where each runs, how to restart it, and how to detect its start.

use anyhow::Result;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{DeleteParams, ListParams};
use kube::{Api, ResourceExt};
use rivven_e2e::{Place, wait};
use rivven_operator::names;

use super::BROKER;
use super::machine::Process;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    Broker,
    Proxy,
    Trimmer,
    Follower,
    Operator,
}

impl Part {
    pub const ALL: [Self; 5] = [
        Self::Broker,
        Self::Proxy,
        Self::Trimmer,
        Self::Follower,
        Self::Operator,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Self::Broker => "broker",
            Self::Proxy => "tls-proxy",
            Self::Trimmer => "wal-trimmer",
            Self::Follower => "backup",
            Self::Operator => "operator",
        }
    }

    pub fn program(self) -> &'static str {
        match self {
            Self::Broker => "/app",
            Self::Proxy => "/rivven-proxy",
            Self::Trimmer => "/rivven-wal-trimmer",
            Self::Follower => "/rivven-backup",
            Self::Operator => "/rivven-operator",
        }
    }

    /// Returns the component's pod, unless the pod is missing or terminating.
    pub async fn pod(self, place: &Place) -> Result<Option<Pod>> {
        let pods = match self {
            Self::Operator => place.operator()?.pods().await?,
            Self::Follower => {
                let followers =
                    ListParams::default().labels("app.kubernetes.io/component=follower");
                place.api().list(&followers).await?.items
            }
            _ => Vec::from_iter(place.api().get_opt(BROKER).await?),
        };
        let stays = |pod: &Pod| pod.metadata.deletion_timestamp.is_none();
        Ok(pods.into_iter().find(stays))
    }

    /// Finds the component's process in a pod. The pod's status shows a new container up to a second late.
    pub fn process_in(self, pod: &Pod) -> Option<Process> {
        let uid = pod.uid()?;
        Process::running(self.program()).find(|process| process.has("cgroup", &uid))
    }

    pub async fn running(self, place: &Place) -> Result<(Pod, Process)> {
        wait::until(&format!("a process of the {}", self.name()), || async {
            let pod = self.pod(place).await?;
            Ok(pod.and_then(|pod| self.process_in(&pod).map(|process| (pod, process))))
        })
        .await
    }

    /// Kills the component's container, or deletes its pod if it has its own. Returns the old process.
    pub async fn stop(self, place: &Place) -> Result<Process> {
        let (pod, process) = self.running(place).await?;
        let container = match self {
            Self::Broker => names::CONTAINER,
            Self::Proxy | Self::Trimmer => self.name(),
            Self::Follower | Self::Operator => {
                let namespace = pod.namespace().unwrap_or_default();
                Api::<Pod>::namespaced(place.client.clone(), &namespace)
                    .delete(&pod.name_any(), &DeleteParams::default())
                    .await?;
                return Ok(process);
            }
        };
        let id = format!(r#"{{.status.containerStatuses[?(@.name=="{container}")].containerID}}"#);
        let kill =
            format!(r#"tests/cluster/kill.sh "$(kubectl get pod {BROKER} -o 'jsonpath={id}')""#);
        // The kill fails while the pod's status still names the previous container.
        wait::until(&format!("{container} killed"), || async {
            Ok(place.shell(&kill).await.ok())
        })
        .await?;
        Ok(process)
    }
}
