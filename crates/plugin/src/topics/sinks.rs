//! Finds the sinks that use a consumer group. They do not join it, so only Kubernetes knows them.

use anyhow::{Result, bail, ensure};
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use kube::api::{Api, ListParams};
use rivven_contract::pattern;
use rivven_fsm::connect::Subscription;
use rivven_operator::api::RivvenConnect;
use rivven_operator::k8s::jobs::has_exited;
use rivven_operator::names;
use serde_json::Value;

use super::access::{Access, Dependents};
use crate::server::{Error, Server, name_of, namespace_of};
use crate::sources::runs;
use crate::text::{plain, say};

/// A sink as raw JSON, so that a malformed RivvenConnect, whose workers keep running, counts too.
struct Sink {
    connect: Value,
    spec: Value,
}

pub struct Sinks {
    found: Vec<Sink>,
    /// The entries of `allowedNamespaces` whose connects the caller may not list.
    unread: Vec<String>,
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

impl Sinks {
    /// Fails if a sink of the group runs or is about to, because its next commit would undo a move.
    pub async fn stopped(access: &Access, group: &str) -> Result<Self> {
        let sinks = Self::of(access, Some(group)).await?;
        for sink in &sinks.found {
            sink.ensure_stopped(&access.server).await?;
        }
        Ok(sinks)
    }

    /// Fails if a sink names the group. Without its offsets, even a stopped one would skip or repeat records.
    pub async fn none(access: &Access, group: &str) -> Result<Self> {
        let sinks = Self::of(access, Some(group)).await?;
        if let Some(sink) = sinks.found.first() {
            bail!(
                "sink {} of {} uses this group; first remove the sink, or give it another consumerGroup",
                sink.name(),
                access.name_of_dependent(&sink.connect)
            );
        }
        Ok(sinks)
    }

    /// The sinks of one group, or of all.
    pub async fn of(access: &Access, group: Option<&str>) -> Result<Self, Error> {
        let Dependents {
            found: connects,
            unread,
        } = access.dependents::<RivvenConnect>().await?;
        let mut found = Vec::new();
        for connect in &connects {
            let sinks = items(&connect["spec"]["sinks"])
                .filter(|it| group.is_none_or(|group| it["consumerGroup"] == group));
            found.extend(sinks.map(|spec| Sink {
                connect: connect.clone(),
                spec: spec.clone(),
            }));
        }
        Ok(Self { found, unread })
    }

    /// Tells the user where sinks may have been overlooked.
    pub fn name_unread(&self) -> std::io::Result<()> {
        if self.unread.is_empty() {
            return Ok(());
        }
        say(&format!(
            "You may not list the sinks in these allowedNamespaces: {}.",
            plain(&self.unread.join(", "))
        ))
    }

    /// The group of each enabled sink, with each of these topics that it reads.
    pub fn reading<'a>(&'a self, topics: &'a [String]) -> Vec<(&'a str, &'a String)> {
        let mut pairs = Vec::new();
        for Sink { spec, .. } in self.found.iter().filter(|it| it.spec["enabled"] != false) {
            let group = spec["consumerGroup"].as_str().unwrap_or_default();
            let named: Vec<_> = items(&spec["topics"])
                .filter_map(Value::as_str)
                .map(str::to_owned)
                .collect();
            let subscription = Subscription::new(group, &named, spec["deadLetterTopic"].as_str());
            pairs.extend(
                topics
                    .iter()
                    .filter(|it| subscription.reads(it))
                    .map(|it| (group, it)),
            );
        }
        pairs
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
        let namespace = namespace_of(&self.connect);
        ensure!(
            self.spec["enabled"] == false || self.connect["spec"]["replicas"] == 0,
            "sink {name} of {connect} uses this group. Stop it first with enabled: false, or stop all connectors of {connect}: kubectl -n {namespace} scale rivvenconnect {connect} --replicas=0"
        );
        let workers = ListParams::default().labels(&format!("{}={connect}", names::CONNECT));
        let pods = Api::<Pod>::namespaced(server.client.clone(), namespace);
        for pod in pods.list(&workers).await.map_err(Error::from)? {
            if !has_exited(&pod) && runs(&pod, &format!("sink/{name}")) {
                let pod = pod.name_any();
                bail!(
                    "sink {name} of {connect} still runs. Unless {connect} is paused, its pod ends soon: kubectl -n {namespace} wait --for=delete pod/{pod}"
                );
            }
        }
        Ok(())
    }
}
