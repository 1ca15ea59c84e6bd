//! Renders the Job that shows whether the changed pod of a single broker can start.

use k8s_openapi::api::batch::v1::Job;
use rivven_contract::foreign::is_over_quota;
use rivven_fsm::change::pod_check::DryRun;
use rivven_fsm::change::{Room, Trial};
use rivven_fsm::facts::Presence;
use serde_json::Value;

use crate::cluster::resolve::workload::BrokerPods;
use crate::k8s::jobs::{compare_job, pods_of_jobs};
use crate::k8s::key::ObjectKey;
use crate::k8s::ownership::uid_of;
use crate::k8s::pod_spec::{Template, push};
use crate::k8s::{dry_run, object, pod, volume};
use crate::names;
use crate::observer::Observer;
use crate::shared::pod_check::{Change, job_of};

/// Returns the Job, if the change needs one.
pub(super) async fn of_change(
    observer: &Observer,
    pods: &BrokerPods<'_>,
    change: &Change<'_>,
    live: Option<&Value>,
) -> Option<Value> {
    if !change.needs_job() {
        return None;
    }
    let key = pods.live.key;
    let input = pods.input(&pods.live.requested);
    let (owner, name) = (input.owner(), names::image_check(key.name));
    let (labels, broker) = (
        names::image_check_labels(key.name),
        names::selector(key.name),
    );
    let runs = pods
        .live
        .first_pod
        .as_ref()
        .is_some_and(|it| pod::facts(it).is_up());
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
    let hash = beside.hash();
    let mut trial = Trial {
        live: current.map(|it| {
            if *it == beside {
                Room::OwnNode
            } else {
                Room::AnyNode
            }
        }),
        is_unschedulable: live.is_some_and(|it| is_unschedulable(observer, key, it)),
        ..Trial::default()
    };
    let room = observer.memory.update(key.uid, |state| {
        let remembered = state.own_node_full.take().filter(|it| it.0 == hash);
        trial.own_node_full_at = remembered.map(|it| it.1);
        let room = trial.next(pods.now);
        state.own_node_full = trial.own_node_full_at.map(|at| Box::new((hash, at)));
        room
    });
    if room == Room::OwnNode {
        return Some(job(&beside));
    }
    if let Some(pod) = current.filter(|it| **it != beside) {
        return Some(job(pod));
    }
    // A quota may lack room for a second pod of that size, although the new one would fit.
    let trial = dry_run::pod_of(&object::typed::<Job>(&job(&whole)), whole.clone().into());
    Some(
        match dry_run::admit(&observer.reader, key.namespace, &trial, None).await {
            DryRun::Refused(why) if is_over_quota(&why) => job(&least),
            _ => job(&whole),
        },
    )
}

fn is_unschedulable(observer: &Observer, key: ObjectKey<'_>, job: &Value) -> bool {
    let newest = pods_of_jobs(
        &observer.caches,
        key.namespace,
        &[uid_of(job).as_str()].into(),
    )
    .pop();
    newest.is_some_and(|it| pod::facts(&it).unschedulable.is_some())
}
