//! Checks before admission that the new image of a single broker runs.

use std::collections::BTreeSet;

use chrono::{DateTime, Utc};
use kube::ResourceExt;
use rivven_fsm::Cause;
use rivven_fsm::cluster::image_check::ImageCheck;
use rivven_fsm::cluster::{Object, Presence};
use serde_json::Value;

use super::desired::Desired;
use super::history::Revision;
use super::live::cached_object;
use super::objects::Compared;
use super::stored::Stored;
use crate::api::common::reference;
use crate::cluster::render;
use crate::k8s::explain::{explain_start, why_no_pod_of_job};
use crate::k8s::jobs::{compare_job, is_complete, pods_of_jobs};
use crate::k8s::pod;
use crate::names;
use crate::observer::Observer;

#[derive(Default)]
pub(super) struct Checked {
    /// The reason why the requested spec is not in force yet.
    pub(super) refusal: Option<Cause>,
    desired: Option<Value>,
    live: Option<Value>,
}

pub(super) async fn observe(
    observer: &Observer,
    stored: &Stored<'_>,
    input: &render::Input<'_>,
    now: DateTime<Utc>,
) -> Checked {
    let key = stored.key;
    if observer.reader.plan_only || stored.deletion().is_some() {
        return Checked::default();
    }
    let live = cached_object(&observer.caches, key, Object::ImageCheckJob);
    let Some(image) = unchecked_image(stored) else {
        return Checked {
            live,
            ..Checked::default()
        };
    };
    // The requested revision has the image that the broker would get, also if the spec names none.
    let desired = render::image_check::job(&stored.requested.input(input));
    let check = match (compare_job(Some(&desired), live.as_ref(), key.uid), &live) {
        (Some(Presence::Current), Some(job)) => progress(observer, key.namespace, job).await,
        (Some(Presence::Foreign { owner }), _) => ImageCheck::Blocked {
            why: format!("Job {} belongs to {owner}", names::image_check(key.name)),
        },
        _ => ImageCheck::Pending,
    };
    Checked {
        refusal: check.refusal(&image, now),
        desired: Some(desired),
        live,
    }
}

/// Returns the requested image if it needs a check, even while the broker is down: a pod that is
/// deleted after a failed check must be recreated with the working image.
fn unchecked_image(stored: &Stored<'_>) -> Option<String> {
    let image = |revision: &Revision| reference(&revision.spec.image, &revision.spec.version);
    let (history, requested) = (&stored.history, image(&stored.requested));
    // With several brokers, a failed rollout halts at the first one.
    let accepted = history
        .accepted
        .as_ref()
        .filter(|accepted| accepted.spec.replicas == 1)?;
    let skipped = stored
        .cluster
        .annotations()
        .get(names::SKIP_IMAGE_CHECK)
        .cloned();
    let known = [
        Some(image(accepted)),
        history.proven.as_ref().map(image),
        skipped,
    ];
    known
        .iter()
        .flatten()
        .all(|known| *known != requested)
        .then_some(requested)
}

async fn progress(observer: &Observer, namespace: &str, job: &Value) -> ImageCheck {
    if is_complete(job) {
        return ImageCheck::Passed;
    }
    let uid = job["metadata"]["uid"].as_str().unwrap_or_default();
    let Some(newest) = pods_of_jobs(&observer.caches, namespace, &BTreeSet::from([uid])).pop()
    else {
        let why = if job["status"]["failed"].as_u64() > job["spec"]["backoffLimit"].as_u64() {
            Some("its Job has failed, and the pods are gone".to_owned())
        } else {
            why_no_pod_of_job(&observer.reader, &observer.memory, namespace, uid).await
        };
        return why.map_or(ImageCheck::Pending, |why| ImageCheck::Blocked { why });
    };
    let mut pod = pod::facts(&newest);
    if let Some(exit) = &mut pod.last_exit {
        // Its container never restarts, so it has no previous log.
        exit.command = exit.command.trim_end_matches(" -p").to_owned();
    }
    explain_start(&observer.reader, &observer.memory, namespace, &mut pod).await;
    ImageCheck::Started(Box::new(pod))
}

impl Checked {
    /// Adds the Job if it must be created or deleted. In no other state does it block the cluster.
    /// A spec that another guard refuses gets no Job, because its image may not be allowed.
    pub(super) fn add(
        self,
        refusals: &[Cause],
        uid: &str,
        desired: &mut Desired,
        compared: &mut Compared,
    ) {
        let job = self.desired.filter(|_| refusals == self.refusal.as_slice());
        let presence = compare_job(job.as_ref(), self.live.as_ref(), uid)
            .filter(|presence| matches!(presence, Presence::Missing | Presence::Surplus { .. }));
        compared.add(
            Object::ImageCheckJob,
            presence.map(|presence| (presence, self.live)),
        );
        desired
            .objects
            .extend(job.map(|job| (Object::ImageCheckJob, job)));
    }
}
