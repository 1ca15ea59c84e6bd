//! Collects what a connect reports about the spec in force. None of it decides a step.

use rivven_fsm::connect::Warnings;

use super::spec::SpecView;
use super::{groups, quota, tables};
use crate::api::RivvenConnect;
use crate::connect::render::risks;
use crate::observer::Observer;
use crate::shared::{retention, sinks};

pub(super) fn observe(observer: &Observer, connect: &RivvenConnect, view: &SpecView) -> Warnings {
    let (caches, in_force, advice) = (&observer.caches, &view.rendered.in_force, &view.advice);
    let connectors = [
        tables::warnings(&view.reports),
        advice.warnings.clone(),
        Vec::from_iter(view.unrecorded_spec.clone()),
        quota::warnings(observer, connect, view).unwrap_or_default(),
    ];
    Warnings {
        undelivered: sinks::losses(connect),
        risks: retention::risks(caches, &observer.memory, in_force),
        stale_tables: tables::with_commands(connect, &view.reports),
        connectors: connectors.concat(),
        matched_dead_letters: advice.matched_dead_letters.clone(),
        shared_groups: groups::shared(caches, in_force, &view.rendered.reads),
        unreliable_sinks: advice.unreliable_sinks.clone(),
        abandoned_slots: view.abandoned_slots.clone(),
        ignored_topic_configs: advice.ignored_topic_configs.clone(),
        unexpiring_topics: advice.unexpiring_topics.clone(),
        credentials_in_spec: risks::credentials(&connect.spec),
    }
}
