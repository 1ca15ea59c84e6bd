//! The nested parts of a StatefulSet, each level of which is optional in Kubernetes' types.

use std::collections::BTreeMap;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{
    PersistentVolumeClaim, PersistentVolumeClaimSpec, PodSpec, PodTemplateSpec,
};

pub(crate) fn template(set: &StatefulSet) -> Option<&PodTemplateSpec> {
    Some(&set.spec.as_ref()?.template)
}

pub(crate) fn pod_spec(set: &StatefulSet) -> Option<&PodSpec> {
    template(set)?.spec.as_ref()
}

pub(crate) fn pod_annotations(set: &StatefulSet) -> &BTreeMap<String, String> {
    static NONE: BTreeMap<String, String> = BTreeMap::new();
    template(set)
        .and_then(|it| it.metadata.as_ref()?.annotations.as_ref())
        .unwrap_or(&NONE)
}

/// Returns the template of the brokers' only volume claim.
pub(crate) fn claim(set: &StatefulSet) -> Option<&PersistentVolumeClaim> {
    set.spec.as_ref()?.volume_claim_templates.as_ref()?.first()
}

pub(crate) fn claim_spec(set: &StatefulSet) -> Option<&PersistentVolumeClaimSpec> {
    claim(set)?.spec.as_ref()
}

pub(crate) fn storage_class(set: &StatefulSet) -> Option<&str> {
    claim_spec(set)?.storage_class_name.as_deref()
}

pub(crate) fn update_revision(set: &StatefulSet) -> Option<&str> {
    set.status.as_ref()?.update_revision.as_deref()
}
