//! Has the bundled worker validate changed connectors in a Job, before a worker stops for them.

use std::collections::{BTreeMap, BTreeSet};

use rivven_contract::worker::ValidationErrors;
use rivven_fsm::connect::choice::{Refusals, Verdict};
use rivven_fsm::connect::{Connector, Role, Unvalidated};
use rivven_fsm::facts::Presence;
use rivven_fsm::status::{Cause, Reason};
use serde_json::Value;

use super::accepted::Entry;
use super::admission::Checked;
use super::scope::Scope;
use super::secrets::{Secrets, secret_values, versioned_secret};
use super::view::enabled_connectors;
use crate::api::RivvenConnect;
use crate::connect::render::login::FORWARDER_ADDRESS;
use crate::connect::render::translate::{Translated, variable};
use crate::connect::render::validation::{Variables, job};
use crate::connect::render::{bare_template, files};
use crate::k8s::error::ObserveError;
use crate::k8s::jobs::{Attempt, compare_job, outcome, pods_of_jobs};
use crate::k8s::key::ObjectKey;
use crate::k8s::ownership::uid_of;
use crate::k8s::redact::sanitize;
use crate::k8s::{container, object, pod};
use crate::names;
use crate::shared::pod_check;

fn error_of<'a>(errors: &'a ValidationErrors, id: &Connector) -> Option<&'a String> {
    let by_name = match id.role {
        Role::Source => &errors.sources,
        Role::Sink => &errors.sinks,
    };
    by_name.get(&id.name).or(errors.error.as_ref())
}

/// The Job that validates changed connectors.
#[derive(Default)]
pub(super) struct Validation {
    /// Its name and its state, if it is desired or exists.
    pub job: Option<(String, Presence)>,
    pub desired: Option<Value>,
}

/// Returns a Job that is left from an earlier validation.
pub(super) fn surplus_job(scope: &Scope<'_>, key: ObjectKey<'_>) -> Option<(String, Presence)> {
    let name = names::connect_validation(key.name);
    let live = scope.observer.caches.json("Job", key.namespace, &name);
    compare_job(None, live.as_ref(), key.uid).map(|it| (name, it))
}

/// The Job stays for as long as a connector is refused, because its pod has the only record of that.
pub(super) async fn verdict(
    scope: &Scope<'_>,
    checked: &Checked,
    changed: &BTreeSet<Connector>,
    secrets: &Secrets,
) -> Result<(Verdict, Validation), ObserveError> {
    let (connect, translated) = (&*checked.connect, &checked.outcome.translated);
    let (key, caches) = (ObjectKey::of(connect), &scope.observer.caches);
    // A source that has completed does not run again.
    let changed: Vec<_> = changed
        .iter()
        .filter(|id| translated.contains_key(id))
        .collect();
    let mut desired = None;
    if !changed.is_empty() {
        desired = desired_job(scope, connect, translated).await?;
    }
    let name = names::connect_validation(key.name);
    let live = caches.json("Job", key.namespace, &name);
    let progress = pod_check::progress(scope.observer, key, &mut desired, live.as_ref()).await;
    let mut presence = compare_job(desired.as_ref(), live.as_ref(), key.uid);
    let current = live.filter(|_| presence == Some(Presence::Current));
    let uid = current.as_ref().map(uid_of).unwrap_or_default();
    let created = current
        .as_ref()
        .and_then(|it| object::metadata(it).creation_timestamp);
    let created = created.as_ref().map_or(scope.now, pod::time);

    let values = secret_values(connect, secrets.data.values().flatten());
    let redacted = |reason, message: &str| Cause::new(reason, sanitize(message, &values));
    let errors = current.and_then(|_| result(scope, key.namespace, &uid));
    let state = progress
        .state
        .map(|it| Unvalidated::of(&it, created, scope.now));
    let verdict = match (errors, state) {
        (Some(errors), _) => Ok(changed
            .into_iter()
            .filter_map(|id| {
                Some((
                    id.clone(),
                    redacted(Reason::ConnectorRefused, error_of(&errors, id)?),
                ))
            })
            .collect()),
        (None, None) => Ok(Refusals::new()),
        (None, Some(Unvalidated::Refuse(it))) => {
            Err(Unvalidated::Refuse(redacted(it.reason, &it.message)))
        }
        (None, Some(unvalidated)) => Err(unvalidated),
    };
    if verdict == Err(Unvalidated::Repeat) {
        presence = Some(Presence::Surplus { uid });
    }
    let job = presence.map(|it| (name, it));
    Ok((verdict, Validation { job, desired }))
}

/// The Job gets all connectors, so that it stays the same when the valid ones have been accepted.
async fn desired_job(
    scope: &Scope<'_>,
    connect: &RivvenConnect,
    translated: &BTreeMap<Connector, Translated>,
) -> Result<Option<Value>, ObserveError> {
    let (key, spec, observer) = (ObjectKey::of(connect), &connect.spec, scope.observer);
    let (mut references, mut versions) = (Vec::new(), BTreeMap::new());
    for id in translated.keys() {
        if let Some(name) = Entry::of(spec, id).and_then(Entry::secret)
            && let Some((data, version)) = versioned_secret(observer, key.namespace, name).await?
        {
            let reference =
                |key: &String| container::env_from_secret(&variable(id, key), name, key);
            references.extend(data.keys().map(reference));
            versions.insert(name.clone(), version);
        }
    }
    let all: BTreeSet<_> = enabled_connectors(spec).collect();
    // The file needs the address of a broker, which the Job never uses.
    let file = files(
        spec,
        FORWARDER_ADDRESS,
        None,
        &[(0, all)].into(),
        translated,
    )
    .remove(&0);
    let variables = Variables {
        references,
        versions,
    };
    Ok(file.and_then(|file| job(key, spec, &bare_template(key, spec), &file.text, variables)))
}

fn result(scope: &Scope<'_>, namespace: &str, job: &str) -> Option<ValidationErrors> {
    let pods = pods_of_jobs(&scope.observer.caches, namespace, &[job].into());
    pods.iter().find_map(|pod| {
        let Attempt::Succeeded(end) = outcome(pod) else {
            return None;
        };
        let message = end.message.as_deref().unwrap_or_default();
        if message.is_empty() {
            return Some(ValidationErrors::default());
        }
        // The kubelet cuts the messages of a pod with many containers, and only errors are that long.
        Some(
            serde_json::from_str(message).unwrap_or_else(|_| ValidationErrors {
                error: Some(format!("the worker's validation has reported: {message}")),
                ..ValidationErrors::default()
            }),
        )
    })
}
