//! A volume provisioner for local clusters. It acts like a storage driver that supports expansion.
//!
//! Each claim gets a sparse XFS image on a loop device, mounted in the cluster's state folder, as a
//! `local` volume, for which kubelet applies `fsGroup`. Expanding a claim grows the image, the device
//! and the file system, then reports the new capacity.
//!
//! Every node can reach a volume, unless its class stands for the disk of one node.
//!
//! The other storage classes provide folders. They have no size limit and cannot expand, but avoid the
//! overhead of a second file system.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use anyhow::{Context, Result, bail};
use futures::StreamExt;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use kube::api::{DeleteParams, Patch, PatchParams, PostParams};
use kube::config::{KubeConfigOptions, Kubeconfig};
use kube::runtime::controller::{Action, Controller};
use kube::runtime::reflector::ObjectRef;
use kube::{Api, Client, Config, ResourceExt};
use kube_quantity::ParsedQuantity;
use serde_json::json;

const IMAGES: &str = "rivven-local";
/// Images that only the node of their first pod can reach.
const NODE_DISKS: &str = "rivven-node-disk";
/// Images that outlive their claims. The recommended sample names this class.
const RETAINED: &str = "retained";
const FOLDERS: &str = "rivven-folder";
/// The storage class that Rivven's examples use. Its volumes are folders.
const OF_EXAMPLES: &str = "fast-ssd";
const PROVISIONER: &str = "rivven.io/local";
const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";
/// The smallest size of an XFS file system.
const LEAST: u64 = 300 << 20;
const RETRY: std::time::Duration = std::time::Duration::from_secs(1);

struct Provisioner {
    client: Client,
    folder: PathBuf,
    /// Held from finding a free loop device until attaching it, so that no two claims get the same one.
    devices: tokio::sync::Mutex<()>,
}

/// Provisions volumes for claims until the process is stopped.
#[tokio::main(worker_threads = 2)]
async fn main() -> Result<()> {
    let state = PathBuf::from(
        std::env::args()
            .nth(1)
            .context("the state folder of the cluster")?,
    );
    let kubeconfig = Kubeconfig::read_from(state.join("admin.conf"))?;
    let config = Config::from_custom_kubeconfig(kubeconfig, &KubeConfigOptions::default()).await?;
    let client = Client::try_from(config)?;
    let claims = Api::<PersistentVolumeClaim>::all(client.clone());
    let volumes = Api::<PersistentVolume>::all(client.clone());
    let provisioner = Arc::new(Provisioner {
        client,
        folder: state.join("volumes"),
        devices: tokio::sync::Mutex::default(),
    });
    Controller::new(claims, kube::runtime::watcher::Config::default())
        .watches(
            volumes,
            kube::runtime::watcher::Config::default(),
            |volume| {
                let claim = volume.spec.and_then(|spec| spec.claim_ref)?;
                Some(ObjectRef::new(&claim.name?).within(&claim.namespace?))
            },
        )
        .run(
            claim,
            |_, _, _| Action::requeue(RETRY),
            Arc::clone(&provisioner),
        )
        .for_each(|outcome| {
            if let Err(error) = outcome {
                eprintln!("{error}");
            }
            let provisioner = Arc::clone(&provisioner);
            async move {
                if let Err(error) = reclaim(&provisioner).await {
                    eprintln!("{error:#}");
                }
            }
        })
        .await;
    Ok(())
}

/// Runs a program, and returns its standard output.
fn run(program: &mut Command) -> Result<String> {
    let output = program
        .output()
        .with_context(|| format!("{program:?} cannot be started"))?;
    if !output.status.success() {
        bail!(
            "{program:?} failed: {}\n{}",
            output.status,
            String::from_utf8_lossy(&output.stderr)
        );
    }
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

fn mounted(mount: &Path) -> bool {
    run(Command::new("mountpoint").arg("-q").arg(mount)).is_ok()
}

fn device_of(mount: &Path) -> Result<String> {
    run(Command::new("findmnt")
        .args(["-n", "-o", "SOURCE"])
        .arg(mount))
}

#[derive(Debug)]
struct Failure(anyhow::Error);
impl std::fmt::Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:#}", self.0)
    }
}
impl std::error::Error for Failure {}

