//! Takes a container that nobody asked for out of the recorded specs, if it keeps the pod from starting.

use chrono::{DateTime, Utc};
use k8s_openapi::api::core::v1::Pod;
use rivven_fsm::cluster::StatefulSet;
use rivven_fsm::cluster::optional_containers::{Change, Start};

use super::history::History;
use super::revision::Optional::{Check, Launcher, Proxy};
use super::revision::Revision;
use crate::cluster::render::trimmer::LAUNCHER;
use crate::k8s::pod;
use crate::k8s::redact::sanitize;
use crate::names;

/// The changed template then replaces the pod, as it does any pod that is down.
pub(super) fn adapt(
    history: &mut History,
    set: &StatefulSet,
    live: &Pod,
    keeps_proxy: bool,
    now: DateTime<Utc>,
) {
    let broker = pod::facts(live);
    // The pod of an earlier template says nothing about this one.
    let is_current = set.update_revision.as_ref() == Some(&broker.revision);
    let Some(accepted) = history
        .accepted
        .as_ref()
        .filter(|_| is_current && !broker.ready)
    else {
        return;
    };
    let facts = |container, name| {
        accepted
            .optional_image(container)
            .map(|_| pod::container_facts(live, name))
    };
    let mut start = Start::default();
    start.broker = Some(broker);
    start.check = facts(Check, names::CHECK_CONTAINER);
    start.proxy = facts(Proxy, names::PROXY_CONTAINER).filter(|_| !keeps_proxy);
    start.launcher = accepted.optional_image(Launcher).map(|_| LAUNCHER);
    start.has_served = pod::has_been_ready(live);
    start.has_tried_smaller_pod = accepted.has_tried_smaller_pod && !keeps_proxy;
    let Some(change) = start.change(now) else {
        return;
    };
    // After a rollback, the template is rendered from the proven spec.
    let proven = history.proven.as_mut().filter(|_| history.halt.is_some());
    for revision in history.accepted.iter_mut().chain(proven) {
        apply(&change, revision, keeps_proxy);
    }
}

fn apply(change: &Change, revision: &mut Revision, keeps_proxy: bool) {
    let (containers, why): (&[_], _) = match change {
        Change::OmitCheck(why) => (&[Check], why),
        Change::OmitLauncher(why) => (&[Launcher], why),
        Change::OmitBoth(why) if keeps_proxy => (&[Check], why),
        Change::OmitBoth(why) => (&[Check, Proxy], why),
        Change::OmitProxy(why) | Change::TrySmallerPod(why) => (&[Proxy], why),
        Change::RestoreProxy if revision.has_default_proxy() => {
            return revision.proxy_image.clone_from(&revision.trimmer_image);
        }
        _ => return,
    };
    *revision = *revision.without(containers, &sanitize(why, &[]));
    revision.has_tried_smaller_pod = matches!(change, Change::TrySmallerPod(_));
}
