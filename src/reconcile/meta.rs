//! Observes what the decisions of all kinds depend on.

use std::collections::BTreeSet;

use chrono::{DateTime, Utc};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::ResourceExt;
use rivven_fsm::Phase;
use rivven_fsm::reconcile::Meta;
use rivven_fsm::status::Record;

use super::context::Context;
use super::orphaning::is_orphaning;
use super::reconciler::Reconciler;
use crate::annotations;
use crate::k8s::caches::Caches;
use crate::k8s::key::ObjectKey;
use crate::k8s::remembered::{confirmed_losses, record_id};

pub(super) fn observe<K: Reconciler>(ctx: &Context, object: &K, last_phase: Option<Phase>) -> Meta {
    let key = ObjectKey::of(object);
    let memory = &ctx.observer.memory;
    let mut ignored = object.ignored_settings();
    ignored.extend(annotations::ignored(K::KIND, object.annotations()));
    let refused_steps = memory.get(key.uid, |state| {
        let refused = state.refused_steps.iter();
        Some(
            refused
                .map(|(id, it)| (id.clone(), it.message.clone()))
                .collect(),
        )
    });
    let with_id = |record| Some((record, record_id(object.meta(), record)?));
    Meta {
        namespace: key.namespace.to_owned(),
        name: key.name.to_owned(),
        uid: key.uid.to_owned(),
        now: ctx.now(),
        last_phase,
        is_orphaning: object.meta().deletion_timestamp.is_some() && is_orphaning(memory, key.uid),
        missing_cluster: missing_cluster(&ctx.observer.caches, object),
        ignored,
        refused_steps: refused_steps.unwrap_or_default(),
        false_since: false_since(object.conditions()),
        record_ids: Record::ALL.into_iter().filter_map(with_id).collect(),
        confirmed_losses: confirmed_losses(object.meta()).map(str::to_owned).collect(),
    }
}

fn missing_cluster(caches: &Caches, object: &impl Reconciler) -> Option<String> {
    let own = ObjectKey::of(object).namespace;
    let is_missing = |it: &(&str, &str)| caches.clusters.get(it.0, it.1).is_none();
    let (namespace, name) = object.cluster().filter(is_missing)?;
    let clusters = caches.clusters.select(own, |_| true);
    let names: BTreeSet<_> = clusters
        .iter()
        .map(|it| ObjectKey::of(&**it).name)
        .collect();
    let names = if names.is_empty() {
        "none".to_owned()
    } else {
        names.into_iter().take(10).collect::<Vec<_>>().join(", ")
    };
    Some(format!(
        "clusterRef: RivvenCluster {namespace}/{name} does not exist; clusters in {own}: {names}"
    ))
}

fn false_since(conditions: &[Condition]) -> Vec<(String, DateTime<Utc>)> {
    let unmet = conditions.iter().filter(|it| it.status == "False");
    unmet
        .filter_map(|it| {
            let since = DateTime::from_timestamp(it.last_transition_time.0.as_second(), 0)?;
            Some((it.type_.clone(), since))
        })
        .collect()
}
