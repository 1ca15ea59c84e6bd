//! Combines the statuses of clusters and their dependent resources. Does no I/O.

use std::collections::BTreeMap;

use chrono::{DateTime, Utc};
use rivven_fsm::Kind;
use rivven_fsm::status::{ConditionType, Reason};
use rivven_operator::api::{BrokerStatus, RivvenClusterStatus, VolumeStatus};
use serde::Serialize;
use serde_json::Value;

use super::guest::GuestObject;
use super::severity::{self, Severity};
use super::why::Why;
use crate::guest::cluster_of;
use crate::rehearsal::last_rehearsal;
use crate::server::{DEPENDENTS, condition};
use crate::text;

/// The command's result.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Overview {
    /// Whether an operator keeps the statuses up to date.
    pub operator: Operator,
    /// The clusters, sorted by namespace and name.
    pub clusters: Vec<Cluster>,
    /// Topics, connects, backups, restores and users whose cluster is not in `clusters`.
    pub others: Vec<Dependent>,
    /// All objects of the namespace whose cluster is in another one.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub as_guest: Vec<GuestObject>,
}

/// The state of the operator's pods.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Operator {
    /// At least one pod is ready.
    Ready,
    /// Pods exist, but none is ready.
    NotReady,
    /// No pod exists. The operator may run outside the Kubernetes cluster.
    Absent,
    /// The pods could not be listed.
    Unknown,
}

impl Operator {
    /// Derives the state from the operator's pods.
    pub fn of(pods: &[Value]) -> Self {
        let is_ready = |pod| condition(pod, "Ready", "True").is_some();
        match (pods.is_empty(), pods.iter().any(is_ready)) {
            (true, _) => Self::Absent,
            (false, true) => Self::Ready,
            (false, false) => Self::NotReady,
        }
    }
}

/// A cluster.
#[serde_with::skip_serializing_none]
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Cluster {
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// Whether the cluster and its dependent resources match their specs.
    pub well: bool,
    /// `status.phase`
    pub phase: Option<String>,
    /// When the Ready condition last changed.
    pub since: Option<DateTime<Utc>>,
    /// Why it is in this phase.
    #[serde(flatten)]
    pub why: Why,
    /// Ready and desired brokers, such as `2/3`.
    pub ready: Option<String>,
    /// The version that the brokers report.
    pub version: Option<String>,
    /// Each broker.
    pub brokers: Vec<Broker>,
    /// Blockers of the whole cluster, as opposed to those of one broker.
    pub waits_for: Vec<Why>,
    /// The planned steps, in order.
    pub next: Vec<String>,
    /// The conditions that need attention, apart from the phase.
    pub attention: Vec<Why>,
    /// Its topics.
    pub topics: Dependents,
    /// Its connects.
    pub connects: Dependents,
    /// Its backups.
    pub backups: Dependents,
    /// Its restores.
    pub restores: Dependents,
    /// Its users.
    pub users: Dependents,
    /// The sort key in a list of clusters.
    #[serde(skip)]
    pub severity: Severity,
    /// The conditions that are shown even in a list of many clusters.
    #[serde(skip)]
    pub urgent: Vec<Why>,
}

impl Cluster {
    /// Its namespace and name.
    pub fn key(&self) -> (String, String) {
        (self.namespace.clone(), self.name.clone())
    }

    /// Whether its brokers are stopped on purpose.
    pub fn is_stopped(&self) -> bool {
        self.why.reason == Reason::Stopped.as_str()
    }
}

/// A broker.
#[serde_with::skip_serializing_none]
#[derive(Clone, Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Broker {
    /// Its ordinal.
    pub ordinal: u32,
    /// Whether it is ready.
    pub ready: bool,
    /// Whether it is the Raft leader.
    pub leader: bool,
    /// The version that it reports.
    pub version: Option<String>,
    /// Capacity of its volume.
    pub volume: Option<String>,
    /// How full the volume is, if the operator may query that.
    pub used: Option<String>,
    /// How often its container has restarted.
    pub restarts: u32,
    /// What the broker waits for.
    pub waits_for: Option<Why>,
}