async fn claim(
    claim: Arc<PersistentVolumeClaim>,
    provisioner: Arc<Provisioner>,
) -> Result<Action, Failure> {
    serve_claim(&claim, &provisioner).await.map_err(Failure)
}

async fn serve_claim(claim: &PersistentVolumeClaim, provisioner: &Provisioner) -> Result<Action> {
    let Some(spec) = &claim.spec else {
        return Ok(Action::await_change());
    };
    let class = spec
        .storage_class_name
        .as_deref()
        .filter(|class| [IMAGES, NODE_DISKS, RETAINED, FOLDERS, OF_EXAMPLES].contains(class));
    let Some(class) = class.filter(|_| claim.metadata.deletion_timestamp.is_none()) else {
        return Ok(Action::await_change());
    };
    let requests = spec.resources.as_ref().and_then(|r| r.requests.as_ref());
    let wanted = requests
        .and_then(|r| r.get("storage"))
        .and_then(|q| bytes(&q.0))
        .context("a claim without a size")?;
    match claim
        .status
        .as_ref()
        .and_then(|status| status.phase.as_deref())
    {
        Some("Bound") => {
            let has = claim
                .status
                .as_ref()
                .and_then(|s| s.capacity.as_ref())
                .and_then(|c| c.get("storage"))
                .and_then(|q| bytes(&q.0));
            if has.is_some_and(|has| has < wanted) {
                grow(claim, provisioner, wanted).await?;
            }
        }
        // WaitForFirstConsumer: the scheduler names the node once a pod needs the volume.
        _ if claim.annotations().contains_key(SELECTED_NODE) && spec.volume_name.is_none() => {
            provision(claim, provisioner, class, wanted).await?;
        }
        _ => {}
    }
    Ok(Action::await_change())
}

fn name_of(claim: &PersistentVolumeClaim) -> String {
    format!("pvc-{}", claim.uid().unwrap_or_default())
}

async fn provision(
    claim: &PersistentVolumeClaim,
    provisioner: &Provisioner,
    class: &str,
    size: u64,
) -> Result<()> {
    let name = name_of(claim);
    let volumes = Api::<PersistentVolume>::all(provisioner.client.clone());
    if volumes.get_opt(&name).await?.is_some() {
        return Ok(());
    }
    let (image, mount) = (
        provisioner.folder.join(format!("{name}.img")),
        provisioner.folder.join(&name),
    );
    fs::create_dir_all(&mount)?;
    // If creating the PersistentVolume failed, the retry must not overwrite the mounted image.
    if [IMAGES, NODE_DISKS, RETAINED].contains(&class) && !mounted(&mount) {
        fs::File::create(&image)?.set_len(size.max(LEAST))?;
        run(Command::new("mkfs.xfs").args(["-q", "-K"]).arg(&image))?;
        let _one_at_a_time = provisioner.devices.lock().await;
        let device = free_device()?;
        run(Command::new("losetup").arg(&device).arg(&image))?;
        run(Command::new("mount").arg(&device).arg(&mount))?;
    }
    let nodes = if class == NODE_DISKS {
        let node = claim.annotations().get(SELECTED_NODE);
        json!({ "key": "kubernetes.io/hostname", "operator": "In", "values": [node] })
    } else {
        // Every node is on this machine.
        json!({ "key": "kubernetes.io/hostname", "operator": "Exists" })
    };
    let volume = serde_json::from_value(json!({
        "metadata": { "name": name, "annotations": { "pv.kubernetes.io/provisioned-by": PROVISIONER } },
        "spec": {
            "capacity": { "storage": size.to_string() },
            "accessModes": ["ReadWriteOnce"],
            "persistentVolumeReclaimPolicy": if class == RETAINED { "Retain" } else { "Delete" },
            "storageClassName": class,
            "local": { "path": mount },
            "claimRef": {
                "apiVersion": "v1", "kind": "PersistentVolumeClaim",
                "name": claim.name_any(), "namespace": claim.namespace(), "uid": claim.uid(),
            },
            "nodeAffinity": { "required": { "nodeSelectorTerms": [{ "matchExpressions": [nodes] }] } },
        },
    }))?;
    volumes.create(&PostParams::default(), &volume).await?;
    Ok(())
}

