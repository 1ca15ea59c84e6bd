//! Reads the connects of a cluster and their workers, in every namespace that may use it.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{Container, Pod};
use kube::api::ListParams;
use kube::{Api, ResourceExt};
use rivven_fsm::status::Reason;
use rivven_operator::api::{RivvenCluster, RivvenConnect};
use rivven_operator::names;
use serde_json::Value;

use crate::brokers;
use crate::guest::cluster_of;
use crate::server::{Server, name_of, namespace_of};

#[derive(Default)]
pub(super) struct Workers {
    /// The container of each worker, with `NAMESPACE/NAME` of its connect. Unlike a spec, it has the
    /// defaults of a `LimitRange`.
    pub(super) containers: Vec<(String, Container)>,
    /// Each connect, with its `NAMESPACE/NAME`.
    connects: Vec<(String, Value)>,
    /// The namespaces that could not be read.
    pub(super) unread: Vec<String>,
}

impl Workers {
    pub(super) async fn of(server: &Server, cluster: &RivvenCluster, allowed: &[String]) -> Self {
        let mut workers = Self::default();
        let namespaces: BTreeSet<_> = allowed.iter().chain([&server.namespace]).collect();
        for namespace in namespaces {
            let namespace = (namespace != "*").then_some(namespace.as_str());
            if workers.read(server, cluster, namespace).await.is_err() {
                workers
                    .unread
                    .push(namespace.unwrap_or("all namespaces").to_owned());
            }
        }
        workers
    }

    async fn read(
        &mut self,
        server: &Server,
        cluster: &RivvenCluster,
        namespace: Option<&str>,
    ) -> Result<(), kube::Error> {
        let all = ListParams::default();
        for connect in server.list::<RivvenConnect>(namespace, &all).await? {
            let home = namespace_of(&connect);
            if cluster_of(&connect) != (&server.namespace, &cluster.name_any()) {
                continue;
            }
            let name = name_of(&connect);
            let labels = format!("{}={name},{}", names::CONNECT, names::WORKER);
            let pods = Api::<Pod>::namespaced(server.client.clone(), home);
            for pod in pods.list(&all.clone().labels(&labels)).await? {
                if let Some(container) = brokers::container(&pod, names::CONTAINER) {
                    self.containers
                        .push((format!("{home}/{name}"), container.clone()));
                }
            }
            self.connects.push((format!("{home}/{name}"), connect));
        }
        Ok(())
    }

    /// Returns what the conditions of the connects say with this reason.
    pub(super) fn reports(&self, reason: Reason) -> Vec<String> {
        let report = |(name, connect): &(String, Value)| {
            let mut conditions = connect["status"]["conditions"].as_array()?.iter();
            let found = conditions.find(|it| it["reason"] == reason.as_str())?;
            Some(format!(
                "RivvenConnect {name}: {}",
                found["message"].as_str()?
            ))
        };
        self.connects.iter().filter_map(report).collect()
    }
}
