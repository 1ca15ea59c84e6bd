//! Per-object metrics, built at each scrape, so that an object has exactly one phase and a deleted
//! one leaves no series. Zero values are omitted, because there may be thousands of objects.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use parking_lot::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric, MetricEncoder};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;
use rivven_fsm::status::{ConditionStatus, ConditionType, Finding, Reason, Status};
use rivven_fsm::{Kind, Phase};

use super::descriptions::{BLOCKED, CONDITION, PHASE};

/// Kind, namespace, name.
type Key = (Kind, String, String);

#[derive(Debug, Default)]
pub(super) struct Objects(Mutex<BTreeMap<Key, State>>);

#[derive(Debug)]
struct State {
    phase: Phase,
    blocked: Box<[Reason]>,
    /// The conditions that need attention.
    conditions: Box<[(ConditionType, ConditionStatus, Reason)]>,
}

impl Objects {
    pub(super) fn set(&self, kind: Kind, namespace: &str, name: &str, status: &Status) {
        let abnormal = status.conditions().iter().filter(|it| it.needs_attention());
        let blocked: BTreeSet<_> = status.blocked_by().iter().map(Finding::reason).collect();
        let state = State {
            phase: status.phase(),
            blocked: blocked.into_iter().collect(),
            conditions: abnormal.map(|it| (it.kind, it.status, it.reason)).collect(),
        };
        self.0
            .lock()
            .insert((kind, namespace.to_owned(), name.to_owned()), state);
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
        if objects.is_empty() {
            return Ok(());
        }
        let mut phases =
            encoder.encode_descriptor(PHASE.name, PHASE.help, None, MetricType::Gauge)?;
        for (key, state) in objects.iter() {
            gauge(&mut phases, key, &[("phase", state.phase.as_str())])?;
        }
        if objects.values().any(|state| !state.conditions.is_empty()) {
            let mut conditions = encoder.encode_descriptor(
                CONDITION.name,
                CONDITION.help,
                None,
                MetricType::Gauge,
            )?;
            for (key, state) in objects.iter() {
                for (condition, status, reason) in &state.conditions {
                    let labels = [
                        ("type", condition.as_str()),
                        ("status", status.as_str()),
                        ("reason", reason.as_str()),
                    ];
                    gauge(&mut conditions, key, &labels)?;
                }
            }
        }
        if objects.values().any(|state| !state.blocked.is_empty()) {
            let mut blocked =
                encoder.encode_descriptor(BLOCKED.name, BLOCKED.help, None, MetricType::Gauge)?;
            for (key, state) in objects.iter() {
                for reason in &state.blocked {
                    gauge(&mut blocked, key, &[("reason", reason.as_str())])?;
                }
            }
        }
        Ok(())
    }
}

fn gauge(
    series: &mut MetricEncoder<'_>,
    (kind, namespace, name): &Key,
    more: &[(&str, &str)],
) -> fmt::Result {
    let object = [
        ("kind", kind.as_str()),
        ("namespace", namespace.as_str()),
        ("name", name.as_str()),
    ];
    ConstGauge::new(1_i64).encode(series.encode_family(&[&object[..], more].concat())?)
}