impl Broker {
    /// The table cell for its volume: `10Gi, 85%`.
    pub fn disk(&self) -> String {
        let known: Vec<&str> = [&self.volume, &self.used]
            .into_iter()
            .flatten()
            .map(String::as_str)
            .collect();
        if known.is_empty() {
            "-".to_owned()
        } else {
            known.join(", ")
        }
    }

    /// The table cell for what the broker waits for.
    pub fn waits(&self) -> &str {
        self.waits_for.as_ref().map_or("-", |why| {
            if why.message.is_empty() {
                &why.reason
            } else {
                &why.message
            }
        })
    }
}

/// The topics, the RivvenConnect objects, the backups, the restores or the users of a cluster.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Dependents {
    /// The total number of resources.
    pub count: usize,
    /// How many resources wait only for the cluster.
    pub waiting: usize,
    /// How many resources are idle because the cluster is stopped. They count as healthy.
    pub stopped: usize,
    /// For backups: when a rehearsal last succeeded.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_rehearsal: Option<DateTime<Utc>>,
    /// The unhealthy resources.
    pub not_well: Vec<Dependent>,
    /// Advice that does not make its resource unhealthy.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub advice: Vec<Dependent>,
}

impl Dependents {
    /// Moves the resources that only wait for their cluster from the `not_well` list to a count.
    fn beside(these: Option<Self>) -> Self {
        let mut these = these.unwrap_or_default();
        let all = these.not_well.len();
        these
            .not_well
            .retain(|one| one.why.reason != Reason::ClusterNotReady.as_str());
        these.waiting = all - these.not_well.len();
        these
    }

    const fn are_well(&self) -> bool {
        self.waiting == 0 && self.not_well.is_empty()
    }
}

/// A topic, connect, backup, restore or user that needs attention.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Dependent {
    /// `RivvenTopic`, `RivvenConnect`, `RivvenBackup`, `RivvenRestore` or `RivvenUser`
    pub kind: &'static str,
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// `status.phase`
    #[serde(skip_serializing_if = "Option::is_none")]
    pub phase: Option<String>,
    /// Why it needs attention.
    #[serde(flatten)]
    pub why: Why,
}

impl Overview {
    /// The clusters, and the topics, connects, backups, restores and users that refer to them.
    pub fn of(operator: Operator, clusters: &[Value], lists: [&[Value]; DEPENDENTS.len()]) -> Self {
        let mut dependents: [_; DEPENDENTS.len()] =
            std::array::from_fn(|index| by_cluster(DEPENDENTS[index].as_str(), lists[index]));
        let mut clusters: Vec<Cluster> = clusters
            .iter()
            .map(|object| {
                let key = (
                    string(object, "/metadata/namespace"),
                    string(object, "/metadata/name"),
                );
                let own = dependents
                    .each_mut()
                    .map(|of| Dependents::beside(of.remove(&key)));
                cluster(object, own)
            })
            .collect();
        clusters.sort_by(|a, b| (&a.namespace, &a.name).cmp(&(&b.namespace, &b.name)));
        // Include resources that only wait for their cluster, because that cluster is not shown.
        let others = dependents
            .into_iter()
            .flat_map(BTreeMap::into_values)
            .flat_map(|others| others.not_well)
            .collect();
        Self {
            operator,
            clusters,
            others,
            as_guest: Vec::new(),
        }
    }

    /// Whether everything is healthy. `None`: the statuses look healthy, but no operator updates them.
    pub fn is_well(&self) -> Option<bool> {
        let well = self.others.is_empty() && self.clusters.iter().all(|cluster| cluster.well);
        let is_kept = self.clusters.is_empty()
            || matches!(self.operator, Operator::Ready | Operator::Unknown);
        (!well || is_kept).then_some(well)
    }
}

fn field<'a>(object: &'a Value, pointer: &str) -> Option<&'a str> {
    object.pointer(pointer).and_then(Value::as_str)
}

fn string(object: &Value, pointer: &str) -> String {
    text::plain(field(object, pointer).unwrap_or_default())
}

/// The condition that reports that the operator cannot observe the object.
fn failed_read(object: &Value) -> Option<&Value> {
    condition(object, "Reconciling", "True")
        .filter(|it| it["reason"] == Reason::Unreadable.as_str())
}

