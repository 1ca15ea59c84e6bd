//! The series of each object, made anew at each scrape: so every scrape has exactly one phase of an
//! object, and what belongs to an object that is gone is gone with it. There may be thousands of
//! objects, so nothing is shown that does not hold.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use parking_lot::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric, MetricEncoder};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;
use rivven_fsm::{ConditionStatus, ConditionType, Decision, Kind, Phase, Reason};

use super::descriptions::{BLOCKED, CONDITION, PHASE};

/// Kind, namespace, name.
type Key = (Kind, String, String);

#[derive(Debug, Default)]
pub(super) struct Objects(Mutex<BTreeMap<Key, Standing>>);

#[derive(Debug)]
struct Standing {
    phase: Phase,
    blocked: BTreeSet<Reason>,
    /// Those that call for somebody.
    conditions: Vec<(ConditionType, ConditionStatus, Reason)>,
}

impl Objects {
    pub(super) fn set<S>(&self, kind: Kind, namespace: &str, name: &str, decision: &Decision<S>) {
        let calls = decision.conditions.iter().filter(|condition| {
            condition
                .kind
                .calm()
                .is_some_and(|calm| calm != condition.status)
        });
        let standing = Standing {
            phase: decision.phase,
            blocked: decision
                .blocked_by
                .iter()
                .map(|blocked| blocked.reason)
                .collect(),
            conditions: calls
                .map(|condition| (condition.kind, condition.status, condition.reason))
                .collect(),
        };
        self.0
            .lock()
            .insert((kind, namespace.to_owned(), name.to_owned()), standing);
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
        for (key, standing) in objects.iter() {
            gauge(&mut phases, key, &[("phase", standing.phase.as_str())])?;
        }
        if objects
            .values()
            .any(|standing| !standing.conditions.is_empty())
        {
            let mut conditions = encoder.encode_descriptor(
                CONDITION.name,
                CONDITION.help,
                None,
                MetricType::Gauge,
            )?;
            for (key, standing) in objects.iter() {
                for (condition, status, reason) in &standing.conditions {
                    let labels = [
                        ("type", condition.as_str()),
                        ("status", status.as_str()),
                        ("reason", reason.as_str()),
                    ];
                    gauge(&mut conditions, key, &labels)?;
                }
            }
        }
        if objects
            .values()
            .any(|standing| !standing.blocked.is_empty())
        {
            let mut blocked =
                encoder.encode_descriptor(BLOCKED.name, BLOCKED.help, None, MetricType::Gauge)?;
            for (key, standing) in objects.iter() {
                for reason in &standing.blocked {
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
