//! The operator's metrics, with documented names and bounded label values.
//!
//! A label value is either fixed in the source or describes an existing object. The series of an
//! object are removed when it is deleted.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::metrics::info::Info;
use prometheus_client::registry::Registry;
use rivven_fsm::backup::Success;
use rivven_fsm::certificate::Validity;
use rivven_fsm::status::Status;
use rivven_fsm::{IllegalTransition, Kind, Phase};

use super::clusters::{ClusterFacts, Clusters};
use super::descriptions::{
    BACKUP_BEHIND, BACKUPS, BUILD, CALL_DURATION, CALLS, DURATION, ERRORS, ILLEGAL, LEADER,
    RECONCILES, STEPS, TRANSITIONS, UNREADABLE,
};
use super::objects::Objects;
use super::topics::{TopicFacts, Topics};
use crate::broker::Lags;

pub use super::descriptions::{Description, METRICS, reference};

/// The content type of [`Metrics::encode`].
pub const CONTENT_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

macro_rules! labels {
    ($(#[doc = $doc:literal])+ $name:ident { $($(#[doc = $variant_doc:literal])+ $variant:ident => $value:literal,)+ }) => {
        $(#[doc = $doc])+
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum $name { $($(#[doc = $variant_doc])+ $variant,)+ }

        impl $name {
            /// Every value.
            pub const ALL: &'static [Self] = &[$(Self::$variant),+];

            /// The label value.
            pub const fn as_str(self) -> &'static str {
                match self { $(Self::$variant => $value,)+ }
            }
        }
    };
}

labels! {
    /// The outcome of a reconcile.
    Outcome {
        /// There was nothing to do.
        Converged => "converged",
        /// A step was executed.
        Progressing => "progressing",
        /// The next step is blocked.
        Waiting => "waiting",
        /// It failed and is retried.
        Failed => "failed",
        /// This replica is not the leader, or the object was deleted.
        Skipped => "skipped",
    }
}

labels! {
    /// The source of an error.
    Category {
        /// The API server rejected a request or did not respond.
        Kubernetes => "kubernetes",
        /// The object was modified concurrently.
        Conflict => "conflict",
        /// A broker rejected a request or did not respond.
        Broker => "broker",
        /// It took too long.
        Timeout => "timeout",
        /// The operator itself.
        Internal => "internal",
        /// The reconcile panicked.
        Panic => "panic",
    }
}

labels! {
    /// The outcome of a step.
    StepOutcome {
        /// It was carried out.
        Done => "done",
        /// The state was already as desired. Nothing was written.
        Unchanged => "unchanged",
        /// A conflict: the state changed after the decision. Nothing was written.
        Moved => "moved",
        /// It failed.
        Failed => "failed",
    }
}

labels! {
    /// The outcome of a broker request.
    CallOutcome {
        /// The request succeeded.
        Ok => "ok",
        /// The broker rejected the request.
        Refused => "refused",
        /// The broker could not be reached.
        Unavailable => "unavailable",
        /// The request timed out.
        Timeout => "timeout",
    }
}

type Labels<const N: usize> = [(&'static str, &'static str); N];
type Counters<const N: usize> = Family<Labels<N>, Counter>;
type Gauges = Family<Vec<(&'static str, String)>, Gauge>;
type Histograms<const N: usize> = Family<Labels<N>, Histogram>;

/// The metrics registry, with typed methods to record values. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Metrics {
    registry: Arc<Registry>,
    series: Arc<Series>,
}

#[derive(Debug)]
struct Series {
    reconciles: Counters<2>,
    errors: Counters<2>,
    durations: Histograms<1>,
    transitions: Counters<3>,
    illegal: Counters<3>,
    steps: Counters<3>,
    calls: Counters<2>,
    call_durations: Histograms<1>,
    leader: Gauge,
    unreadable: Gauges,
    backups: [Gauges; 4],
    backup_behind: Gauges,
    objects: Arc<Objects>,
    topics: Arc<Topics>,
    clusters: Arc<Clusters>,
}

impl Metrics {
    /// Creates a registry with no recorded values.
    pub fn new(version: &str) -> Self {
        let mut registry = Registry::default();
        let series = Series {
            reconciles: counters(&mut registry, &RECONCILES),
            errors: counters(&mut registry, &ERRORS),
            durations: histograms(&mut registry, &DURATION),
            transitions: counters(&mut registry, &TRANSITIONS),
            illegal: counters(&mut registry, &ILLEGAL),
            steps: counters(&mut registry, &STEPS),
            calls: counters(&mut registry, &CALLS),
            call_durations: histograms(&mut registry, &CALL_DURATION),
            leader: Gauge::default(),
            unreadable: Gauges::default(),
            backups: Default::default(),
            backup_behind: Gauges::default(),
            objects: Arc::default(),
            topics: Arc::default(),
            clusters: Arc::default(),
        };
        // Prometheus' `increase` misses the first burst of a counter that it has not seen at zero.
        for kind in Kind::ALL {
            for category in Category::ALL {
                let labels = [("kind", kind.as_str()), ("category", category.as_str())];
                series.errors.get_or_create(&labels).inc_by(0);
            }
        }
        registry.register(LEADER.name, LEADER.help, series.leader.clone());
        registry.register(UNREADABLE.name, UNREADABLE.help, series.unreadable.clone());
        for (metric, family) in BACKUPS.iter().zip(&series.backups) {
            registry.register(metric.name, metric.help, family.clone());
        }
        registry.register(
            BACKUP_BEHIND.name,
            BACKUP_BEHIND.help,
            series.backup_behind.clone(),
        );
        let build = Info::new([("version", version.to_owned())]);
        registry.register(BUILD.name.trim_end_matches("_info"), BUILD.help, build);
        registry.register_collector(Box::new(series.objects.clone()));
        registry.register_collector(Box::new(series.topics.clone()));
        registry.register_collector(Box::new(series.clusters.clone()));
        Self {
            registry: Arc::new(registry),
            series: Arc::new(series),
        }
    }

    /// Records the outcome and duration of a reconcile.
    pub fn reconciled(&self, kind: Kind, outcome: Outcome, took: Duration) {
        let kind = ("kind", kind.as_str());
        self.series
            .reconciles
            .get_or_create(&[kind, ("outcome", outcome.as_str())])
            .inc();
        self.series
            .durations
            .get_or_create(&[kind])
            .observe(took.as_secs_f64());
    }

    /// Counts a failed reconcile.
    pub fn failed(&self, kind: Kind, category: Category) {
        self.series
            .errors
            .get_or_create(&[("kind", kind.as_str()), ("category", category.as_str())])
            .inc();
    }

    /// Replaces the phase, conditions and blocking reasons of an object.
    pub fn status(&self, kind: Kind, namespace: &str, name: &str, status: &Status) {
        self.series.objects.set(kind, namespace, name, status);
    }

    /// Records the cluster that an object refers to, after its status. A cluster refers to none, and belongs
    /// to itself.
    pub fn object_cluster(
        &self,
        kind: Kind,
        namespace: &str,
        name: &str,
        cluster: Option<(&str, &str)>,
    ) {
        let cluster = cluster.unwrap_or((namespace, name));
        self.series
            .objects
            .set_cluster(kind, namespace, name, cluster);
    }

    /// Records whether a cluster is paused, after its status.
    pub(crate) fn paused(&self, namespace: &str, name: &str, is_paused: bool) {
        self.series.objects.set_paused(namespace, name, is_paused);
    }

    /// Removes the series of a deleted object.
    pub fn forget(&self, kind: Kind, namespace: &str, name: &str) {
        self.series.objects.remove(kind, namespace, name);
        if kind == Kind::Topic {
            self.series.topics.remove(namespace, name);
        }
        if kind == Kind::Cluster {
            self.series.clusters.remove(namespace, name);
        }
        if kind == Kind::Backup {
            self.backup_behind(namespace, name, None);
            for family in &self.series.backups {
                family.remove(&object(namespace, name));
            }
        }
    }

    /// Records the last successful backup.
    pub fn backup(&self, namespace: &str, name: &str, last: &Success) {
        let until = u64::try_from(last.until.timestamp()).unwrap_or_default();
        let values = [until, last.records, last.bytes, last.gaps];
        for (family, value) in self.series.backups.iter().zip(values) {
            family
                .get_or_create(&object(namespace, name))
                .set(i64::try_from(value).unwrap_or(i64::MAX));
        }
    }

    /// Records how far a continuous backup is behind. `None`: it is not supposed to run.
    pub fn backup_behind(&self, namespace: &str, name: &str, behind: Option<Duration>) {
        let (family, labels) = (&self.series.backup_behind, object(namespace, name));
        if let Some(behind) = behind {
            family
                .get_or_create(&labels)
                .set(behind.as_secs().cast_signed());
        } else {
            family.remove(&labels);
        }
    }

    /// Replaces the metric values of a cluster.
    pub fn cluster(&self, namespace: &str, name: &str, facts: ClusterFacts) {
        self.series.clusters.set(namespace, name, facts);
    }

    /// Adds the restarts of a cluster's brokers by ordinal, and the bytes that clients can still write.
    pub fn brokers(
        &self,
        namespace: &str,
        name: &str,
        restarts: Vec<(u32, u32)>,
        writable: Option<u64>,
    ) {
        self.series.clusters.update(namespace, name, |cluster| {
            cluster.restarts = restarts;
            cluster.writable = writable;
        });
    }

    /// Adds when the served certificate of a cluster and its CAs expire.
    pub fn certificate(&self, namespace: &str, name: &str, validity: Option<&Validity>) {
        self.series.clusters.update(namespace, name, |cluster| {
            cluster.certificate = validity.cloned().map(Box::new);
        });
    }

    /// Replaces the lags of a cluster's consumer groups.
    pub fn lags(&self, namespace: &str, name: &str, lags: Arc<Lags>) {
        self.series
            .clusters
            .update(namespace, name, |cluster| cluster.lags = Some(lags));
    }

    /// Replaces the metric values of a topic.
    pub fn topic(&self, namespace: &str, name: &str, facts: TopicFacts) {
        self.series.topics.set(namespace, name, facts);
    }

    /// Counts a phase transition.
    pub fn transition(&self, kind: Kind, from: Option<Phase>, to: Phase) {
        self.series
            .transitions
            .get_or_create(&edge(kind, from, to))
            .inc();
    }

    /// Counts a rejected phase transition.
    pub fn illegal_transition(&self, refused: &IllegalTransition) {
        self.series
            .illegal
            .get_or_create(&edge(refused.kind, refused.from, refused.to))
            .inc();
    }

    /// Counts a step. `step` is a fixed name, never a value from an object.
    pub fn step(&self, kind: Kind, step: &'static str, outcome: StepOutcome) {
        let labels = [
            ("kind", kind.as_str()),
            ("step", step),
            ("outcome", outcome.as_str()),
        ];
        self.series.steps.get_or_create(&labels).inc();
    }

    /// Records a broker request. `operation` is a fixed name, never text from a broker.
    pub fn broker_call(&self, operation: &'static str, outcome: CallOutcome, took: Duration) {
        let operation = ("operation", operation);
        self.series
            .calls
            .get_or_create(&[operation, ("outcome", outcome.as_str())])
            .inc();
        self.series
            .call_durations
            .get_or_create(&[operation])
            .observe(took.as_secs_f64());
    }

    /// Records whether this replica is the leader.
    pub fn set_leader(&self, leads: bool) {
        self.series.leader.set(leads.into());
    }

    /// Replaces the set of unreadable resources, given by namespace and kind.
    pub fn unreadable(&self, kinds: impl Iterator<Item = (String, String)>) {
        self.series.unreadable.clear();
        for (namespace, kind) in kinds {
            self.series
                .unreadable
                .get_or_create(&vec![("namespace", namespace), ("kind", kind)])
                .set(1);
        }
    }

    /// Encodes all metrics as [`CONTENT_TYPE`].
    pub fn encode(&self) -> Result<String, fmt::Error> {
        // A growing text is copied, and so takes twice its size. Unused capacity is not resident.
        const BYTES_PER_OBJECT: usize = 768;
        let mut text = String::with_capacity(self.series.objects.count() * BYTES_PER_OBJECT);
        encode(&mut text, &self.registry)?;
        Ok(text)
    }
}

fn object(namespace: &str, name: &str) -> Vec<(&'static str, String)> {
    vec![
        ("namespace", namespace.to_owned()),
        ("name", name.to_owned()),
    ]
}

fn edge(kind: Kind, from: Option<Phase>, to: Phase) -> Labels<3> {
    [
        ("kind", kind.as_str()),
        ("from", from.map_or("None", Phase::as_str)),
        ("to", to.as_str()),
    ]
}

fn counters<const N: usize>(registry: &mut Registry, metric: &Description) -> Counters<N> {
    let family = Counters::default();
    // The encoder puts the suffix back.
    registry.register(
        metric.name.trim_end_matches("_total"),
        metric.help,
        family.clone(),
    );
    family
}

/// The buckets range from a cache-only reconcile to one that waits for a broker timeout.
fn buckets() -> Histogram {
    Histogram::new([0.001, 0.005, 0.01, 0.05, 0.1, 0.5, 1.0, 5.0, 10.0, 30.0])
}

fn histograms<const N: usize>(registry: &mut Registry, metric: &Description) -> Histograms<N> {
    let family = Family::new_with_constructor(buckets as fn() -> Histogram);
    registry.register(metric.name, metric.help, family.clone());
    family
}
