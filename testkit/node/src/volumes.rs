//! The volumes of a pod as folders, and the mounts of a container as replaced paths.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use k8s_openapi::api::core::v1::{
    ConfigMap, Container, KeyToPath, PersistentVolume, PersistentVolumeClaim, Pod, Secret, Volume,
};
use kube::api::{Patch, PatchParams};
use kube::{Api, ResourceExt};
use serde_json::json;

use crate::Node;
use crate::addresses::Addresses;

/// This node enforces no limits, so it tells every container the same one.
const MEMORY_LIMIT: u64 = 4 << 30;

/// The folder of each volume, by name.
pub(crate) type Folders = BTreeMap<String, PathBuf>;

/// Fills a folder in `home` for each volume, once: later changes of a ConfigMap or Secret do not arrive.
pub(crate) async fn prepare(
    node: &Node,
    pod: &Pod,
    home: &Path,
    addresses: &Addresses,
) -> Result<Folders> {
    let mut folders = Folders::new();
    let volumes = pod.spec.as_ref().and_then(|it| it.volumes.as_deref());
    for volume in volumes.unwrap_or_default() {
        let folder = match &volume.persistent_volume_claim {
            Some(source) => provision(node, pod, &source.claim_name).await?,
            None => home.join(&volume.name),
        };
        fs::create_dir_all(&folder)?;
        for (name, mut content) in files(node, pod, volume).await? {
            if name == "connect.yaml" {
                content = addresses
                    .moved_in_worker_file(str::from_utf8(&content)?)?
                    .into_bytes();
            }
            fs::write(folder.join(name), content)?;
        }
        folders.insert(volume.name.clone(), folder);
    }
    Ok(folders)
}

/// Creates the volume of a claim, which the controller manager then binds.
async fn provision(node: &Node, pod: &Pod, claim: &str) -> Result<PathBuf> {
    let claim = node.api::<PersistentVolumeClaim>(pod).get(claim).await?;
    let name = format!("pvc-{}", claim.uid().context("a claim without a uid")?);
    let folder = std::env::current_dir()?.join("volumes").join(&name);
    let spec = claim.spec.as_ref().context("a claim without a spec")?;
    let volume = json!({ "apiVersion": "v1", "kind": "PersistentVolume", "metadata": { "name": name }, "spec": {
        "claimRef": { "namespace": claim.namespace(), "name": claim.name_any(), "uid": claim.uid() },
        "capacity": spec.resources.as_ref().map(|it| &it.requests),
        "accessModes": spec.access_modes,
        "storageClassName": spec.storage_class_name,
        "hostPath": { "path": folder },
    } });
    Api::<PersistentVolume>::all(node.client.clone())
        .patch_metadata(&name, &PatchParams::apply("node"), &Patch::Apply(volume))
        .await?;
    Ok(folder)
}

async fn files(node: &Node, pod: &Pod, volume: &Volume) -> Result<BTreeMap<String, Vec<u8>>> {
    if let Some(source) = &volume.config_map {
        let data = node.api::<ConfigMap>(pod).get(&source.name).await?.data;
        let data = data.into_iter().flatten();
        let data = data.map(|(key, text)| (key, text.into_bytes()));
        return Ok(selected(data, source.items.as_deref()));
    }
    if let Some(source) = &volume.secret
        && let Some(name) = &source.secret_name
    {
        return Ok(selected(
            secret(node, pod, name).await?,
            source.items.as_deref(),
        ));
    }
    let mut files = BTreeMap::new();
    for item in volume
        .downward_api
        .iter()
        .flat_map(|it| it.items.iter().flatten())
    {
        let value = match (&item.field_ref, &item.resource_field_ref) {
            (Some(source), _) => field(pod, &source.field_path)?,
            (_, Some(source)) if source.resource == "limits.memory" => MEMORY_LIMIT.to_string(),
            _ => bail!("this node does not support the source of {}", item.path),
        };
        files.insert(item.path.clone(), value.into_bytes());
    }
    Ok(files)
}

