//! Makes the checks that the choice of a cluster's spec asks for.

mod job;
pub(super) mod replacement;
mod version;

use rivven_fsm::change::pod_check::DryRun;
use rivven_fsm::change::{
    Checks, Choice, ImageVersion, Inputs, JobProgress, Workload, check_and_choose,
};
use rivven_fsm::cluster::Object;
use rivven_fsm::facts::Presence;
use serde_json::Value;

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
    facts: &Inputs<'_>,
) -> (Choice<Revision>, ObjectState) {
    let key = pods.live.key;
    let live = cached_object(&observer.caches, key, Object::ImageCheckJob)
        .filter(|_| !facts.checks_nothing);
    let mut checks = BrokerChecks {
        observer,
        pods,
        live_job: live.as_ref(),
        desired_job: None,
    };
    let choice = check_and_choose(pods, &pods.live.history, requested, facts, &mut checks).await;
    let desired = checks.desired_job;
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

struct BrokerChecks<'a> {
    observer: &'a Observer,
    pods: &'a BrokerPods<'a>,
    live_job: Option<&'a Value>,
    desired_job: Option<Value>,
}

impl Checks<Revision> for BrokerChecks<'_> {
    async fn dry_run(&mut self, revision: &Revision) -> DryRun {
        admit(self.observer, self.pods, revision).await
    }

    async fn lacks_reference(&mut self, revision: &Revision) -> bool {
        lacks_reference(self.observer, self.pods, revision).await
    }

    async fn job(
        &mut self,
        before: &Revision,
        after: &Revision,
        has_new_image: bool,
    ) -> JobProgress {
        let Self {
            observer,
            pods,
            live_job,
            ..
        } = *self;
        if observer.reader.plan_only {
            return JobProgress::default();
        }
        let before = pods.template(before);
        let mut after = pods.template(after);
        if !has_new_image {
            // It has run before, or its check is skipped.
            after.main.image.clone_from(&before.main.image);
        }
        let change = pod_check::Change {
            before: &before,
            after: &after,
        };
        self.desired_job = job::of_change(observer, pods, &change, live_job).await;
        pod_check::progress(observer, pods.live.key, &mut self.desired_job, live_job).await
    }

    async fn version(&mut self, revision: &Revision) -> ImageVersion {
        let (version, job) =
            version::ask_image(self.observer, self.pods, revision, self.live_job).await;
        self.desired_job = job;
        version
    }
}

async fn admit(observer: &Observer, pods: &BrokerPods<'_>, revision: &Revision) -> DryRun {
    let template = pods.template(revision);
    let pod = if let Some(set) = pods.live.own_set() {
        dry_run::first_pod_of(set, template.into())
    } else {
        // The StatefulSet is absent while it is replaced.
        let rendered = render::cluster_with(template.clone(), &pods.input(revision));
        dry_run::first_pod_of(&rendered.stateful_set, template.into())
    };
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
