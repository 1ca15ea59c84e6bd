//! Checks the connectors with the settings that the choice has selected for them.

use std::collections::BTreeMap;
use std::sync::Arc;

use rivven_fsm::connect::Connector;
use rivven_fsm::connect::choice::{Selection, Settings};
use rivven_fsm::facts::Cluster;
use rivven_fsm::status::{Cause, Reason};

use super::accepted::Entry;
use super::connection::Usable;
use super::connectors::{Checks, Kept, Outcome};
use super::matching;
use super::scope::Scope;
use super::secrets::{Secrets, secret_data};
use super::unreadable;
use super::view::enabled_connectors;
use crate::api::RivvenConnect;
use crate::k8s::error::ObserveError;
use crate::k8s::key::ObjectKey;

pub(super) struct Checked {
    /// The connect with only the connectors that are not stopped, and with their settings.
    pub connect: Box<RivvenConnect>,
    pub kept: Kept,
    pub outcome: Outcome,
}

/// The inner error is a problem of the spec, with which the connectors cannot be checked.
pub(super) async fn check(
    scope: &Scope<'_>,
    connect: &RivvenConnect,
    selection: &Selection,
    connection: &Usable,
    secrets: &Secrets,
    cluster: &Cluster,
) -> Result<Result<Checked, String>, ObserveError> {
    let connect = selected(scope, connect, selection);
    let (kept, unreadable) = values(scope, &connect, selection, secrets).await?;
    let is_requested = kept.is_empty() && selection.refusals.is_empty();
    let topics = &connection.topics;
    let matched = match matching::matched(scope.observer, &connect, topics, is_requested).await {
        Ok(matched) => matched,
        Err(problem) => return Ok(Err(problem)),
    };
    let checks = Checks {
        scope,
        connect: &connect,
        matched: &matched,
        secrets,
        kept: &kept,
    };
    let mut outcome = checks.run(cluster, topics, &connection.access).await;
    // The checks have taken such a Secret for a missing one.
    for (id, refusal) in &mut outcome.refused {
        if let Some(why) = unreadable.get(id) {
            *refusal = Cause::new(Reason::Unreadable, format!("configSecretRef: {why}"));
        }
    }
    Ok(Ok(Checked {
        connect,
        kept,
        outcome,
    }))
}

/// Returns the connect with the selected settings of its connectors.
pub(super) fn selected(
    scope: &Scope<'_>,
    connect: &RivvenConnect,
    selection: &Selection,
) -> Box<RivvenConnect> {
    let mut selected = Box::new(connect.clone());
    selected.spec.replicas = selection.replicas;
    selected.spec.sources.clear();
    selected.spec.sinks.clear();
    for id in enabled_connectors(&connect.spec) {
        match scope
            .accepted
            .selected(&connect.spec, &id, selection.settings(&id))
        {
            Some(Entry::Source(source)) => selected.spec.sources.push(source.clone()),
            Some(Entry::Sink(sink)) => selected.spec.sinks.push(sink.clone()),
            None => {}
        }
    }
    selected
}

/// Returns the values of the connectors with accepted settings, and why those of any connector cannot be read.
async fn values(
    scope: &Scope<'_>,
    connect: &RivvenConnect,
    selection: &Selection,
    secrets: &Secrets,
) -> Result<(Kept, BTreeMap<Connector, String>), ObserveError> {
    let (observer, namespace) = (scope.observer, ObjectKey::of(connect).namespace);
    let (mut kept, mut unreadable) = (Kept::new(), BTreeMap::new());
    for id in enabled_connectors(&connect.spec) {
        let name = Entry::of(&connect.spec, &id).and_then(Entry::secret);
        if selection.settings(&id) != Settings::Accepted {
            let why = name.and_then(|it| secrets.unreadable.get(it));
            unreadable.extend(why.map(|why| (id, why.clone())));
            continue;
        }
        let mut values = scope.accepted.values(&id).map(Arc::new);
        // The Secret of a stopped worker is empty.
        if let (None, Some(name)) = (&values, name) {
            match secret_data(observer, namespace, name).await {
                Err(error @ ObserveError::Kubernetes { .. }) => {
                    unreadable.insert(id.clone(), unreadable::describe(&error));
                }
                read => values = read?,
            }
        }
        kept.insert(id, values);
    }
    Ok((kept, unreadable))
}