/// Whether the operator has observed the object's newest spec, and can still observe the object.
fn is_seen(object: &Value) -> bool {
    let seen = object
        .pointer("/status/observedGeneration")
        .and_then(Value::as_i64);
    seen.is_some()
        && failed_read(object).is_none()
        && seen
            >= object
                .pointer("/metadata/generation")
                .and_then(Value::as_i64)
}

fn why(object: &Value) -> Why {
    let reported = |pointer| field(object, pointer).unwrap_or_default();
    if is_seen(object) {
        Why::new(reported("/status/reason"), reported("/status/message"))
    } else {
        failed_read(object).map_or_else(Why::unseen, Why::of_condition)
    }
}

/// Whether a condition has its healthy status. `None`: the phase covers it, or its type is unknown.
fn is_as_it_should_be(kind: &str, status: &str) -> Option<bool> {
    let mut all = ConditionType::ALL.iter();
    let known =
        all.find(|known| known.as_str() == kind && kind != ConditionType::Ready.as_str())?;
    Some(known.healthy()?.as_str() == status)
}

/// The conditions that need attention, except those with the same reason as `reported`.
fn attention(object: &Value, reported: &Why) -> Vec<Why> {
    let conditions = object
        .pointer("/status/conditions")
        .and_then(Value::as_array);
    let needs = |condition: &&Value| {
        let of = |name| condition[name].as_str().unwrap_or_default();
        is_as_it_should_be(of("type"), of("status")) == Some(false)
    };
    let all = conditions.into_iter().flatten().filter(needs);
    let all = all.map(Why::of_condition);
    all.filter(|why| why.reason != reported.reason).collect()
}

fn cluster(object: &Value, dependents: [Dependents; 5]) -> Cluster {
    let status = object.get("status").cloned().unwrap_or_default();
    let (status, mut why) = match serde_json::from_value::<Option<RivvenClusterStatus>>(status) {
        Ok(status) => (status.unwrap_or_default(), why(object)),
        Err(error) => {
            let message = text::plain(&format!("its status cannot be read: {error}"));
            let remedy = "Use the kubectl-rivven of the operator's release.".to_owned();
            (
                RivvenClusterStatus::default(),
                Why {
                    reason: "Unreadable".to_owned(),
                    message,
                    remedy: Some(remedy),
                },
            )
        }
    };
    let phase = field(object, "/status/phase").map(text::plain);
    let mut attention = attention(object, &why);
    let is_settled = is_seen(object) && dependents.iter().all(Dependents::are_well);
    let severity = Severity::of(object, is_settled);
    let urgent = [severity::loss(object), severity::refusal(object)];
    let urgent = urgent.into_iter().flatten().map(Why::of_condition);
    let urgent = urgent
        .filter(|urgent| urgent.reason != why.reason)
        .collect();
    let [topics, connects, backups, restores, users] = dependents;
    let since = status
        .conditions
        .iter()
        .find(|condition| condition.type_ == "Ready");
    let since =
        since.and_then(|c| DateTime::from_timestamp(c.last_transition_time.0.as_second(), 0));
    let is_of_a_broker =
        |on: &Option<String>| on.as_ref().is_some_and(|on| on.parse::<u32>().is_ok());
    let waits = status
        .blocked_by
        .iter()
        .filter(|blocked| !is_of_a_broker(&blocked.on));
    let waits = waits.map(|blocked| Why::new(&blocked.reason, &blocked.message));
    // The status message usually repeats the first blocker.
    let mut waits_for: Vec<_> = waits
        .filter(|blocked| !why.message.contains(&blocked.message))
        .collect();
    for why in attention.iter_mut().chain(&mut waits_for).chain([&mut why]) {
        why.heed_recovery(object);
    }
    if why.reason.is_empty() {
        why = Why::unseen();
    }
    Cluster {
        namespace: string(object, "/metadata/namespace"),
        name: string(object, "/metadata/name"),
        well: severity.is_intended(),
        severity,
        urgent,
        phase,
        since,
        why,
        ready: status.ready.as_deref().map(text::plain),
        version: status.version.as_deref().map(text::plain),
        brokers: status
            .brokers
            .iter()
            .map(|broker| self::broker(broker, &status))
            .collect(),
        waits_for,
        next: status
            .plan
            .iter()
            .map(|next| step(&text::plain(&next.step), &text::plain(&next.on)))
            .collect(),
        attention,
        topics,
        connects,
        backups,
        restores,
        users,
    }
}

