//! Collects the values of `rivven.io/restarted-at` from which that of a worker's pod template is chosen.

use k8s_openapi::api::core::v1::PodTemplateSpec;
use kube::ResourceExt;
use rivven_fsm::connect::is_job;

use crate::annotations::{Annotations, RESTARTED_AT};
use crate::api::RivvenConnect;
use crate::k8s::caches::Caches;
use crate::k8s::key::ObjectKey;
use crate::names;

pub(super) fn restarted_at(
    caches: &Caches,
    connect: &RivvenConnect,
    worker: u32,
) -> Option<String> {
    let request = connect.annotations().load(RESTARTED_AT);
    let key = ObjectKey::of(connect);
    let name = names::worker(key.name, worker);
    let value = |pod: &PodTemplateSpec| pod.metadata.as_ref()?.load(RESTARTED_AT).cloned();
    let template = if is_job(worker) {
        let job = caches.jobs.get(key.namespace, &name);
        job.map(|it| value(&it.spec.as_ref()?.template))
    } else {
        let deployment = caches.deployments.get(key.namespace, &name);
        deployment.map(|it| value(&it.spec.as_ref()?.template))
    };
    rivven_fsm::change::restarted_at(request.map(String::as_str), template, &[])
}
