//! Asks the API server whether it would admit a pod or a Job. A dry run stores nothing.

use std::collections::BTreeMap;
use std::time::Duration;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{Pod, PodSpec, PodTemplateSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::api::{DeleteParams, PostParams};
use kube::{Resource, ResourceExt};
use rivven_contract::foreign::is_over_quota;
use rivven_fsm::change::pod_check::DryRun;
use serde_json::{Value, json};

use super::container::{self, total};
use super::pod_spec::push;
use super::read::Reader;
use super::read_cache::Key;
use super::{compare, object, redact, volume};
use crate::api::quantity::nanos;
use crate::errors::in_words;

/// An answer is asked for again at this age, because no watch reports a new quota or account.
const MAX_AGE: Duration = Duration::from_mins(1);
/// The refusals that are about the dry run or about who sends it, and not about the pod.
const NOT_POSSIBLE: [&str; 2] = ["cannot create resource", "does not support dry run"];
const DRY_RUN: PostParams = PostParams {
    dry_run: true,
    field_manager: None,
};

/// Returns the pod that the controller of `workload` would create from `template`. It is boxed,
/// because it is held across awaits.
pub(crate) fn pod_of(
    workload: &impl Resource<DynamicType = ()>,
    template: PodTemplateSpec,
) -> Box<Pod> {
    let mut metadata = template.metadata.unwrap_or_default();
    metadata.name = Some(format!("{}-dry-run", workload.name_any()));
    // Some policies refuse pods without a controller.
    metadata.owner_references = workload.owner_ref(&()).map(|owner| {
        vec![OwnerReference {
            controller: Some(true),
            ..owner
        }]
    });
    Box::new(Pod {
        metadata,
        spec: template.spec,
        status: None,
    })
}

/// Like [`pod_of`], with the volumes of the first pod of a StatefulSet.
pub(crate) fn first_pod_of(set: &StatefulSet, mut template: PodTemplateSpec) -> Box<Pod> {
    let volumes = &mut template.spec.get_or_insert_default().volumes;
    let claims = set.spec.iter().flat_map(|it| &it.volume_claim_templates);
    for name in claims.flatten().map(ResourceExt::name_any) {
        let claim = format!("{name}-{}-0", set.name_any());
        push(volumes, volume::claim(&name, &claim));
    }
    pod_of(set, template)
}

/// Returns whether `pod` would be admitted once the pod named `replaces` is gone.
pub(crate) async fn admit(
    reader: &Reader,
    namespace: &str,
    pod: &Pod,
    replaces: Option<&str>,
) -> DryRun {
    let key = Key::shared(
        namespace,
        format!("dry run of {}", compare::hash(&json!(pod))),
    );
    if let Some(answer) = reader.cache.newer_than(&key, MAX_AGE) {
        return answer;
    }
    match create(reader, namespace, pod, replaces).await {
        Ok(answer) => {
            reader.cache.insert(key, answer.clone(), 1024);
            answer
        }
        // A plan goes on without it.
        Err(_) if reader.plan_only => DryRun::Passed,
        Err(error) => DryRun::Failed(redact::sanitize(&in_words(&error), &[])),
    }
}

/// Returns why this StatefulSet would not be created, once the one of the same name is gone.
pub(crate) async fn replacement_refusal(reader: &Reader, set: &StatefulSet) -> Option<String> {
    let namespace = set.namespace().filter(|_| !reader.plan_only)?;
    let api = reader.api::<StatefulSet>(&namespace);
    let why = match api.create(&DRY_RUN, set).await.err()? {
        // The name is checked after admission.
        kube::Error::Api(status) if status.reason == "AlreadyExists" => return None,
        error => in_words(&error),
    };
    // The present StatefulSet still counts against a quota.
    let says_nothing = is_over_quota(&why) || NOT_POSSIBLE.iter().any(|text| why.contains(text));
    (!says_nothing).then(|| redact::sanitize(&why, &[]))
}

/// Returns why this StatefulSet would not be deleted.
pub(crate) async fn deletion_refusal(reader: &Reader, set: &StatefulSet) -> Option<String> {
    let namespace = set.namespace().filter(|_| !reader.plan_only)?;
    let (api, name) = (reader.api::<StatefulSet>(&namespace), set.name_any());
    let params = DeleteParams::orphan().dry_run();
    let why = match api.delete(&name, &params).await.err()? {
        kube::Error::Api(status) if status.code == 404 => return None,
        error => in_words(&error),
    };
    let says_nothing = NOT_POSSIBLE.iter().any(|text| why.contains(text));
    (!says_nothing).then(|| redact::sanitize(&why, &[]))
}

async fn create(
    reader: &Reader,
    namespace: &str,
    pod: &Pod,
    replaces: Option<&str>,
) -> Result<DryRun, kube::Error> {
    let api = reader.api::<Pod>(namespace);

    let why = match api.create(&DRY_RUN, pod).await {
        Ok(_) => return Ok(DryRun::Passed),
        // The name is checked after admission.
        Err(kube::Error::Api(status)) if status.reason == "AlreadyExists" => {
            return Ok(DryRun::Passed);
        }
        Err(kube::Error::Api(status)) if matches!(status.code, 400 | 403 | 422) => {
            status.message.clone()
        }
        Err(error) => return Err(error),
    };
    if NOT_POSSIBLE.iter().any(|text| why.contains(text)) {
        return Ok(DryRun::Passed);
    }
    if let Some(name) = replaces.filter(|_| is_over_quota(&why))
        && let Some(running) = api.get_opt(name).await?
        && let Some((running, new)) = running.spec.zip(pod.spec.as_ref())
        // A quota for another priority class does not count the running pod. Without one, both have the default.
        && (new.priority_class_name.is_none() || new.priority_class_name == running.priority_class_name)
        && fits_instead_of(&why, &running) == Some(true)
    {
        return Ok(DryRun::Passed);
    }
    // The name of the dry run would only confuse.
    let why = why
        .split_once(" is forbidden: ")
        .map_or(why.as_str(), |(_, why)| why);
    Ok(DryRun::Refused(redact::sanitize(why, &[])))
}

/// Returns why a quota or a policy would refuse a Job.
pub(crate) async fn job_refusal(reader: &Reader, namespace: &str, job: &Value) -> Option<String> {
    let key = Key::shared(namespace, format!("dry run of {}", compare::hash(job)));
    if let Some(why) = reader.cache.newer_than::<String>(&key, MAX_AGE) {
        return Some(why);
    }
    let job: Job = object::typed(job);
    match reader.api::<Job>(namespace).create(&DRY_RUN, &job).await {
        Err(kube::Error::Api(status)) if matches!(status.code, 400 | 403 | 422) => {
            let why = redact::sanitize(&status.message, &[]);
            reader.cache.insert(key, why.clone(), 1024);
            Some(why)
        }
        // Any other error is reported when the Job is created.
        _ => None,
    }
}

/// Returns whether a quota that refused a pod has room for it without the `running` one, which it
/// still counts. The quota is the last admission check, so the pod has passed all others.
fn fits_instead_of(refusal: &str, running: &PodSpec) -> Option<bool> {
    let amounts = |label: &str| -> Option<BTreeMap<&str, i128>> {
        let list = refusal.split_once(label)?.1.split(", ").next()?;
        let pairs = list.split(',').map(|pair| {
            let (name, amount) = pair.split_once('=')?;
            Some((name, nanos(amount)?))
        });
        pairs.collect()
    };
    let (requested, used) = (amounts("requested: ")?, amounts("used: ")?);
    let fits = |(name, limit): (&str, i128)| {
        let init = running.init_containers.iter().flatten();
        let sidecars = init.filter(|init| init.restart_policy.as_deref() == Some("Always"));
        let all = running.containers.iter().chain(sidecars);
        let freed = if matches!(name, "pods" | "count/pods") {
            nanos("1")?
        } else if let Some(resource) = name.strip_prefix("limits.") {
            total(all.filter_map(|it| container::limit(it, resource)))
        } else {
            let resource = name.strip_prefix("requests.").unwrap_or(name);
            total(all.filter_map(|it| container::request(it, resource)))
        };
        Some(used.get(name)?.saturating_add(*requested.get(name)?) - freed <= limit)
    };
    let all: Option<Vec<bool>> = amounts("limited: ")?.into_iter().map(fits).collect();
    Some(!all?.contains(&false))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quota_does_not_count_the_pod_that_is_replaced() {
        let container = |memory| json!({ "resources": { "limits": { "memory": memory } } });
        let running = json!({ "containers": [container("512Mi"), container("32Mi")] });
        let running: PodSpec = serde_json::from_value(running).unwrap();
        let refusal = |memory: &str| {
            format!(
                "pods \"x\" is forbidden: exceeded quota: q, requested: limits.memory={memory},pods=1, used: limits.memory=644Mi,pods=2, limited: limits.memory=1Gi,pods=2"
            )
        };
        assert_eq!(fits_instead_of(&refusal("924Mi"), &running), Some(true));
        assert_eq!(fits_instead_of(&refusal("925Mi"), &running), Some(false));
        assert_eq!(fits_instead_of("exceeded quota: q", &running), None);
    }
}
