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
use super::pod_check_job::job;
use super::revision::Optional;
use super::stored::Stored;
use super::version_check;
use crate::api::common::reference;
use crate::cluster::render;
use crate::k8s::dry_run;
use crate::k8s::explain::is_pod_overdue;
use crate::k8s::jobs::compare_job;
use crate::k8s::pod_spec::Template;
use crate::names;
use crate::observer::Observer;
use crate::shared::pod_check;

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
    if history.accepted.is_none() {
        (checked.outcome.version, checked.desired) =
            version_check::observe(observer, stored, chosen, input, checked.live.as_ref(), now)
                .await;
    }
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
    let mut requested = chosen.requested.clone();
    if let DryRun::Refused(why) = &check.dry_run {
        // A change that is too large for its quota must not cost the broker what it already has.
        let is_new = |it: &Optional| {
            let image = requested.optional_image(*it);
            image.is_some() && (is_refused || image != accepted.optional_image(*it))
        };
        let optional = [
            Optional::Trimmer,
            Optional::Check,
            Optional::Proxy,
            Optional::Launcher,
        ]
        .into_iter()
        .filter(|it| *it != Optional::Proxy || !stored.has_aborted_records)
        .filter(is_new)
        .collect();
        if let Some(omitted) = fewest_to_omit(observer, stored, &input, &requested, optional).await
        {
            requested = requested.without(&omitted, why);
            checked.outcome.omitted = Some((omitted, why.clone()));
            (after, check.dry_run) = (requested.pod(&input), DryRun::Passed);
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
        // The pod can start without a proxy that nobody asked for, and without the launcher.
        let optional = [Optional::Launcher, Optional::Proxy];
        let optional = &optional[..if stored.has_aborted_records { 1 } else { 2 }];
        let pods = [accepted, &requested].map(|it| it.without(optional, "").pod(&input));
        checked.desired = job(observer, key, &input, pods, &check, checked.live.as_ref()).await;
    }
    let progress = pod_check::progress(observer, key, &mut checked.desired, checked.live.as_ref());
    if let Some((job, container)) = progress.await {
        check.new_image.take_if(|_| container != names::CONTAINER);
        check.job = Some(job);
    }
    checked.outcome.refusal = check.refusal(now);
    checked
}

/// Returns those of the `optional` containers without which the pod is admitted, if it then is.
async fn fewest_to_omit(
    observer: &Observer,
    stored: &Stored<'_>,
    input: &render::Input<'_>,
    revision: &Revision,
    optional: Vec<Optional>,
) -> Option<Vec<Optional>> {
    let pod = |omitted: &[Optional]| revision.without(omitted, "").pod(input);
    if admit(observer, stored, input, &pod(&optional)).await != DryRun::Passed {
        return None;
    }
    let mut omitted = optional.clone();
    for container in optional {
        let mut fewer = omitted.clone();
        fewer.retain(|it| *it != container);
        if admit(observer, stored, input, &pod(&fewer)).await == DryRun::Passed {
            omitted = fewer;
        }
    }
    Some(omitted)
}

pub(super) async fn admit(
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
