//! `kubectl rivven raft`: the Raft leader and voters of a cluster, as the operator reports them.

use std::fmt::Write;
use std::process::ExitCode;

use anstyle::Style;
use kube::ResourceExt;
use rivven_operator::annotations;
use rivven_operator::broker::capabilities::ANNOTATION;
use rivven_operator::broker::capabilities_of;
use rivven_operator::names;
use serde::Serialize;
use serde_json::Value;

use crate::args::{Format, TableArgs};
use crate::brokers;
use crate::server::{Error, Server, Target, accepted, typed};
use crate::status::overview::{Broker, Cluster, Operator, Overview};
use crate::status::why::Why;
use crate::text::{Cell, json, no_cluster, print, table, width, wrapped};

/// Tells the user where to find the Raft values that the status lacks.
const UNTOLD: &str =
    "The status has neither term nor applied index. Brokers report them at /metrics on port 9090:";

#[derive(Debug, Serialize)]
struct Rafts {
    clusters: Vec<Raft>,
}

/// The Raft state of a cluster.
#[serde_with::skip_serializing_none]
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Raft {
    namespace: String,
    name: String,
    /// Whether the broker runs standalone, without Raft.
    alone: bool,
    version: Option<String>,
    /// Whether the brokers have formed a cluster.
    formed: bool,
    leader: Option<u32>,
    members: Vec<Member>,
    #[serde(flatten)]
    why: Why,
}

/// A broker and its Raft membership.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Member {
    /// Whether the broker is a voter. `None`: the status does not show it.
    #[serde(skip_serializing_if = "Option::is_none")]
    votes: Option<bool>,
    #[serde(flatten)]
    broker: Broker,
}

impl Raft {
    fn of(cluster: Cluster, alone: bool, formed: bool) -> Self {
        // In a Ready cluster, every member is a ready voter. A broker that is not ready has therefore
        // left the cluster.
        let is_ready = cluster.phase.as_deref() == Some("Ready");
        let leader = cluster
            .brokers
            .iter()
            .find(|broker| broker.leader)
            .map(|broker| broker.ordinal);
        let member = |broker: Broker| Member {
            votes: is_ready.then_some(broker.ready),
            broker,
        };
        Self {
            namespace: cluster.namespace,
            name: cluster.name,
            alone,
            version: cluster.version,
            formed,
            leader: leader.filter(|_| !alone),
            members: if alone {
                Vec::new()
            } else {
                cluster.brokers.into_iter().map(member).collect()
            },
            why: cluster.why,
        }
    }

    fn draw(&self) -> String {
        let strong = Style::new().bold();
        let title = format!("{strong}{}{strong:#} in {}: ", self.name, self.namespace);
        if self.alone {
            let version = self
                .version
                .as_ref()
                .map_or_else(String::new, |version| format!(" {version}"));
            return format!("{title}Rivven{version} runs alone, so there is no Raft to show.\n");
        }
        let mut screen = match self.leader {
            Some(leader) => format!("{title}broker {leader} leads\n"),
            None if self.formed => format!("{title}no broker is known to lead\n"),
            None => format!("{title}its brokers have not formed a cluster yet\n"),
        };
        if self.members.iter().any(|member| member.votes.is_none()) {
            screen.push_str(&wrapped("  ", &self.why.message, width()));
            screen.push_str(&wrapped(
                "  ",
                "Voters and learners are shown only when the cluster is Ready.",
                width(),
            ));
        }
        if !self.members.is_empty() {
            let rows: Vec<_> = self.members.iter().map(Member::cells).collect();
            let _ = write!(
                screen,
                "\n{}",
                table(
                    2,
                    &["BROKER", "LEADS", "VOTES", "READY", "WAITS FOR"],
                    &rows,
                    width()
                )
            );
        }
        screen
    }
}

impl Member {
    fn cells(&self) -> Vec<Cell> {
        let yes = |holds: bool| if holds { "yes" } else { "no" };
        vec![
            self.broker.ordinal.to_string().into(),
            yes(self.broker.leader).into(),
            self.votes.map_or("unknown", yes).into(),
            yes(self.broker.ready).into(),
            self.broker.waits().into(),
        ]
    }
}

/// Runs the command. Exit code 0: each cluster has a leader or runs standalone; 1: a cluster has no
/// leader; 2: unknown.
pub async fn run(args: &TableArgs, target: &Target) -> Result<ExitCode, Error> {
    let server = Server::connect(target).await?;
    let name = args.name.as_deref();
    let (clusters, sets) = tokio::join!(
        server.clusters(Some(&server.namespace), name),
        brokers::stateful_sets(&server, Some(&server.namespace), name)
    );
    let (clusters, sets) = (clusters?, sets?);
    let rafts = Rafts {
        clusters: clusters
            .iter()
            .filter_map(|object| raft(object, &sets))
            .collect(),
    };
    let has_leader = |raft: &Raft| raft.alone || raft.leader.is_some();
    let shown = match args.output {
        Some(Format::Json) => json(&rafts)?,
        None if rafts.clusters.is_empty() => no_cluster(Some(&server.namespace)),
        None => draw(&rafts.clusters),
    };
    print(&shown)?;
    Ok(ExitCode::from(u8::from(
        !rafts.clusters.iter().all(has_leader),
    )))
}

fn draw(rafts: &[Raft]) -> String {
    let (alone, others): (Vec<&Raft>, Vec<&Raft>) = rafts.iter().partition(|raft| raft.alone);
    let mut screen: String = alone.into_iter().map(Raft::draw).collect();
    for raft in &others {
        screen.push_str(if screen.is_empty() { "" } else { "\n" });
        screen.push_str(&raft.draw());
    }
    if let Some(raft) = others.first() {
        screen.push('\n');
        screen.push_str(&wrapped("", UNTOLD, width()));
        let ordinal = raft.leader.unwrap_or(0);
        screen.push_str(&wrapped(
            "  ",
            &format!(
                "kubectl port-forward {} 9090",
                names::pod(&raft.name, ordinal)
            ),
            width(),
        ));
    }
    screen
}

fn raft(object: &Value, sets: &brokers::Sets) -> Option<Raft> {
    let cluster = Overview::of(Operator::Unknown, std::slice::from_ref(object), [&[]; 5])
        .clusters
        .pop()?;
    let Ok(typed) = typed(object) else {
        return Some(Raft::of(cluster, false, false));
    };
    let formed = typed.annotations().get(annotations::FORMED.key) == typed.uid().as_ref();
    // The last spec that the operator accepted determines whether the broker runs standalone.
    let in_force = sets
        .get(&cluster.key())
        .and_then(|set| accepted(set, &typed));
    let spec = in_force.as_ref().unwrap_or(&typed.spec);
    let build = typed.annotations().get(ANNOTATION).map(String::as_str);
    let alone =
        capabilities_of(spec.release(), spec.replicas, build).is_ok_and(|able| !able.clustering);
    Some(Raft::of(cluster, alone, formed))
}
