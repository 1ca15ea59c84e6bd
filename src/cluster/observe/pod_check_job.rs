//! Chooses the Job that shows whether the changed pod of a single broker can start.
//!
//! A larger or moved pod fits if the broker's node has room for the increase, or if a node that reaches
//! the volume has room for all of it. One pod cannot ask both, so two Jobs take turns.

use std::collections::BTreeSet;

use rivven_fsm::cluster::Presence;
use rivven_fsm::cluster::pod_check::{DryRun, PodCheck};
use serde_json::{Value, json};

use crate::cluster::render;
use crate::k8s::jobs::{compare_job, pods_of_jobs};
use crate::k8s::key::ObjectKey;
use crate::k8s::pod_spec::{Template, push};
use crate::k8s::{dry_run, pod, volume};
use crate::names;
use crate::observer::Observer;
use crate::shared::brokers::broker_pod;
use crate::shared::pod_check::{Change, job_of};

/// Returns the Job, if the change needs one.
pub(super) async fn job(
    observer: &Observer,
    key: ObjectKey<'_>,
    input: &render::Input<'_>,
    [before, mut after]: [Template; 2],
    check: &PodCheck,
    live: Option<&Value>,
) -> Option<Value> {
    if check.new_image.is_none() {
        // It has run before, or its check is skipped.
        after.main.image.clone_from(&before.main.image);
    }
    let change = Change {
        before: &before,
        after: &after,
    };
    if !change.needs_job() {
        return None;
    }
    let (owner, name) = (input.owner(), names::image_check(key.name));
    let (labels, broker) = (
        names::image_check_labels(key.name),
        names::selector(key.name),
    );
    let runs = broker_pod(&observer.caches, key, 0).is_some_and(|it| pod::facts(&it).is_up());
    if !runs || !change.affects_scheduling() {
        return Some(change.job(&owner, &name, &labels, &broker));
    }
    let job = |pod: &Template| job_of(pod, &owner, &name, &labels);
    let mut beside = change.pod(&owner, &labels, change.increase());
    beside.require_node_of(broker);
    let with_volume = |requests| {
        // The scheduler obeys the volume's node affinity, and the kubelet ignores a volume that no
        // container mounts. This Job is replaced when the broker stops, so it cannot hold the volume.
        let mut pod = change.pod(&owner, &labels, requests);
        push(
            &mut pod.spec.volumes,
            volume::claim("data", &names::claim(key.name, 0)),
        );
        pod
    };
    let (whole, least) = (with_volume(change.total()), with_volume(change.increase()));
    let is_live =
        |pod: &&Template| compare_job(Some(&job(pod)), live, key.uid) == Some(Presence::Current);
    let current = [&beside, &whole, &least].into_iter().find(is_live);
    // When this entry expires, the broker's node is tried again, because it may have room by then.
    let no_room = key.cache_key(format!("no room for {}", beside.hash()));
    let cache = &observer.reader.cache;
    match current {
        Some(pod) if !is_unschedulable(observer, key, live?) => return Some(job(pod)),
        Some(pod) if *pod == beside => cache.insert(no_room, (), 0),
        _ if cache.get::<()>(&no_room).is_none() => return Some(job(&beside)),
        Some(pod) => return Some(job(pod)),
        None => {}
    }
    // A quota may lack room for a second pod of that size, although the new one would fit.
    let trial = dry_run::pod_of(&job(&whole), &json!(whole));
    Some(
        match dry_run::admit(&observer.reader, key.namespace, &trial, None).await {
            DryRun::Refused(why) if why.contains("exceeded quota") => job(&least),
            _ => job(&whole),
        },
    )
}

fn is_unschedulable(observer: &Observer, key: ObjectKey<'_>, job: &Value) -> bool {
    let uids = BTreeSet::from_iter(job["metadata"]["uid"].as_str());
    let newest = pods_of_jobs(&observer.caches, key.namespace, &uids).pop();
    newest.is_some_and(|it| pod::facts(&it).unschedulable.is_some())
}
