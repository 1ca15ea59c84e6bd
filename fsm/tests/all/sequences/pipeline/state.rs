//! The true state of a pipeline, and what its worker and Kubernetes do by themselves.

use std::collections::BTreeMap;

use chrono::{DateTime, Utc};
use rivven_fsm::access::PolicySync;
use rivven_fsm::connect::choice::{PatternTimes, Starts};
use rivven_fsm::connect::{Connector, Role, Subscription};
use rivven_fsm::facts::Cluster;

use crate::sequences::workers::connector;

/// The source writes to the first.
pub const TOPICS: [&str; 3] = ["a.1", "a.2", "b.1"];

pub fn source() -> Connector {
    connector("db")
}

pub fn sink(name: &str) -> Connector {
    Connector {
        role: Role::Sink,
        ..connector(name)
    }
}

#[derive(Clone, Copy, PartialEq)]
pub enum Flaw {
    FoundByOperator,
    FoundByWorker,
}

/// The settings of the source, or of the sink, which has `startOffset: latest`.
#[derive(Clone, Default, PartialEq)]
pub struct Entry {
    pub setting: u32,
    pub flaw: Option<Flaw>,
    pub masks: u32,
    pub group: &'static str,
    pub topics: Vec<String>,
}

impl Entry {
    pub fn subscription(&self) -> Subscription<'_> {
        Subscription::new(self.group, &self.topics, None)
    }

    pub fn positions(&self, cluster: usize) -> impl Iterator<Item = Position> {
        let topics = TOPICS
            .into_iter()
            .filter(|it| self.subscription().reads(it));
        topics.map(move |topic| Position {
            cluster,
            group: self.group,
            topic,
        })
    }
}

pub type Entries = BTreeMap<Connector, Entry>;

#[derive(Clone, Default, PartialEq)]
pub struct Spec {
    pub cluster: usize,
    pub replicas: u32,
    pub tls: bool,
    pub is_invalid: bool,
    pub connectors: Entries,
}

impl Spec {
    pub fn sink(&self) -> Option<&Entry> {
        let mut connectors = self.connectors.iter();
        connectors.find_map(|(id, entry)| (id.role == Role::Sink).then_some(entry))
    }
}

/// The configuration of the only worker.
#[derive(Clone, Default, PartialEq)]
pub struct File {
    /// It has only the connectors that run, and no number of replicas.
    pub spec: Spec,
    pub new_topics_since: Option<DateTime<Utc>>,
}

#[derive(Clone, PartialEq)]
pub struct ConfigMap {
    pub accepted: Spec,
    pub times: PatternTimes,
    pub insists_on_tls: bool,
    pub file: Option<File>,
}

#[derive(Clone, PartialEq)]
pub struct Job {
    pub connectors: Entries,
    pub created: DateTime<Utc>,
    pub has_ended: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    pub cluster: usize,
    pub group: &'static str,
    pub topic: &'static str,
}

#[derive(Clone, Copy, Default, PartialEq)]
#[allow(clippy::struct_excessive_bools, reason = "independent faults")]
pub struct Faults {
    pub is_source_secret_unreadable: bool,
    pub is_worker_secret_unreadable: bool,
    pub is_sink_forbidden: bool,
    pub is_sink_stalled: bool,
    pub are_offsets_unknown: bool,
    pub is_job_stuck: bool,
    pub is_job_forbidden: bool,
}

/// The TLS of both clusters.
#[derive(Clone, Copy, Default, PartialEq)]
pub struct BrokerTls {
    pub is_planned: bool,
    pub is_served: bool,
}

#[derive(Clone)]
pub struct Pipeline {
    pub spec: Spec,
    pub disabled: Entries,
    pub generation: i64,
    pub confirmed_move: Option<i64>,
    pub is_paused: bool,
    pub skips_validation: bool,
    pub clusters: [Cluster; 2],
    pub tls: BrokerTls,
    pub login: PolicySync,
    pub faults: Faults,
    pub config_map: Option<ConfigMap>,
    pub deployment: Option<File>,
    pub pod: Option<File>,
    pub job: Option<Job>,
    /// What the last reconcile would write.
    pub desired: Option<ConfigMap>,
    pub starts: Starts,
    /// The time of each record, by cluster and topic. A topic exists once it has one.
    pub records: BTreeMap<(usize, &'static str), Vec<DateTime<Utc>>>,
    pub offsets: BTreeMap<Position, usize>,
    /// The first offsets of groups, until they are checked.
    pub started: Vec<(Position, usize)>,
    /// The end of a topic when a spec first asked that the group reads it, and when that was accepted.
    pub end_when_requested: BTreeMap<Position, usize>,
    pub end_when_accepted: BTreeMap<Position, usize>,
    pub now: DateTime<Utc>,
}

impl Pipeline {
    pub fn accepted(&self) -> Option<&Spec> {
        self.config_map.as_ref().map(|it| &it.accepted)
    }

    pub fn moves(&self) -> bool {
        self.accepted().is_some_and(|it| {
            it.cluster != self.spec.cluster && self.clusters[it.cluster] != Cluster::Missing
        })
    }

    pub fn is_deployed_as_recorded(&self) -> bool {
        self.config_map
            .as_ref()
            .is_some_and(|it| it.file == self.deployment)
    }

    pub fn records(&self, at: Position) -> &[DateTime<Utc>] {
        self.records
            .get(&(at.cluster, at.topic))
            .map_or(&[], Vec::as_slice)
    }

    pub fn has_backlog(&self, at: Position) -> bool {
        self.offsets.get(&at).copied().unwrap_or(0) < self.records(at).len()
    }

    pub fn publish(&mut self, cluster: usize, topic: &'static str) {
        self.records
            .entry((cluster, topic))
            .or_default()
            .push(self.now);
    }

    /// Commits this offset if the topic exists, and the group has none in it.
    pub fn start(&mut self, at: Position, offset: usize) {
        if !self.records(at).is_empty() && !self.offsets.contains_key(&at) {
            self.offsets.insert(at, offset);
            self.started.push((at, offset));
        }
    }

    /// The old pod stops before the new one starts.
    pub fn replace_pod(&mut self) {
        if self.pod.is_none() {
            self.pod.clone_from(&self.deployment);
        } else if self.pod != self.deployment {
            self.pod = None;
        }
    }

    pub fn run_source(&mut self) {
        if let Some(file) = &self.pod
            && file.spec.connectors.contains_key(&source())
        {
            self.publish(file.spec.cluster, TOPICS[0]);
        }
    }

    pub fn run_sink(&mut self) {
        let Some(file) = self.pod.as_ref().filter(|_| !self.faults.is_sink_stalled) else {
            return;
        };
        let (sink, since) = (file.spec.sink(), file.new_topics_since);
        let positions: Vec<_> = sink
            .iter()
            .flat_map(|it| it.positions(file.spec.cluster))
            .collect();
        for at in positions {
            let end = self.records(at).len();
            let is_new = since.is_some() && self.records(at).first().copied() >= since;
            self.start(at, if is_new { 0 } else { end });
            self.offsets.entry(at).and_modify(|it| *it = end);
        }
    }

    pub const fn run_job(&mut self) {
        if let Some(job) = &mut self.job {
            job.has_ended |= !self.faults.is_job_stuck;
        }
    }
}
