//! Per-object metrics, built at each scrape, so that an object has exactly one phase and a deleted
//! one leaves no series. Zero values are omitted, because there may be thousands of objects.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use parking_lot::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;
use rivven_fsm::status::{ConditionStatus, ConditionType, Finding, Reason, Status};
use rivven_fsm::{Kind, Phase};

use super::descriptions::{BLOCKED, CONDITION, Description, OBJECT_CLUSTER, PHASE, REASON};

/// Kind, namespace, name.
type Key = (Kind, String, String);

#[derive(Debug, Default)]
pub(super) struct Objects(Mutex<BTreeMap<Key, State>>);

#[derive(Debug)]
struct State {
    phase: Phase,
    reason: Reason,
    blocked: Box<[Reason]>,
    /// The conditions that need attention.
    conditions: Box<[(ConditionType, ConditionStatus, Reason)]>,
    /// The namespace and name of its cluster.
    cluster: Option<Box<(String, String)>>,
    is_paused: bool,
}

/// Returns the values of the labels after `kind`, `namespace` and `name`, for each series of an object.
type Series = fn(&State) -> Vec<Vec<&str>>;

const GAUGES: [(Description, Series); 5] = [
    (PHASE, |it| vec![vec![it.phase.as_str()]]),
    (CONDITION, State::conditions),
    (BLOCKED, |it| {
        it.blocked.iter().map(|it| vec![it.as_str()]).collect()
    }),
    (REASON, State::reasons),
    (OBJECT_CLUSTER, |it| {
        it.cluster.iter().map(|it| vec![&*it.0, &*it.1]).collect()
    }),
];

impl State {
    fn conditions(&self) -> Vec<Vec<&str>> {
        self.conditions
            .iter()
            .map(|(kind, status, reason)| vec![kind.as_str(), status.as_str(), reason.as_str()])
            .collect()
    }

    /// The reasons that have a severity. That of the status may be in no condition. Neither is `Paused`, which a
    /// more urgent reason would therefore hide from its alert.
    fn reasons(&self) -> Vec<Vec<&str>> {
        let of_conditions = self.conditions.iter().map(|(.., reason)| *reason);
        let pause = self.is_paused.then_some(Reason::Paused);
        let reasons: BTreeSet<_> = of_conditions.chain([self.reason]).chain(pause).collect();
        reasons
            .into_iter()
            .filter_map(|reason| Some(vec![reason.as_str(), reason.severity().label()?]))
            .collect()
    }
}

impl Objects {
    pub(super) fn set(&self, kind: Kind, namespace: &str, name: &str, status: &Status) {
        let abnormal = status.conditions().iter().filter(|it| it.needs_attention());
        let blocked: BTreeSet<_> = status.blocked_by().iter().map(Finding::reason).collect();
        let key = (kind, namespace.to_owned(), name.to_owned());
        let mut objects = self.0.lock();
        let state = State {
            phase: status.phase(),
            reason: status.reason(),
            blocked: blocked.into_iter().collect(),
            conditions: abnormal.map(|it| (it.kind, it.status, it.reason)).collect(),
            cluster: objects.get_mut(&key).and_then(|it| it.cluster.take()),
            is_paused: objects.get(&key).is_some_and(|it| it.is_paused),
        };
        objects.insert(key, state);
    }

    pub(super) fn set_cluster(
        &self,
        kind: Kind,
        namespace: &str,
        name: &str,
        cluster: (&str, &str),
    ) {
        let key = (kind, namespace.to_owned(), name.to_owned());
        if let Some(state) = self.0.lock().get_mut(&key) {
            // There may be thousands of healthy topics, whose cluster no alert or panel needs.
            let is_needed = kind != Kind::Topic || !state.conditions.is_empty();
            state.cluster =
                is_needed.then(|| Box::new((cluster.0.to_owned(), cluster.1.to_owned())));
        }
    }

    pub(super) fn set_paused(&self, namespace: &str, name: &str, is_paused: bool) {
        let key = (Kind::Cluster, namespace.to_owned(), name.to_owned());
        if let Some(state) = self.0.lock().get_mut(&key) {
            state.is_paused = is_paused;
        }
    }

    pub(super) fn count(&self) -> usize {
        self.0.lock().len()
    }

    pub(super) fn remove(&self, kind: Kind, namespace: &str, name: &str) {
        self.0
            .lock()
            .remove(&(kind, namespace.to_owned(), name.to_owned()));
    }
}

impl Collector for Objects {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let objects = self.0.lock();
        for (metric, series_of) in GAUGES {
            let mut all = objects
                .iter()
                .flat_map(|(key, state)| series_of(state).into_iter().map(move |it| (key, it)))
                .peekable();
            if all.peek().is_none() {
                continue;
            }
            let mut series =
                encoder.encode_descriptor(metric.name, metric.help, None, MetricType::Gauge)?;
            for ((kind, namespace, name), more) in all {
                let values = [kind.as_str(), namespace, name].into_iter().chain(more);
                let labels: Vec<_> = metric.labels.iter().copied().zip(values).collect();
                ConstGauge::new(1_i64).encode(series.encode_family(&labels)?)?;
            }
        }
        Ok(())
    }
}
