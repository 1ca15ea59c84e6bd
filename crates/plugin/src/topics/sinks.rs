//! Finds the sinks that use a consumer group. They do not join it, so only Kubernetes knows them.

use anyhow::{Result, bail, ensure};
use k8s_openapi::api::core::v1::Pod;
use kube::api::ListParams;
use rivven_fsm::pattern;
use rivven_operator::api::RivvenConnect;
use rivven_operator::names;
use serde_json::Value;

use super::access::Access;
use crate::server::{Error, Server, name_of};

/// A sink as raw JSON, so that a malformed RivvenConnect, whose workers keep running, counts too.
struct Sink {
    connect: Value,
    spec: Value,
}

pub struct Sinks {
    found: Vec<Sink>,
    /// The entries of `allowedNamespaces` whose connects the caller may not list.
    pub unread: Vec<String>,
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

impl Sinks {
    /// Fails if a sink of the group runs or is about to, because its next commit would undo a move.
    pub async fn stopped(access: &Access, group: &str) -> Result<Self> {
        let sinks = Self::of(access, group).await?;
        for sink in &sinks.found {
            sink.ensure_stopped(&access.server).await?;
        }
        Ok(sinks)
    }

    async fn of(access: &Access, group: &str) -> Result<Self, Error> {
        let all = ListParams::default();
        let list = |namespace| access.server.list::<RivvenConnect>(namespace, &all);
        let mut connects = list(Some(&access.server.namespace)).await?;
        let mut unread = Vec::new();
        for namespace in
            items(&access.cluster["spec"]["allowedNamespaces"]).filter_map(Value::as_str)
        {
            match list((namespace != names::EVERY_NAMESPACE).then_some(namespace)).await {
                Err(kube::Error::Api(status)) if status.code == 403 => {
                    unread.push(namespace.to_owned());
                }
                listed => connects.extend(listed?),
            }
        }
        let mut found = Vec::new();
        for connect in connects.iter().filter(|it| access.is_cluster_of(it)) {
            let sinks = items(&connect["spec"]["sinks"]).filter(|it| it["consumerGroup"] == group);
            found.extend(sinks.map(|spec| Sink {
                connect: connect.clone(),
                spec: spec.clone(),
            }));
        }
        Ok(Self { found, unread })
    }

    /// Fails if a sink would ignore a move forward in this topic.
    pub fn ensure_may_skip(&self, topic: &str) -> Result<()> {
        for sink in self
            .found
            .iter()
            .filter(|it| it.spec["config"]["layout"] == "tables")
        {
            let mut patterns = items(&sink.spec["topics"]).filter_map(Value::as_str);
            ensure!(
                !patterns.any(|it| pattern::matches(it, topic)),
                "sink {} of {} writes tables, which need every change of {topic}, so it would ignore a move forward; move the group only back",
                sink.name(),
                name_of(&sink.connect)
            );
        }
        Ok(())
    }
}

impl Sink {
    fn name(&self) -> &str {
        self.spec["name"].as_str().unwrap_or_default()
    }

    async fn ensure_stopped(&self, server: &Server) -> Result<()> {
        let name = self.name();
        let connect = name_of(&self.connect);
        let namespace = self.connect["metadata"]["namespace"]
            .as_str()
            .unwrap_or_default();
        ensure!(
            self.spec["enabled"] == false || self.connect["spec"]["replicas"] == 0,
            "sink {name} of {connect} uses this group. Stop it first with enabled: false, or stop all connectors of {connect}: kubectl -n {namespace} scale rivvenconnect {connect} --replicas=0"
        );
        let workers = ListParams::default().labels(&format!("{}={connect}", names::CONNECT));
        for pod in server
            .list::<Pod>(Some(namespace), &workers)
            .await
            .map_err(Error::from)?
        {
            let connectors = pod["metadata"]["annotations"][names::CONNECTORS]
                .as_str()
                .unwrap_or_default();
            let has_ended = matches!(
                pod["status"]["phase"].as_str(),
                Some("Succeeded" | "Failed")
            );
            if !has_ended
                && connectors
                    .split(',')
                    .any(|it| it.strip_prefix("sink/") == Some(name))
            {
                let pod = name_of(&pod);
                bail!(
                    "sink {name} of {connect} still runs. Unless {connect} is paused, its pod ends soon: kubectl -n {namespace} wait --for=delete pod/{pod}"
                );
            }
        }
        Ok(())
    }
}
