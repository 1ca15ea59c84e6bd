//! The volumes of a pod, and their mounts.

use k8s_openapi::api::core::v1::{
    ConfigMapProjection, ConfigMapVolumeSource, DownwardAPIVolumeFile, DownwardAPIVolumeSource,
    EmptyDirVolumeSource, KeyToPath, PersistentVolumeClaimVolumeSource, ProjectedVolumeSource,
    ResourceFieldSelector, SecretProjection, SecretVolumeSource, Volume, VolumeMount,
    VolumeProjection, VolumeResourceRequirements,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

use super::container::field;
use crate::{annotations, names};

/// The name of the volume with a client's password.
pub(crate) const LOGIN: &str = "login";
/// The mode of files that only the pod's user and group may read.
const PRIVATE: i32 = 0o440;

pub(crate) fn mount(volume: &str, path: &str) -> VolumeMount {
    VolumeMount {
        name: volume.into(),
        mount_path: path.into(),
        ..Default::default()
    }
}

pub(crate) fn read_only(volume: &str, path: &str) -> VolumeMount {
    VolumeMount {
        read_only: Some(true),
        ..mount(volume, path)
    }
}

/// Selects a key of a Secret or ConfigMap as the file `path`.
pub(crate) fn item(key: &str, path: &str) -> KeyToPath {
    KeyToPath {
        key: key.into(),
        path: path.into(),
        mode: None,
    }
}

/// Selects keys as files of the same names.
pub(crate) fn items(keys: &[&str]) -> Vec<KeyToPath> {
    keys.iter().map(|key| item(key, key)).collect()
}

fn named(name: &str) -> Volume {
    Volume {
        name: name.into(),
        ..Default::default()
    }
}

/// Without `items`, the volume has every key.
pub(crate) fn config_map(name: &str, map: &str, items: Option<Vec<KeyToPath>>) -> Volume {
    Volume {
        config_map: Some(ConfigMapVolumeSource {
            name: map.into(),
            items,
            ..Default::default()
        }),
        ..named(name)
    }
}

/// Without `items`, the volume has every key.
pub(crate) fn secret(name: &str, secret: &str, items: Option<Vec<KeyToPath>>) -> Volume {
    Volume {
        secret: Some(SecretVolumeSource {
            secret_name: Some(secret.into()),
            items,
            ..Default::default()
        }),
        ..named(name)
    }
}

/// Like [`secret`], but only the pod's user and group may read the files.
pub(crate) fn private_secret(
    name: &str,
    secret_name: &str,
    items: Option<Vec<KeyToPath>>,
) -> Volume {
    let mut volume = secret(name, secret_name, items);
    volume.secret.get_or_insert_default().default_mode = Some(PRIVATE);
    volume
}

pub(crate) fn claim(name: &str, claim: &str) -> Volume {
    Volume {
        persistent_volume_claim: Some(PersistentVolumeClaimVolumeSource {
            claim_name: claim.into(),
            read_only: None,
        }),
        ..named(name)
    }
}

pub(crate) fn in_memory(name: &str) -> Volume {
    Volume {
        empty_dir: Some(EmptyDirVolumeSource {
            medium: Some("Memory".into()),
            ..Default::default()
        }),
        ..named(name)
    }
}

/// Returns a volume whose file `path` holds an annotation of the pod.
pub(crate) fn annotation(name: &str, key: &str, path: &str) -> Volume {
    downward_api(name, vec![annotation_file(key, path)])
}

fn annotation_file(key: &str, path: &str) -> DownwardAPIVolumeFile {
    DownwardAPIVolumeFile {
        path: path.into(),
        field_ref: Some(field(&format!("metadata.annotations['{key}']"))),
        ..Default::default()
    }
}

/// Returns a volume whose file `path` holds the memory limit of the main container in bytes, or without one
/// the node's allocatable memory. Unlike a variable, it follows a resize in place. The file with the extension
/// `resize` says whether that is still pending.
pub(crate) fn memory_limit(name: &str, path: &str) -> Volume {
    let file = DownwardAPIVolumeFile {
        path: path.into(),
        resource_field_ref: Some(ResourceFieldSelector {
            container_name: Some(names::CONTAINER.into()),
            resource: "limits.memory".into(),
            divisor: Some(Quantity("1".into())),
        }),
        ..Default::default()
    };
    let resize = annotation_file(annotations::RESIZED.key, &format!("{path}.resize"));
    downward_api(name, vec![file, resize])
}

fn downward_api(name: &str, files: Vec<DownwardAPIVolumeFile>) -> Volume {
    Volume {
        downward_api: Some(DownwardAPIVolumeSource {
            items: Some(files),
            default_mode: None,
        }),
        ..named(name)
    }
}

/// Returns the volume of a TLS client: the CAs in a ConfigMap, and its own certificate, if any.
pub(crate) fn client_tls(config_map: &str, secret: Option<&str>) -> Volume {
    let mut sources = vec![VolumeProjection {
        config_map: Some(ConfigMapProjection {
            name: config_map.into(),
            items: Some(items(&["ca.crt"])),
            optional: None,
        }),
        ..Default::default()
    }];
    sources.extend(secret.map(|name| VolumeProjection {
        secret: Some(SecretProjection {
            name: name.into(),
            items: Some(items(&["tls.crt", "tls.key"])),
            optional: None,
        }),
        ..Default::default()
    }));
    Volume {
        projected: Some(ProjectedVolumeSource {
            default_mode: Some(PRIVATE),
            sources: Some(sources),
        }),
        ..named("tls")
    }
}

/// Returns the volume with a client's password, and with no other key of its Secret.
pub(crate) fn login(secret: &str, key: &str) -> Volume {
    private_secret(LOGIN, secret, Some(vec![item(key, names::PASSWORD_KEY)]))
}

/// Returns the resources of a claim of this size.
pub(crate) fn storage(size: String) -> VolumeResourceRequirements {
    VolumeResourceRequirements {
        requests: Some([("storage".to_owned(), Quantity(size))].into()),
        limits: None,
    }
}
