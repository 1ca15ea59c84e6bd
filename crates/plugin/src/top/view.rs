//! Collects one screen. Each source can fail by itself, and is asked again for the next screen.

use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};
use rivven_contract::lag;
use rivven_operator::api::{RivvenBackup, RivvenClusterSpec, RivvenConnect};
use serde_json::Value;
use tokio::time::timeout;

use super::traffic::{History, Traffic};
use crate::metrics::Metrics;
use crate::topics::catalog;
use crate::topics::tunnel::Broker;

/// A lost node never answers, and the screen must not keep its old figures meanwhile.
const TIMEOUT: Duration = Duration::from_secs(15);

/// What is `None` is unknown, and `problems` says why.
pub struct View {
    pub name: String,
    pub objects: Option<Objects>,
    pub traffic: Traffic,
    pub offsets: Option<Offsets>,
    pub problems: Vec<String>,
}

/// The statuses of the cluster, and of its connects and backups by their names.
pub struct Objects {
    pub cluster: Value,
    /// `None` if it is malformed.
    pub spec: Option<RivvenClusterSpec>,
    pub connects: Vec<(String, Value)>,
    pub backups: Vec<(String, Value)>,
}

pub struct Offsets {
    pub topics: Vec<String>,
    /// Each group and topic, with its lag.
    pub lags: Vec<(String, String, u64)>,
}

pub struct Watcher {
    broker: Broker,
    history: History,
}

impl Watcher {
    pub fn new(broker: Broker) -> Self {
        Self {
            broker,
            history: History::default(),
        }
    }

    pub async fn look(&mut self) -> View {
        let mut problems = Vec::new();
        let traffic = attempt(&mut problems, self.traffic()).await;
        let offsets = attempt(&mut problems, self.offsets()).await;
        let objects = attempt(&mut problems, self.objects()).await;
        let access = &self.broker.transport.access;
        View {
            name: format!("{}/{}", access.server.namespace, access.cluster_name()),
            objects,
            traffic: traffic.unwrap_or_default(),
            offsets,
            problems,
        }
    }

    async fn traffic(&mut self) -> Result<Traffic> {
        let access = &self.broker.transport.access;
        let metrics = Metrics::scrape(&access.server, access.cluster_name()).await?;
        Ok(self.history.add(Instant::now(), metrics))
    }

    async fn offsets(&mut self) -> Result<Offsets> {
        let topics = catalog::logs(&mut self.broker).await?;
        let mut lags = Vec::new();
        for (group, commits) in catalog::commits(&mut self.broker, None).await? {
            let by_topic = lag::by_topic(&topics, &commits);
            lags.extend(by_topic.map(|(topic, lag)| (group.clone(), topic.to_owned(), lag)));
        }
        Ok(Offsets {
            topics: topics.into_keys().collect(),
            lags,
        })
    }

    async fn objects(&self) -> Result<Objects> {
        let access = &self.broker.transport.access;
        let (cluster, connects, backups) = tokio::try_join!(
            access.server.cluster(access.cluster_name()),
            access.dependents::<RivvenConnect>(),
            access.dependents::<RivvenBackup>(),
        )?;
        let status = |it: &Value| (access.name_of_dependent(it), it["status"].clone());
        Ok(Objects {
            cluster: cluster["status"].clone(),
            spec: serde_json::from_value(cluster["spec"].clone()).ok(),
            connects: connects.found.iter().map(status).collect(),
            backups: backups.found.iter().map(status).collect(),
        })
    }
}

fn attempt<T>(
    problems: &mut Vec<String>,
    source: impl Future<Output = Result<T>>,
) -> impl Future<Output = Option<T>> {
    let answer = timeout(TIMEOUT, Box::pin(source));
    async {
        let late = |_| Err(anyhow!("no answer came within {}s", TIMEOUT.as_secs()));
        let answer = answer.await.unwrap_or_else(late);
        answer
            .inspect_err(|error| problems.push(format!("{error:#}")))
            .ok()
    }
}
