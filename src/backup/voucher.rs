//! Vouches for the pods of a backup, so that a copy of them cannot rewrite the archive's history.
//!
//! A restore of the namespace copies all that stands in a pod template. So the proof is an annotation
//! with the pod's own uid, which `rivven-backup` compares with the uid that the kubelet gives it.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::ResourceExt;

use crate::annotations::{self, Annotations};
use crate::k8s::caches::Caches;
use crate::k8s::container::env_from_field;
use crate::k8s::jobs::has_exited;
use crate::k8s::key::ObjectKey;
use crate::k8s::ownership::has_label;
use crate::k8s::pod_spec::{Template, push};
use crate::k8s::volume;
use crate::names;

const DIRECTORY: &str = "/etc/rivven-voucher";
const FILE: &str = "uid";

/// Makes a pod ask for the voucher of the backup with this uid.
pub(super) fn ask(pod: &mut Template, backup: &str) {
    pod.annotate(annotations::BACKUP_UID, backup);
    // Unlike a variable, a file follows the annotation after the container has started.
    let volume = volume::annotation("rivven-voucher", annotations::VOUCHED_UID.key, FILE);
    pod.mount(DIRECTORY, volume);
    pod.add_env("RIVVEN_BACKUP_VOUCHER", &format!("{DIRECTORY}/{FILE}"));
    push(
        &mut pod.main.env,
        env_from_field("RIVVEN_BACKUP_POD_UID", "metadata.uid"),
    );
}

/// Returns the names and uids of the pods that wait for this backup's voucher. A restored backup has a
/// new uid, so the restored pods do not ask for its voucher.
pub(super) fn unauthorized_pods(caches: &Caches, backup: ObjectKey<'_>) -> Vec<(String, String)> {
    let is_labelled = |pod: &ObjectMeta| has_label(pod, names::BACKUP, backup.name);
    let mut pods = caches
        .pods
        .select_by_metadata(backup.namespace, is_labelled);
    pods.retain(|pod| {
        let metadata = &pod.metadata;
        metadata
            .load(annotations::BACKUP_UID)
            .is_some_and(|uid| uid == backup.uid)
            && metadata.load(annotations::VOUCHED_UID) != metadata.uid.as_ref()
            && metadata.deletion_timestamp.is_none()
            && !has_exited(pod)
    });
    pods.iter()
        .filter_map(|pod| Some((pod.name_any(), pod.uid()?)))
        .collect()
}
