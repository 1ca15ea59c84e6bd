//! `kubectl rivven nodes`: each broker with its pod, its node and its volume.

use std::collections::BTreeMap;
use std::process::ExitCode;

use anstyle::Style;
use chrono::{DateTime, Utc};
use clap::Args;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use rivven_fsm::facts;
use rivven_fsm::status::Reason;
use rivven_operator::k8s::pod::{facts, started_at};
use rivven_operator::names;
use serde::Serialize;

use crate::args::{Format, TableArgs};
use crate::brokers;
use crate::commands::in_namespace;
use crate::server::{Error, Server, Target};
use crate::status::overview::{Broker, Cluster, Operator, Overview};
use crate::text::{Cell, age, json, no_cluster, plain, print, room, tables, width, wrapped};

const HEAD: [&str; 10] = [
    "POD",
    "PHASE",
    "UP FOR",
    "VERSION",
    "REVISION",
    "VOLUME",
    "RESTARTS",
    "NODE",
    "ZONE",
    "WAITS FOR",
];

/// Whose brokers to show.
#[derive(Clone, Debug, Args)]
pub struct NodesArgs {
    #[command(flatten)]
    table: TableArgs,
    /// The brokers of all namespaces.
    #[arg(short = 'A', long, conflicts_with = "namespace")]
    all_namespaces: bool,
}

#[derive(Debug, Serialize)]
struct Nodes {
    brokers: Vec<Row>,
}

#[serde_with::skip_serializing_none]
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct Row {
    namespace: String,
    cluster: String,
    pod: String,
    /// The status as `kubectl get pods` shows it. `None`: there is no pod.
    phase: Option<String>,
    running_since: Option<DateTime<Utc>>,
    revision: Option<Revision>,
    /// Why the container last exited.
    last_exit: Option<String>,
    node: Option<String>,
    zone: Option<String>,
    #[serde(flatten)]
    broker: Broker,
}

/// The zone of each node that the user may read.
type Zones = BTreeMap<String, Option<String>>;

/// Whether a pod is up to date.
#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
enum Revision {
    Current,
    /// The pod has an earlier template, or a user requested its restart.
    ToRestart,
}

impl Row {
    fn of(cluster: &Cluster, broker: Broker) -> Self {
        let pod = names::pod(&cluster.name, broker.ordinal);
        Self {
            namespace: cluster.namespace.clone(),
            cluster: cluster.name.clone(),
            pod,
            broker,
            ..Self::default()
        }
    }

    fn look_at(&mut self, pod: &Pod, wanted: Option<&str>, zones: &Zones) {
        let facts = facts(pod);
        let is_due = |wanted| facts.restart_asked || facts.revision != wanted;
        self.revision = wanted.map(|wanted| {
            if is_due(wanted) {
                Revision::ToRestart
            } else {
                Revision::Current
            }
        });
        self.phase = Some(plain(&phase(pod, &facts)));
        self.running_since = started_at(pod);
        self.broker.restarts = facts.restarts;
        self.last_exit = facts.last_exit.map(|exit| match exit.reason.as_str() {
            "Error" | "" => format!("exit code {}", exit.code),
            reason => plain(reason),
        });
        self.node = brokers::node(pod).cloned();
        self.zone = self
            .node
            .as_ref()
            .and_then(|node| zones.get(node).cloned().flatten());
    }

    /// Whether the broker is ready, or was scaled in and only its volume remains.
    fn is_well(&self) -> bool {
        let leaves = |reason: &str| reason == Reason::ScalingIn.as_str();
        self.broker.ready
            || self.phase.is_none()
                && self
                    .broker
                    .waits_for
                    .as_ref()
                    .is_some_and(|why| leaves(&why.reason))
    }

    fn cells(&self, now: DateTime<Utc>, all_namespaces: bool) -> Vec<Cell> {
        let text = |value: &Option<String>| Cell::from(value.as_deref().unwrap_or("-"));
        let phase = self.phase.as_deref().unwrap_or("-");
        let restarts = self.broker.restarts.to_string();
        let revision = match self.revision {
            Some(Revision::Current) => "current",
            Some(Revision::ToRestart) => "to restart",
            None => "-",
        };
        let (pod, waits) = if all_namespaces {
            (
                format!("{}/{}", self.namespace, self.pod),
                in_namespace(self.broker.waits(), &self.namespace),
            )
        } else {
            (self.pod.clone(), self.broker.waits().to_owned())
        };
        vec![
            pod.into(),
            Cell::styled(
                phase,
                if self.is_well() {
                    Style::new()
                } else {
                    Style::new().bold()
                },
            ),
            age(self.running_since, now).into(),
            text(&self.broker.version),
            revision.into(),
            self.broker.disk().into(),
            self.last_exit
                .as_ref()
                .map_or(restarts.clone(), |why| format!("{restarts}, {why}"))
                .into(),
            text(&self.node),
            text(&self.zone),
            waits.into(),
        ]
    }
}

