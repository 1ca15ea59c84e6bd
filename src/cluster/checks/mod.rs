//! Makes the checks that the choice of a cluster's spec asks for.

mod job;
mod version;

use rivven_fsm::change::{Answers, Ask, Choice, Facts, JobProgress, Workload, choose};
use rivven_fsm::cluster::pod_check::DryRun;
use rivven_fsm::cluster::{Object, Presence};
use serde_json::json;

use super::observe::live::cached_object;
use super::observe::objects::ObjectState;
use super::render;
use super::resolve::workload::BrokerPods;
use super::revision::Revision;
use crate::k8s::dry_run;
use crate::k8s::jobs::compare_job;
use crate::names;
use crate::observer::Observer;
use crate::shared::pod_check;

/// Answers until there is a choice. Also returns the Job of the checks.
pub(super) async fn answer(
    observer: &Observer,
    pods: &BrokerPods<'_>,
    requested: &Revision,
    facts: &Facts<'_>,
) -> (Choice<Revision>, ObjectState) {
    let key = pods.live.key;
    let live = cached_object(&observer.caches, key, Object::ImageCheckJob)
        .filter(|_| !facts.checks_nothing);
    let mut desired = None;
    let mut answers = Answers::default();
    let choice = loop {
        match choose(pods, &pods.live.history, requested, facts, &answers) {
            Ok(choice) => break choice,
            Err(Ask::DryRun(revision)) => {
                let answer = admit(observer, pods, &revision).await;
                answers.dry_runs.push((revision, answer));
            }
            Err(Ask::References(revision)) => {
                answers.lacks_reference = Some(lacks_reference(observer, pods, &revision).await);
            }
            Err(Ask::Job { .. }) if observer.reader.plan_only => {
                answers.job = Some(JobProgress::default());
            }
            Err(Ask::Job {
                before,
                after,
                new_image,
            }) => {
                let before = pods.template(&before);
                let mut after = pods.template(&after);
                if new_image.is_none() {
                    // It has run before, or its check is skipped.
                    after.main.image.clone_from(&before.main.image);
                }
                let change = pod_check::Change {
                    before: &before,
                    after: &after,
                };
                desired = job::of_change(observer, pods, &change, live.as_ref(), facts.now).await;
                answers.job =
                    Some(pod_check::progress(observer, key, &mut desired, live.as_ref()).await);
            }
            Err(Ask::Version(revision)) => {
                let (version, job) =
                    version::ask_image(observer, pods, &revision, live.as_ref(), facts.now).await;
                answers.version = Some(version);
                desired = job;
            }
            Err(_) => unreachable!("a check that a cluster cannot make"),
        }
    };
    // The Job counts only if it must be created or deleted. In no other state does it block the cluster.
    let presence = compare_job(desired.as_ref(), live.as_ref(), key.uid);
    let presence = presence.filter(|it| matches!(it, Presence::Missing | Presence::Surplus { .. }));
    (
        choice,
        ObjectState {
            desired,
            presence,
            live,
        },
    )
}

async fn admit(observer: &Observer, pods: &BrokerPods<'_>, revision: &Revision) -> DryRun {
    // The StatefulSet is absent while it is replaced.
    let rendered = || render::cluster(&pods.input(revision)).remove(&Object::StatefulSet);
    let set = pods
        .live
        .own_set()
        .cloned()
        .or_else(rendered)
        .unwrap_or_default();
    let pod = dry_run::pod_of(&set, &json!(pods.template(revision)));
    let key = pods.live.key;
    dry_run::admit(
        &observer.reader,
        key.namespace,
        &pod,
        Some(&names::pod(key.name, 0)),
    )
    .await
}

async fn lacks_reference(observer: &Observer, pods: &BrokerPods<'_>, revision: &Revision) -> bool {
    let key = pods.live.key;
    let tls = revision.spec.tls.resolved(key.name);
    let secrets = tls
        .cert_secret_name
        .iter()
        .chain(&tls.client_ca_secret_name)
        .collect();
    !observer.reader.plan_only
        && pod_check::lacks_reference(
            &observer.reader,
            key.namespace,
            &revision.spec.env,
            revision.spec.pod_template.as_ref(),
            secrets,
        )
        .await
}