fn broker(broker: &BrokerStatus, of: &RivvenClusterStatus) -> Broker {
    let own = broker
        .reason
        .as_ref()
        .map(|reason| Why::new(reason, broker.message.as_deref().unwrap_or_default()));
    let blocked = || {
        broker
            .blocked_by
            .first()
            .map(|blocked| Why::new(&blocked.reason, &blocked.message))
    };
    let ordinal = broker.ordinal.to_string();
    let its_turn = || {
        let restarts = of
            .plan
            .iter()
            .any(|next| next.step == "RestartPod" && next.on == ordinal);
        restarts.then(|| Why::new(Reason::RevisionOutdated.as_str(), "its turn to restart"))
    };
    let mut waits_for = own.or_else(blocked).or_else(its_turn);
    if let Some(why) = &mut waits_for {
        // The row already names the broker.
        let whose = format!("broker {ordinal} ");
        why.message = why
            .message
            .strip_prefix(&whose)
            .map_or_else(|| why.message.clone(), str::to_owned);
    }
    let volume = |field: fn(&VolumeStatus) -> &Option<String>| {
        broker
            .volume
            .as_ref()
            .and_then(|volume| field(volume).as_deref())
            .map(text::plain)
    };
    Broker {
        ordinal: broker.ordinal,
        ready: broker.ready,
        leader: broker.leader,
        version: broker.version.as_deref().map(text::plain),
        volume: volume(|volume| &volume.capacity),
        used: volume(|volume| &volume.used),
        restarts: broker.restarts,
        waits_for,
    }
}

/// Describes a planned step.
fn step(name: &str, on: &str) -> String {
    match name {
        "RestartPod" => format!("restart broker {on}"),
        "ResizePod" => format!("resize broker {on} in place"),
        "ExpandVolume" => format!("expand volume {on}"),
        "OrphanStatefulSet" => "replace the StatefulSet".to_owned(),
        other => format!("{other} {on}"),
    }
}

/// Groups objects by the namespace and name of the cluster that they refer to.
fn by_cluster(kind: &'static str, objects: &[Value]) -> BTreeMap<(String, String), Dependents> {
    let mut all: BTreeMap<_, Dependents> = BTreeMap::new();
    for object in objects {
        let namespace = string(object, "/metadata/namespace");
        let (home, name) = cluster_of(object);
        let key = (text::plain(home), text::plain(name));
        let of = all.entry(key).or_default();
        of.count += 1;
        let phase = field(object, "/status/phase").map(text::plain);
        let why = why(object);
        of.last_rehearsal = of.last_rehearsal.max(last_rehearsal(object));
        if why.reason == Reason::ClusterStopped.as_str() {
            of.stopped += 1;
            continue;
        }
        let (advice, refused): (Vec<_>, Vec<_>) = attention(object, &Why::default())
            .into_iter()
            .partition(|it| is_advice(kind, it));
        // An object whose change was partly refused is still Ready with its previous settings.
        let worst = if phase.as_deref() == Some("Ready") && is_seen(object) {
            refused.into_iter().reduce(|mut first, next| {
                first.message = format!(
                    "{}; also {}",
                    first.message.trim_end_matches('.'),
                    next.reason
                );
                first
            })
        } else {
            Some(why)
        };
        let dependent = |why| Dependent {
            kind,
            namespace: namespace.clone(),
            name: string(object, "/metadata/name"),
            phase: phase.clone(),
            why,
        };
        of.not_well.extend(worst.map(dependent));
        of.advice.extend(advice.into_iter().map(dependent));
    }
    all
}

/// These describe settings, while the object itself works as it should.
fn is_advice(kind: &str, why: &Why) -> bool {
    match Reason::from_code(&why.reason) {
        Some(Reason::TopicNeverExpires | Reason::TopicConfigIgnored | Reason::SettingIgnored) => {
            true
        }
        // Without logins, a user still tells its application how to connect. A topic's rules would protect nothing.
        Some(Reason::AuthenticationOff) => kind == Kind::User.as_str(),
        _ => false,
    }
}