/// The status as `kubectl get pods` shows it: the reason why a container waits is more useful than
/// the pod's phase.
fn phase(pod: &Pod, facts: &facts::Pod) -> String {
    match &facts.container {
        _ if facts.terminating => "Terminating".to_owned(),
        facts::Container::Waiting { reason, .. } if !reason.is_empty() => reason.clone(),
        _ => pod
            .status
            .as_ref()
            .and_then(|status| status.phase.clone())
            .unwrap_or_else(|| "Unknown".to_owned()),
    }
}

/// Runs the command. Exit code 0: every broker is ready; 1: a broker is not; 2: unknown.
pub async fn run(args: &NodesArgs, target: &Target) -> Result<ExitCode, Error> {
    let server = Server::connect(target).await?;
    let name = args.table.name.as_deref();
    let namespace = (!args.all_namespaces).then_some(server.namespace.as_str());
    let (clusters, pods, sets) = tokio::join!(
        server.clusters(namespace, name),
        brokers::pods(&server, namespace, name),
        brokers::stateful_sets(&server, namespace, name),
    );
    let (clusters, pods, sets) = (clusters?, pods?, sets?);
    let zones = brokers::zones(&server, &pods).await;
    let (mut nodes, mut idle) = (
        Nodes {
            brokers: Vec::new(),
        },
        Vec::new(),
    );
    for cluster in Overview::of(Operator::Unknown, &clusters, [&[]; 5]).clusters {
        let wanted = sets.get(&cluster.key()).and_then(wanted);
        let mut rows = rows(&cluster, &pods, wanted, &zones);
        rows.retain(|row| row.phase.is_some() || !cluster.is_stopped());
        if rows.is_empty() {
            idle.push(cluster);
        }
        nodes.brokers.extend(rows);
    }
    let is_well = idle.iter().all(Cluster::is_stopped) && nodes.brokers.iter().all(Row::is_well);
    let shown = match args.table.output {
        Some(Format::Json) => json(&nodes)?,
        None if nodes.brokers.is_empty() && idle.is_empty() => no_cluster(namespace),
        None => draw(&nodes.brokers, &idle, args.all_namespaces),
    };
    print(&shown)?;
    Ok(ExitCode::from(u8::from(!is_well)))
}

/// `idle`: clusters without a broker.
fn draw(rows: &[Row], idle: &[Cluster], all_namespaces: bool) -> String {
    let now = Utc::now();
    // Omit the last column if no broker waits for anything, which is the usual case.
    let columns = HEAD.len() - usize::from(rows.iter().all(|row| row.broker.waits_for.is_none()));
    let cells = |row: &Row| {
        row.cells(now, all_namespaces)
            .into_iter()
            .take(columns)
            .collect()
    };
    let cells: Vec<Vec<Cell>> = rows.iter().map(cells).collect();
    let mut screen = if rows.is_empty() {
        String::new()
    } else {
        tables(&HEAD[..columns], &cells, room())
    };
    for cluster in idle {
        let Cluster {
            namespace, name, ..
        } = cluster;
        let mut why = if cluster.is_stopped() {
            format!("{name} is stopped. To start it: kubectl rivven start {name}")
        } else {
            format!("{name} has no broker. See why: kubectl rivven status {name}")
        };
        if all_namespaces {
            why = format!("{namespace}/{}", in_namespace(&why, namespace));
        }
        screen.push_str(&wrapped("", &why, width()));
    }
    screen
}

/// The target revision of the pods, once the StatefulSet controller has seen the newest template.
fn wanted(set: &StatefulSet) -> Option<&str> {
    let status = set.status.as_ref()?;
    status
        .update_revision
        .as_deref()
        .filter(|_| status.observed_generation >= set.metadata.generation)
}

/// A row for each broker in the status, and for each pod that the operator has not reported yet.
fn rows(cluster: &Cluster, pods: &[Pod], wanted: Option<&str>, zones: &Zones) -> Vec<Row> {
    let mut rows: BTreeMap<u32, Row> = cluster
        .brokers
        .iter()
        .map(|broker| (broker.ordinal, Row::of(cluster, broker.clone())))
        .collect();
    for pod in pods
        .iter()
        .filter(|pod| pod.metadata.namespace.as_ref() == Some(&cluster.namespace))
    {
        if let Some(ordinal) = names::ordinal(&cluster.name, &pod.name_any()) {
            let unseen = || {
                Row::of(
                    cluster,
                    Broker {
                        ordinal,
                        ..Broker::default()
                    },
                )
            };
            rows.entry(ordinal)
                .or_insert_with(unseen)
                .look_at(pod, wanted, zones);
        }
    }
    rows.into_values().collect()
}
