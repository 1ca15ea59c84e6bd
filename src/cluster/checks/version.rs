//! Asks the image of a new cluster of several brokers for its version, if its tag does not show it.
//!
//! The operator may not read logs, so `--version` is of no use. The Job starts a standalone broker
//! without a volume instead, whose metrics have the version.

use rivven_fsm::change::image_check::ImageCheck;
use rivven_fsm::change::version_check;
use rivven_fsm::change::{ImageVersion, Workload};
use serde_json::Value;

use crate::annotations::{self, Annotations};
use crate::cluster::render;
use crate::cluster::resolve::workload::BrokerPods;
use crate::cluster::revision::Revision;
use crate::k8s::jobs::pods_of_jobs;
use crate::k8s::ownership::uid_of;
use crate::k8s::pod_spec::Template;
use crate::k8s::{object, pod};
use crate::names;
use crate::observer::Observer;
use crate::shared::pod_check::{Change, is_added, job_of, progress};

/// What the Job's broker requests, in millicores and in MiB.
const REQUESTS: [i128; 2] = [250, 256];

/// Returns the answer, and the Job while it is needed.
pub(super) async fn ask_image(
    observer: &Observer,
    pods: &BrokerPods<'_>,
    requested: &Revision,
    live: Option<&Value>,
) -> (ImageVersion, Option<Value>) {
    if observer.reader.plan_only {
        return (ImageVersion::Unknown, None);
    }
    let key = pods.live.key;
    let job = render_job(&pods.template(requested), &pods.input(requested));
    let source_of = |job: &Value| {
        object::metadata(job)
            .load(annotations::SOURCE)
            .cloned()
            .unwrap_or_default()
    };
    let source = source_of(&job);
    let answer = |version: Option<_>| version.map_or(ImageVersion::Unknown, ImageVersion::Known);
    let remembered = observer.memory.get(key.uid, |it| it.image_version.clone());
    if let Some(it) = remembered.filter(|it| it.0 == source) {
        return (answer(it.1), None);
    }

    let mut job = Some(job);
    let state = progress(observer, key, &mut job, live).await;
    let state = state.state.unwrap_or(ImageCheck::Pending);
    let live = live.filter(|it| source_of(it) == source);
    let version = match (&state, live) {
        (ImageCheck::Started(pod), Some(live)) if pod.ready => {
            ask(observer, key.namespace, live).await
        }
        _ => None,
    };
    let created = live.and_then(|it| object::metadata(it).creation_timestamp);
    let created = created.as_ref().map_or(pods.now, pod::time);
    if version.is_none() && version_check::is_awaited(&state, created, pods.now) {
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
    // They never run, and this pod must become ready.
    pod.spec.containers.retain(|it| !is_added(it));
    render::run_without_clients(&mut pod, input);
    job_of(&pod, &owner, &names::image_check(input.name), &labels)
}
