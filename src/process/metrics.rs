//! The operator's own metrics: names that are documented, label sets that are closed.
//!
//! A label value is a variant of an enum or a name fixed in the source, but for the namespace and
//! name of an object that exists; those series go when the object goes.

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
use rivven_fsm::{Decision, IllegalTransition, Kind, Phase};

use super::clusters::{ClusterFacts, Clusters};
use super::descriptions::{
    BACKUPS, BLIND, BUILD, CALL_DURATION, CALLS, DURATION, ERRORS, ILLEGAL, LEADER, RECONCILES,
    STEPS, TRANSITIONS,
};
use super::objects::Objects;
use super::topics::{TopicFacts, Topics};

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
    /// How a reconcile ended.
    Outcome {
        /// Nothing was to do.
        Converged => "converged",
        /// Something was done.
        Progressing => "progressing",
        /// Something must happen first.
        Waiting => "waiting",
        /// It failed and is retried.
        Failed => "failed",
        /// Not this operator's business now: it is not the leader, or the object is gone.
        Skipped => "skipped",
    }
}

labels! {
    /// Where the fault is.
    Category {
        /// The API server refused or did not answer.
        Kubernetes => "kubernetes",
        /// The object had changed in between.
        Conflict => "conflict",
        /// A broker refused or did not answer.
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
    /// How a step ended.
    StepOutcome {
        /// It was carried out.
        Done => "done",
        /// The world was already so; nothing was written.
        Unchanged => "unchanged",
        /// The world had moved since it was decided; nothing was written.
        Moved => "moved",
        /// It failed.
        Failed => "failed",
    }
}

labels! {
    /// How a request to a broker ended.
    CallOutcome {
        /// It was answered.
        Ok => "ok",
        /// The broker said no.
        Refused => "refused",
        /// The broker could not be reached.
        Unavailable => "unavailable",
        /// No answer in time.
        Timeout => "timeout",
    }
}

type Labels<const N: usize> = [(&'static str, &'static str); N];
type Counters<const N: usize> = Family<Labels<N>, Counter>;
type Gauges = Family<Vec<(&'static str, String)>, Gauge>;
type Histograms<const N: usize> = Family<Labels<N>, Histogram>;

/// The registry, and typed ways to count. Cheap to clone.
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
    blind: Gauges,
    backups: [Gauges; 4],
    objects: Arc<Objects>,
    topics: Arc<Topics>,
    clusters: Arc<Clusters>,
}

impl Metrics {
    /// A registry of its own, with nothing counted.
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
            blind: Gauges::default(),
            backups: Default::default(),
            objects: Arc::default(),
            topics: Arc::default(),
            clusters: Arc::default(),
        };
        registry.register(LEADER.name, LEADER.help, series.leader.clone());
        registry.register(BLIND.name, BLIND.help, series.blind.clone());
        for (metric, family) in BACKUPS.iter().zip(&series.backups) {
            registry.register(metric.name, metric.help, family.clone());
        }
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

    /// A reconcile has ended.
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

    /// A reconcile has failed.
    pub fn failed(&self, kind: Kind, category: Category) {
        self.series
            .errors
            .get_or_create(&[("kind", kind.as_str()), ("category", category.as_str())])
            .inc();
    }

    /// Where an object stands now; what was said of it before is replaced.
    pub fn object<S>(&self, kind: Kind, namespace: &str, name: &str, decision: &Decision<S>) {
        self.series.objects.set(kind, namespace, name, decision);
    }

    /// An object is gone, and its series with it.
    pub fn forget(&self, kind: Kind, namespace: &str, name: &str) {
        self.series.objects.remove(kind, namespace, name);
        if kind == Kind::Topic {
            self.series.topics.remove(namespace, name);
        }
        if kind == Kind::Cluster {
            self.series.clusters.remove(namespace, name);
        }
        if kind == Kind::Backup {
            for family in &self.series.backups {
                family.remove(&object(namespace, name));
            }
        }
    }

    /// What the last backup has that succeeded.
    pub fn backup(&self, namespace: &str, name: &str, last: &Success) {
        let until = u64::try_from(last.until.timestamp()).unwrap_or_default();
        let values = [until, last.records, last.bytes, last.gaps];
        for (family, value) in self.series.backups.iter().zip(values) {
            family
                .get_or_create(&object(namespace, name))
                .set(i64::try_from(value).unwrap_or(i64::MAX));
        }
    }

    /// What is known of a cluster; what was known before is replaced.
    pub fn cluster(&self, namespace: &str, name: &str, facts: ClusterFacts) {
        self.series.clusters.set(namespace, name, facts);
    }

    /// How a topic was read back.
    pub fn topic(&self, namespace: &str, name: &str, facts: TopicFacts) {
        self.series.topics.set(namespace, name, facts);
    }

    /// An object has changed its phase.
    pub fn transition(&self, kind: Kind, from: Option<Phase>, to: Phase) {
        self.series
            .transitions
            .get_or_create(&edge(kind, from, to))
            .inc();
    }

    /// A change of phase was refused.
    pub fn illegal_transition(&self, refused: &IllegalTransition) {
        self.series
            .illegal
            .get_or_create(&edge(refused.kind, refused.from, refused.to))
            .inc();
    }

    /// A step has ended. `step` is the name of a step, never anything read from an object.
    pub fn step(&self, kind: Kind, step: &'static str, outcome: StepOutcome) {
        let labels = [
            ("kind", kind.as_str()),
            ("step", step),
            ("outcome", outcome.as_str()),
        ];
        self.series.steps.get_or_create(&labels).inc();
    }

    /// A request to a broker has ended. `operation` is the name of a request, never anything a
    /// broker said.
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

    /// Whether this replica is the leader.
    pub fn set_leader(&self, leads: bool) {
        self.series.leader.set(leads.into());
    }

    /// What cannot be read, by namespace and kind; all else can.
    pub fn unreadable(&self, unread: impl Iterator<Item = (String, String)>) {
        self.series.blind.clear();
        for (namespace, kind) in unread {
            self.series
                .blind
                .get_or_create(&vec![("namespace", namespace), ("kind", kind)])
                .set(1);
        }
    }

    /// Everything, as [`CONTENT_TYPE`].
    pub fn encode(&self) -> Result<String, fmt::Error> {
        let mut text = String::new();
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

/// From a reconcile that touches only caches to one that waits for a broker's timeout.
fn buckets() -> Histogram {
    Histogram::new([0.001, 0.005, 0.01, 0.05, 0.1, 0.5, 1.0, 5.0, 10.0, 30.0])
}

fn histograms<const N: usize>(registry: &mut Registry, metric: &Description) -> Histograms<N> {
    let family = Family::new_with_constructor(buckets as fn() -> Histogram);
    registry.register(metric.name, metric.help, family.clone());
    family
}
