//! Checks that the changed pod of a single broker can start, before its spec is accepted. With several
//! brokers, a failed rollout halts at the first one.

use chrono::{DateTime, Utc};
use kube::ResourceExt;
use rivven_fsm::cluster::pod_check::{DryRun, PodCheck};
use rivven_fsm::cluster::{Admission, Object, Presence};
use serde_json::{Value, json};

use super::admission::{Chosen, Outcome};
use super::history::Revision;
use super::live::cached_object;
use super::objects::Separate;
use super::stored::Stored;
use crate::api::common::reference;
use crate::cluster::render;
use crate::k8s::dry_run;
use crate::k8s::explain::is_pod_overdue;
use crate::k8s::jobs::compare_job;
use crate::k8s::pod_spec::Template;
use crate::names;
use crate::observer::Observer;
use crate::shared::pod_check::{self, Change};

/// The fields of a spec that can keep its pod from being created, scheduled or started.
const POD_FIELDS: [&str; 19] = [
    "affinity",
    "auth",
    "env",
    "image",
    "imagePullPolicy",
    "imagePullSecrets",
    "inheritedMetadata",
    "nodeSelector",
    "podAnnotations",
    "podLabels",
    "priorityClassName",
    "resources",
    "securityContext",
    "serviceAccountName",
    "sidecars",
    "tls",
    "tolerations",
    "topologySpreadConstraints",
    "version",
];

#[derive(Default)]
pub(super) struct Checked {
    pub(super) outcome: Outcome,
    desired: Option<Value>,
    live: Option<Value>,
}

/// Checks even while the broker is down: a pod that is deleted after a failed check must be recreated
/// from the template that works. A spec that another guard refuses is not checked, because its image
/// may not be allowed.
pub(super) async fn observe(
    observer: &Observer,
    stored: &Stored<'_>,
    chosen: &Chosen,
    input: &render::Input<'_>,
    now: DateTime<Utc>,
) -> Checked {
    let (key, history) = (stored.key, &stored.history);
    if stored.deletion().is_some() {
        return Checked::default();
    }
    let mut checked = Checked {
        live: cached_object(&observer.caches, key, Object::ImageCheckJob),
        ..Checked::default()
    };
    let is_due = chosen.admission == Admission::Accepted && !history.was_halted(&chosen.template);
    let accepted = history.accepted.as_ref();
    let Some(accepted) = accepted.filter(|accepted| is_due && accepted.spec.replicas == 1) else {
        return checked;
    };
    let is_refused = stored
        .stateful_set
        .as_ref()
        .is_some_and(|set| is_pod_overdue(&observer.memory, &set.uid));
    if *accepted == *chosen.requested && !is_refused {
        return checked;
    }
    let input = render::Input {
        certificate: chosen.certificate.material.as_ref(),
        ..*input
    };
    let (before, mut after) = (accepted.pod(&input), chosen.requested.pod(&input));
    let mut check = PodCheck::default();
    if before != after || is_refused {
        check.dry_run = admit(observer, stored, &input, &after).await;
    }
    // The broker must start where its trimmer cannot, unless the spec says how large that is.
    let is_optional = chosen.requested.trimmer_image.is_some()
        && chosen.requested.spec.trimmer_resources().is_none()
        && (is_refused || accepted.trimmer_image != chosen.requested.trimmer_image);
    if is_optional && matches!(check.dry_run, DryRun::Refused(_)) {
        let mut revision = chosen.requested.clone();
        revision.trimmer_image = None;
        let without = revision.pod(&input);
        if admit(observer, stored, &input, &without).await == DryRun::Passed {
            (after, check.dry_run) = (without, DryRun::Passed);
            checked.outcome.omit_trimmer = true;
        }
    }
    let has_run = history
        .proven
        .as_ref()
        .is_some_and(|proven| proven.pod(&input) == after);
    if before == after || has_run {
        return checked;
    }

    check.fields = pod_check::changed_fields(&json!(accepted.spec), &json!(chosen.requested.spec));
    check
        .fields
        .retain(|field| POD_FIELDS.contains(&field.as_str()));
    check.new_image = unchecked_image(stored, accepted);
    if check.new_image.is_none() && pod_check::is_skipped(stored.cluster) {
        return checked;
    }
    if pod_check::is_skipped(stored.cluster) {
        check.dry_run = DryRun::Passed;
    }
    if check.dry_run == DryRun::Passed && !observer.reader.plan_only {
        checked.desired = job(&input, &before, after, &check);
    }
    let progress = pod_check::progress(observer, key, &mut checked.desired, checked.live.as_ref());
    if let Some((job, container)) = progress.await {
        check.new_image.take_if(|_| container != names::CONTAINER);
        check.job = Some(job);
    }
    checked.outcome.refusal = check.refusal(now);
    checked
}

async fn admit(
    observer: &Observer,
    stored: &Stored<'_>,
    input: &render::Input<'_>,
    template: &Template,
) -> DryRun {
    // The StatefulSet is absent while it is replaced.
    let rendered = || render::cluster(input).remove(&Object::StatefulSet);
    let set = stored
        .own_set()
        .cloned()
        .or_else(rendered)
        .unwrap_or_default();
    let (key, pod) = (stored.key, dry_run::pod_of(&set, &json!(template)));
    let running = names::pod(key.name, 0);
    dry_run::admit(&observer.reader, key.namespace, &pod, Some(&running)).await
}

/// Returns the Job, if the change needs one.
fn job(
    input: &render::Input<'_>,
    before: &Template,
    mut after: Template,
    check: &PodCheck,
) -> Option<Value> {
    if check.new_image.is_none() {
        // It has run before, or its check is skipped.
        after.main.image.clone_from(&before.main.image);
    }
    let change = Change {
        before,
        after: &after,
    };
    change.needs_job().then(|| {
        change.job(
            &input.owner(),
            &names::image_check(input.name),
            &names::image_check_labels(input.name),
            &names::selector(input.name),
        )
    })
}

/// Returns the requested image if it has not run before, and its check is not skipped.
fn unchecked_image(stored: &Stored<'_>, accepted: &Revision) -> Option<String> {
    let image = |revision: &Revision| reference(&revision.spec.image, &revision.spec.version);
    let requested = image(&stored.requested);
    let skipped = stored.cluster.annotations().get(names::SKIP_IMAGE_CHECK);
    let known = [
        Some(image(accepted)),
        stored.history.proven.as_ref().map(image),
        skipped.cloned(),
    ];
    let is_new = known.iter().flatten().all(|known| *known != requested);
    is_new.then_some(requested)
}

impl Checked {
    /// The Job counts only if it must be created or deleted. In no other state does it block the cluster.
    pub(super) fn into_job(self, uid: &str) -> Separate {
        Separate {
            presence: compare_job(self.desired.as_ref(), self.live.as_ref(), uid).filter(
                |presence| matches!(presence, Presence::Missing | Presence::Surplus { .. }),
            ),
            desired: self.desired,
            live: self.live,
        }
    }
}