async fn grow(claim: &PersistentVolumeClaim, provisioner: &Provisioner, size: u64) -> Result<()> {
    // Use the volume's name, because a recreated claim may be bound to its predecessor's volume.
    let name = claim
        .spec
        .as_ref()
        .and_then(|spec| spec.volume_name.clone())
        .context("a bound claim without a volume")?;
    let (image, mount) = (
        provisioner.folder.join(format!("{name}.img")),
        provisioner.folder.join(&name),
    );
    fs::OpenOptions::new()
        .write(true)
        .open(&image)?
        .set_len(size.max(LEAST))?;
    run(Command::new("losetup").arg("-c").arg(device_of(&mount)?))?;
    run(Command::new("xfs_growfs").arg(&mount))?;
    let capacity = BTreeMap::from([("storage", size.to_string())]);
    let patch = Patch::Merge(json!({ "spec": { "capacity": capacity } }));
    Api::<PersistentVolume>::all(provisioner.client.clone())
        .patch(&name, &PatchParams::default(), &patch)
        .await?;
    let patch = Patch::Merge(json!({ "status": { "capacity": capacity, "conditions": null } }));
    let claims = Api::<PersistentVolumeClaim>::namespaced(
        provisioner.client.clone(),
        &claim.namespace().unwrap_or_default(),
    );
    claims
        .patch_status(&claim.name_any(), &PatchParams::default(), &patch)
        .await?;
    Ok(())
}

/// Deletes the volumes whose claims are gone.
async fn reclaim(provisioner: &Provisioner) -> Result<()> {
    let volumes = Api::<PersistentVolume>::all(provisioner.client.clone());
    for volume in volumes.list(&kube::api::ListParams::default()).await? {
        let ours = volume
            .annotations()
            .get("pv.kubernetes.io/provisioned-by")
            .map(String::as_str)
            == Some(PROVISIONER);
        let released = volume
            .status
            .as_ref()
            .and_then(|status| status.phase.as_deref())
            == Some("Released");
        let policy = volume
            .spec
            .as_ref()
            .and_then(|spec| spec.persistent_volume_reclaim_policy.as_deref());
        if !ours || !released || policy != Some("Delete") {
            continue;
        }
        let name = volume.name_any();
        let mount = provisioner.folder.join(&name);
        if mounted(&mount) {
            let device = device_of(&mount)?;
            run(Command::new("umount").arg(&mount))?;
            run(Command::new("losetup").arg("-d").arg(device))?;
        }
        let image = provisioner.folder.join(format!("{name}.img"));
        if image.exists() {
            fs::remove_file(image)?;
        }
        if mount.exists() {
            fs::remove_dir_all(&mount)?;
        }
        volumes.delete(&name, &DeleteParams::default()).await?;
    }
    Ok(())
}

/// Finds a free loop device, and creates its device node if nothing else (such as udev) did.
fn free_device() -> Result<String> {
    let device = run(Command::new("losetup").arg("-f"))?;
    if !Path::new(&device).exists() {
        let number = device.trim_start_matches("/dev/loop");
        run(Command::new("mknod").args([device.as_str(), "b", "7", number]))?;
    }
    Ok(device)
}

fn bytes(quantity: &str) -> Option<u64> {
    ParsedQuantity::try_from(quantity).ok()?.to_bytes_u64()
}
