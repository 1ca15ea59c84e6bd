//! Asks the image of a new cluster of several brokers for its version, if its tag does not show it.
//!
//! The operator may not read logs, so `--version` is of no use. The Job starts a standalone broker
//! without a volume instead, whose metrics have the version.

use chrono::{DateTime, Utc};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use rivven_fsm::cluster::image_check::ImageCheck;
use rivven_fsm::cluster::version_check;
use serde::Deserialize;
use serde_json::Value;

use super::admission::{Chosen, ImageVersion};
use super::stored::Stored;
use crate::broker::capabilities;
use crate::cluster::render;
use crate::k8s::jobs::pods_of_jobs;
use crate::k8s::ownership::uid_of;
use crate::k8s::pod;
use crate::k8s::pod_spec::Template;
use crate::names;
use crate::observer::Observer;
use crate::shared::pod_check::{Change, job_of, progress};

/// What the Job's broker requests, in millicores and in MiB.
const REQUESTS: [i128; 2] = [250, 256];

/// Returns the answer, and the Job while it is needed.
pub(super) async fn observe(
    observer: &Observer,
    stored: &Stored<'_>,
    chosen: &Chosen,
    input: &render::Input<'_>,
    live: Option<&Value>,
    now: DateTime<Utc>,
) -> (ImageVersion, Option<Value>) {
    let (key, requested) = (stored.key, &chosen.requested);
    let is_due = requested.spec.replicas > 1
        && capabilities::is_unknown(requested.spec.release())
        && requested.overrides.is_none()
        && stored.stateful_set.is_none()
        && version_check::may_ask(&chosen.admission);
    if !is_due || observer.reader.plan_only || stored.cluster.spec.paused {
        return (ImageVersion::Unknown, None);
    }
    let job = render_job(&requested.pod(input), input);
    let source = job["metadata"]["annotations"][names::SOURCE].to_string();
    let answer = |version: Option<_>| version.map_or(ImageVersion::Unknown, ImageVersion::Known);
    let remembered = observer.memory.get(key.uid, |it| it.image_version.clone());
    if let Some(it) = remembered.filter(|it| it.0 == source) {
        return (answer(it.1), None);
    }

    let mut job = Some(job);
    let state = progress(observer, key, &mut job, live).await;
    let state = state.map_or(ImageCheck::Pending, |(state, _)| state);
    let live = live.filter(|it| {
        it["metadata"]["annotations"][names::SOURCE]
            .to_string()
            .eq(&source)
    });
    let version = match (&state, live) {
        (ImageCheck::Started(pod), Some(live)) if pod.ready => {
            ask(observer, key.namespace, live).await
        }
        _ => None,
    };
    let created = live.and_then(|it| Time::deserialize(&it["metadata"]["creationTimestamp"]).ok());
    let created = created.as_ref().map_or(now, pod::time);
    if version.is_none() && version_check::is_awaited(&state, created, now) {
        return (ImageVersion::Awaited, job);
    }
    let entry = Some(Box::new((source, version.clone())));
    observer
        .memory
        .update(key.uid, |it| it.image_version = entry);
    (answer(version), None)
}

async fn ask(observer: &Observer, namespace: &str, job: &Value) -> Option<String> {
    let newest = pods_of_jobs(&observer.caches, namespace, &[uid_of(job).as_str()].into()).pop()?;
    let address = pod::address(&newest, names::API_PORT)?;
    observer.brokers.uncached_version(&address).await
}

fn render_job(broker: &Template, input: &render::Input<'_>) -> Value {
    let (owner, labels) = (input.owner(), names::image_check_labels(input.name));
    let change = Change {
        before: broker,
        after: broker,
    };
    let mut pod = change.pod(&owner, &labels, REQUESTS);
    render::run_without_clients(&mut pod, input);
    job_of(&pod, &owner, &names::image_check(input.name), &labels)
}
