//! Chooses the settings of each connector: the requested ones, or else the last accepted ones.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rivven_fsm::Cause;
use rivven_fsm::connect::{Connector, Role};

use super::accepted::Entry;
use super::connectors::{Checks, Kept, Outcome};
use super::login::Observed;
use super::scope::{Mode, Scope};
use super::secrets::{Secrets, secret_data};
use super::topics::to_create;
use super::view::{ConnectView, enabled_connectors};
use super::{matching, validation};
use crate::api::{RivvenConnect, RivvenConnectSpec};
use crate::connect::render::translate::Translated;
use crate::k8s::error::ObserveError;
use crate::k8s::key::ObjectKey;

pub(super) struct Admitted {
    /// The connect with only the connectors that run, and with their settings.
    pub connect: Box<RivvenConnect>,
    pub translated: BTreeMap<Connector, Translated>,
    pub kept: Kept,
}

/// Also records in the view the refusals, the topics that sinks read, and the topics to create.
/// `None`: nothing can be rendered, and the view says why.
pub(super) async fn admit(
    scope: &Scope<'_>,
    requested: &RivvenConnect,
    (topics, access): (&BTreeSet<String>, &Observed),
    secrets: &Secrets,
    view: &mut ConnectView,
) -> Result<Option<Admitted>, ObserveError> {
    let (mut connect, mut kept) = (Box::new(requested.clone()), Kept::new());
    connect.spec.sources.retain(|it| it.enabled);
    connect.spec.sinks.retain(|it| it.enabled);
    let mut is_requested = scope.mode == Mode::Requested;
    for id in enabled_connectors(&requested.spec).filter(|_| !is_requested) {
        fall_back(scope, &mut connect, &mut kept, &id).await?;
    }
    let mut refusals = BTreeMap::<Connector, Cause>::new();
    // Accepted settings are checked too: they may have lost a right, or need a port that another source wants.
    // Each round replaces or removes a connector, so the loop ends.
    let Outcome {
        translated,
        reads,
        slots,
        ..
    } = loop {
        let matched = match matching::matched(scope.observer, &connect, topics, is_requested).await
        {
            Ok(matched) => matched,
            Err(problem) => {
                view.observation.requested.problems.push(problem);
                return Ok(None);
            }
        };
        let checks = Checks {
            scope,
            connect: &connect,
            matched: &matched,
            secrets,
            kept: &kept,
        };
        let mut outcome = checks.run(&view.observation, topics, access).await;
        if std::mem::take(&mut is_requested) {
            let validated =
                validation::refusals(scope, &connect, &outcome.translated, secrets, view);
            let Some(invalid) = Box::pin(validated).await? else {
                return Ok(None);
            };
            outcome.refused.extend(invalid);
        }
        if outcome.refused.is_empty() {
            break outcome;
        }
        for (id, refusal) in outcome.refused {
            fall_back(scope, &mut connect, &mut kept, &id).await?;
            refusals.entry(id).or_insert(refusal);
        }
    };
    let starts = |id: &Connector| translated.contains_key(id) && !kept.contains_key(id);
    view.observation.topics = to_create(
        scope.observer,
        requested,
        &view.observation.cluster,
        topics,
        starts,
        &refusals,
    );
    for connector in &mut view.observation.requested.connectors {
        connector.refusal = refusals.remove(&connector.id);
        if let Some(refusal) = connector
            .refusal
            .as_mut()
            .filter(|_| kept.contains_key(&connector.id))
        {
            refusal
                .message
                .push_str(" (it keeps its last accepted settings)");
        }
    }
    (view.reads, view.slots) = (reads, slots);
    view.kept_secrets = kept.values().flatten().cloned().collect();
    Ok(Some(Admitted {
        connect,
        translated,
        kept,
    }))
}

/// Gives a connector its accepted settings. Removes it if it has them already, or may not keep them.
async fn fall_back(
    scope: &Scope<'_>,
    connect: &mut RivvenConnect,
    kept: &mut Kept,
    id: &Connector,
) -> Result<(), ObserveError> {
    let may_keep = kept.remove(id).is_none() && !scope.must_stop.contains(id);
    let entry = scope.accepted.entry(id).filter(|_| may_keep);
    if let Some(entry) = entry {
        let (observer, namespace) = (scope.observer, ObjectKey::of(&*connect).namespace);
        let values = match (scope.accepted.values(id), entry.secret()) {
            // The Secret of a stopped worker is empty.
            (None, Some(name)) => {
                secret_data(&observer.reader, &observer.limits, namespace, name).await?
            }
            (values, _) => values.map(Arc::new),
        };
        kept.insert(id.clone(), values);
    }
    replace(&mut connect.spec, id, entry);
    Ok(())
}

fn replace(spec: &mut RivvenConnectSpec, id: &Connector, entry: Option<Entry<'_>>) {
    let (sources, sinks) = (&mut spec.sources, &mut spec.sinks);
    match (entry, id.role) {
        (Some(Entry::Source(source)), _) => {
            sources
                .iter_mut()
                .filter(|it| it.name == id.name)
                .for_each(|it| it.clone_from(source));
        }
        (Some(Entry::Sink(sink)), _) => {
            sinks
                .iter_mut()
                .filter(|it| it.name == id.name)
                .for_each(|it| it.clone_from(sink));
        }
        (None, Role::Source) => sources.retain(|it| it.name != id.name),
        (None, Role::Sink) => sinks.retain(|it| it.name != id.name),
    }
}