/// Returns the keys that a volume's `items` name, at their paths.
fn selected(
    data: impl IntoIterator<Item = (String, Vec<u8>)>,
    items: Option<&[KeyToPath]>,
) -> BTreeMap<String, Vec<u8>> {
    let path = |key: String| match items {
        Some(items) => Some(items.iter().find(|it| it.key == key)?.path.clone()),
        None => Some(key),
    };
    data.into_iter()
        .filter_map(|(key, content)| Some((path(key)?, content)))
        .collect()
}

/// Fills the files of the downward API that are still empty, because a pod can be annotated after its start.
pub(crate) async fn refresh(node: &Node, pod: &Pod, home: &Path) -> Result<()> {
    let volumes = pod.spec.as_ref().and_then(|it| it.volumes.as_deref());
    for volume in volumes.unwrap_or_default() {
        let items = volume
            .downward_api
            .as_ref()
            .and_then(|it| it.items.as_deref());
        for item in items.unwrap_or_default() {
            let file = home.join(&volume.name).join(&item.path);
            if let Some(source) = &item.field_ref
                && fs::metadata(&file).is_ok_and(|it| it.len() == 0)
                && let Ok(current) = node.api::<Pod>(pod).get(&pod.name_any()).await
            {
                fs::write(file, field(&current, &source.field_path)?)?;
            }
        }
    }
    Ok(())
}

pub(crate) async fn secret(
    node: &Node,
    pod: &Pod,
    name: &str,
) -> Result<BTreeMap<String, Vec<u8>>> {
    let data = node.api::<Secret>(pod).get(name).await?.data;
    let data = data.into_iter().flatten();
    Ok(data.map(|(key, bytes)| (key, bytes.0)).collect())
}

/// Returns a value of the downward API.
pub(crate) fn field(pod: &Pod, path: &str) -> Result<String> {
    let value = match path.trim_end_matches("']").split_once("['") {
        Some(("metadata.annotations", key)) => pod.annotations().get(key),
        None if path == "metadata.name" => pod.metadata.name.as_ref(),
        None if path == "metadata.namespace" => pod.metadata.namespace.as_ref(),
        None if path == "metadata.uid" => pod.metadata.uid.as_ref(),
        _ => bail!("this node does not support the field {path}"),
    };
    Ok(value.cloned().unwrap_or_default())
}

/// Paths in a container with their places on this machine, the innermost first.
pub(crate) struct Mounts(Vec<(PathBuf, PathBuf)>);

impl Mounts {
    /// Prepares the mounts of a container. Call it before each start.
    pub(crate) fn new(container: &Container, folders: &Folders) -> Result<Self> {
        let mut all = container.volume_mounts.clone().unwrap_or_default();
        all.sort_by_key(|mount| mount.mount_path.len());
        let mut mounts = Self(Vec::new());
        for mount in all {
            let mut source = folders.get(&mount.name).context(mount.name)?.clone();
            source.extend(&mount.sub_path);
            if !source.is_file() {
                fs::create_dir_all(&source)?;
            } else if let Some(place) = mounts.moved(&mount.mount_path) {
                // The program finds this file by the path of the outer mount, so it gets a copy there. The
                // broker's `.last_replayed_lsn` is one: without it, a start after a kill loses records.
                fs::copy(&source, place)?;
            }
            mounts.add(&mount.mount_path, source);
        }
        Ok(mounts)
    }

    pub(crate) fn add(&mut self, path: &str, place: PathBuf) {
        self.0.insert(0, (path.into(), place));
    }

    /// Returns the replacement for `value` if it is a path in a mount.
    pub(crate) fn moved(&self, value: &str) -> Option<String> {
        self.0.iter().find_map(|(path, place)| {
            let mut place = place.clone();
            place.extend(Path::new(value).strip_prefix(path).ok()?);
            Some(place.display().to_string())
        })
    }
}
