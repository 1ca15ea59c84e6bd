//! `RivvenBackup`.

use std::collections::BTreeMap;
use std::time::Duration;

use k8s_openapi::api::core::v1::ResourceRequirements;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::{CustomResource, KubeSchema};
use rivven_fsm::Phase;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::common::{ClusterRef, Confirmation, defaults, is_false};
use super::metadata::InheritedMetadata;
use super::pod_template::PodTemplate;
use super::pods::{Scheduling, SecurityContextSpec};
use super::status_fields::status;

/// Backups of the records of a RivvenCluster.
#[serde_with::skip_serializing_none]
#[derive(CustomResource, Clone, Debug, PartialEq, Serialize, Deserialize, KubeSchema)]
#[kube(
    group = "rivven.io",
    version = "v1alpha1",
    kind = "RivvenBackup",
    doc = "Backups of the records of a RivvenCluster.",
    namespaced,
    status = "RivvenBackupStatus",
    shortname = "rvb",
    category = "rivven",
    derive = "PartialEq",
    printcolumn(name = "Cluster", type_ = "string", json_path = ".spec.clusterRef.name"),
    printcolumn(name = "Schedule", type_ = "string", json_path = ".spec.schedule"),
    printcolumn(name = "Last Success", type_ = "date", json_path = ".status.lastSuccess"),
    printcolumn(name = "Phase", type_ = "string", json_path = ".status.phase"),
    printcolumn(name = "Progress", type_ = "string", json_path = ".status.progress"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    printcolumn(name = "Reason", type_ = "string", json_path = ".status.reason"),
    printcolumn(name = "Message", type_ = "string", json_path = ".status.message", priority = "1"),
    validation = Rule::new("!self.metadata.name.contains('.')").message("metadata.name must have no dot: the names of pods are derived from it"),
    validation = Rule::new("self.metadata.name.size() <= 38").message("metadata.name must have at most 38 characters: the name of a CronJob is derived from it")
)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("self.clusterRef == oldSelf.clusterRef").message("clusterRef cannot change: each cluster needs its own archive; create another RivvenBackup")
)]
pub struct RivvenBackupSpec {
    /// The cluster whose records are saved, in the same namespace. Cannot change.
    pub cluster_ref: LocalClusterRef,
    /// When backups run, as a cron expression of five fields. The first backup runs at once. Default: one backup only.
    #[schemars(length(min = 1, max = 100))]
    pub schedule: Option<String>,
    /// Time zone of the schedule, such as `Europe/Berlin`.
    #[serde(default = "time_zone")]
    #[schemars(length(min = 1, max = 64))]
    pub time_zone: String,
    /// Also save new records every few seconds. Needs a `schedule`, because the scheduled runs merge the small files
    /// that these uploads create.
    pub continuous: Option<Continuous>,
    /// Start no more backups. A running backup continues.
    #[serde(default, skip_serializing_if = "is_false")]
    pub suspend: bool,
    /// Which topics are saved. Default: all. The checkpoints of sources are always saved.
    #[serde(default)]
    pub topics: TopicChoice,
    /// Where records are saved.
    pub destination: Destination,
    /// Which restore points are kept. Default: all.
    #[serde(default)]
    pub retention: Retention,
    /// How many MiB per day the backup runs may read back from the archive, to find and repair damaged files. `0` turns
    /// this check off. Default: 1024.
    #[serde(
        rename = "readBackMiBPerDay",
        default,
        skip_serializing_if = "Option::is_none"
    )]
    #[schemars(range(min = 0, max = 1_000_000_000))]
    pub read_back_mib_per_day: Option<u32>,
    /// Service account of the pods, for cloud workload identity. The Kubernetes token is not mounted. Cloud identity
    /// tokens are mounted if a webhook injects them.
    #[schemars(length(min = 1, max = 253))]
    pub service_account_name: Option<String>,
    /// CPU and memory of a backup. Default: requests of 100m and 64Mi, and a limit of 128Mi.
    pub resources: Option<ResourceRequirements>,
    /// User and group of the pods.
    #[serde(default)]
    pub security_context: SecurityContextSpec,
    /// Labels and annotations of the Jobs and their pods.
    #[serde(default, skip_serializing_if = "InheritedMetadata::is_empty")]
    pub inherited_metadata: InheritedMetadata,
    /// Additions to the pods, such as sidecars and volumes: see docs/run/platforms.md. Needs
    /// `allowed.podTemplate` in the operator's chart.
    pub pod_template: Option<PodTemplate>,
    /// Where the pods run.
    #[serde(flatten)]
    pub scheduling: Scheduling,
}

/// Refers to a `RivvenCluster` of the same namespace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
pub struct LocalClusterRef {
    /// Name of the RivvenCluster.
    #[schemars(length(min = 1, max = 63))]
    pub name: String,
}

impl From<&LocalClusterRef> for ClusterRef {
    fn from(reference: &LocalClusterRef) -> Self {
        Self {
            name: reference.name.clone(),
            namespace: None,
        }
    }
}

/// A selection of topics. In a name, `*` matches any text.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
pub struct TopicChoice {
    /// Topics to include. `*` matches any text.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(
        length(max = 100),
        inner(length(min = 1, max = 255), regex(pattern = "^[a-zA-Z0-9._*-]+$"))
    )]
    pub include: Vec<String>,
    /// Topics to exclude. `*` matches any text.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(
        length(max = 100),
        inner(length(min = 1, max = 255), regex(pattern = "^[a-zA-Z0-9._*-]+$"))
    )]
    pub exclude: Vec<String>,
}

/// Where records are saved.
#[serde_with::skip_serializing_none]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("['s3://', 'gs://', 'az://', 'file:///'].exists(begin, self.url.startsWith(begin) && self.url.size() > begin.size())").message("url must be s3://BUCKET/PATH, gs://BUCKET/PATH, az://CONTAINER/PATH or, with claimName, file:///PATH"),
    validation = Rule::new("!self.url.contains('@') && !self.url.contains('?') && !self.url.contains('#')").message("url must have neither credentials nor options: put them into the Secret that secretName names"),
    validation = Rule::new("self.url.startsWith('file:') == has(self.claimName)").message("claimName is required with file:///PATH, a folder on that claim, and not allowed with other URLs")
)]
pub struct Destination {
    /// The archive: `s3://BUCKET/PATH`, `gs://BUCKET/PATH`, `az://CONTAINER/PATH`, or `file:///PATH` for a folder on
    /// the volume that `claimName` names. Each cluster needs its own archive.
    #[schemars(length(min = 1, max = 1024))]
    pub url: String,
    /// Secret whose keys are environment variables, such as `AWS_ACCESS_KEY_ID`.
    #[schemars(length(min = 1, max = 253))]
    pub secret_name: Option<String>,
    /// Volume claim that holds the folder of a `file://` archive.
    #[schemars(length(min = 1, max = 253))]
    pub claim_name: Option<String>,
    /// Get credentials from the cloud's metadata server, as with GKE Workload Identity.
    #[serde(default, skip_serializing_if = "is_false")]
    pub use_metadata_server: bool,
}

/// A backup to initialize a new cluster from.
#[serde_with::skip_serializing_none]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct RestoreFrom {
    /// Where the records are: the `destination` of their RivvenBackup.
    pub source: Destination,
    /// The name of a restore point, or a time, which selects the newest restore point at that time. Default: the newest
    /// saved records, unless the archive has an unconfirmed loss.
    #[schemars(length(min = 1, max = 64), regex(pattern = "^[0-9][0-9A-Za-z:.+-]*$"))]
    pub point: Option<String>,
    /// Restore the records up to this time, such as `2026-12-18T09:41:07Z`. Cannot be combined with `point`.
    #[schemars(length(min = 1, max = 64))]
    pub until: Option<String>,
    /// Which topics are restored. Default: all.
    #[serde(default)]
    pub topics: TopicChoice,
    /// Service account of the restore Job, for cloud workload identity. The Kubernetes token is not mounted. Cloud
    /// identity tokens are mounted if a webhook injects them.
    #[schemars(length(min = 1, max = 253))]
    pub service_account_name: Option<String>,
    /// Labels and annotations of the restore Job and its pods, in addition to those of the cluster.
    #[serde(default, skip_serializing_if = "InheritedMetadata::is_empty")]
    pub inherited_metadata: InheritedMetadata,
    /// Additions to the pods, such as sidecars and volumes: see docs/run/platforms.md. Needs
    /// `allowed.podTemplate` in the operator's chart.
    pub pod_template: Option<PodTemplate>,
}

/// A pod that follows the broker and saves its new records.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Continuous {
    /// Seconds between uploads. If the broker's disk is lost, you lose the records of at most one interval plus the
    /// duration of one upload.
    #[serde(default = "interval_seconds")]
    #[schemars(range(min = 1, max = 60))]
    pub interval_seconds: u32,
}

/// How the volume of a single broker is rebuilt when its claim is gone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Rebuild {
    /// The backup of this cluster that the new volume is written from.
    pub backup_ref: BackupRef,
    /// When the rebuild starts.
    #[serde(default)]
    pub mode: RebuildMode,
    /// Seconds before an automatic rebuild starts, during which you can pause the cluster. The default is 60 for a claim
    /// that is gone, and 900 for `onNodeLoss`, which is longer than a reboot. On a cluster without the annotation
    /// `rivven.io/new-defaults`, the value 60 counts as the default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 5, max = 86_400))]
    pub delay_seconds: Option<u32>,
    /// Also rebuild, in either mode, when the only node that can mount the volume has been dead for `delaySeconds`. A
    /// node is dead if it is deleted, or unreachable with the taint `node.kubernetes.io/out-of-service`. The old volume
    /// is retained. Needs `nodeRecovery` in the operator's chart.
    #[serde(default, skip_serializing_if = "super::common::is_false")]
    pub on_node_loss: bool,
}

impl Rebuild {
    const DELAY: Duration = Duration::from_mins(1);
    const NODE_LOSS_DELAY: Duration = Duration::from_mins(15);

    /// An older cluster has 60 from a default of the CRD, which cannot be told from a choice.
    pub(crate) fn chosen_delay(&self, is_new_cluster: bool) -> Option<Duration> {
        let delay = Duration::from_secs(self.delay_seconds?.into());
        (is_new_cluster || delay != Self::DELAY).then_some(delay)
    }

    /// The delay after which a missing claim is rebuilt without a request.
    pub(crate) fn automatic_delay(&self) -> Option<Duration> {
        let seconds = self.delay_seconds.map(|it| Duration::from_secs(it.into()));
        (self.mode == RebuildMode::Automatic).then(|| seconds.unwrap_or(Self::DELAY))
    }

    /// The delay after which the volume of a dead node is rebuilt.
    pub(crate) fn node_loss_delay(&self, is_new_cluster: bool) -> Option<Duration> {
        self.on_node_loss.then(|| {
            self.chosen_delay(is_new_cluster)
                .unwrap_or(Self::NODE_LOSS_DELAY)
        })
    }
}

/// Refers to a `RivvenBackup` of the same namespace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
pub struct BackupRef {
    /// Name of the RivvenBackup.
    #[schemars(length(min = 1, max = 63))]
    pub name: String,
}

/// `OnRequest`: the rebuild starts when you run `kubectl rivven rebuild`. `Automatic`: the rebuild also starts by
/// itself after `delaySeconds`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum RebuildMode {
    /// A person starts it.
    #[default]
    OnRequest,
    /// The operator starts it.
    Automatic,
}

/// Which restore points are kept. A restore point stays if `keepLast` or `keepDays` keeps it. After each backup, the
/// other restore points are deleted, with the records that no remaining restore point needs.
#[serde_with::skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Retention {
    /// Keep this many of the newest restore points.
    #[schemars(range(min = 1, max = 100_000))]
    pub keep_last: Option<u32>,
    /// Keep restore points for this many days.
    #[schemars(range(min = 1, max = 36_500))]
    pub keep_days: Option<u32>,
}

defaults! {
    time_zone: String = "Etc/UTC";
    interval_seconds: u32 = 5_u32;
}

/// The cluster to which an archive belongs.
#[serde_with::skip_serializing_none]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ArchiveOwner {
    /// The owner's ID, which you must give to take the archive over.
    pub uid: String,
    /// The owner, as `NAMESPACE/NAME`. Absent in one case: this cluster was rebuilt, its rebuilt volume owns the
    /// archive, and the broker has since returned to the old volume.
    pub cluster: Option<String>,
    /// The time (RFC 3339) of the archive's newest state. If the owner is still backing up, this value can be out of
    /// date by five minutes or by one run of this backup.
    pub until: Option<String>,
}

/// Saved records that the broker has lost.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Loss {
    /// The last restore point before the loss. It is kept until the loss is confirmed.
    pub point: String,
    /// A restore up to this time (RFC 3339) contains everything that was saved before the loss.
    pub until: String,
    /// When the backup noticed the loss (RFC 3339). A volume that was released after this time holds the state from
    /// after the loss.
    #[serde(default, rename = "noticedAt", skip_serializing_if = "Option::is_none")]
    pub noticed_at: Option<String>,
}

status! {
    /// The observed state of backups.
    pub struct RivvenBackupStatus {
        /// The lifecycle phase of the backup.
        pub phase: Option<Phase>,
        /// Progress of the running backup, such as `42%`.
        pub progress: Option<String>,
        /// When the last successful backup finished.
        pub last_success: Option<Time>,
        /// The archive has the records from before this time, except for `gaps`. A continuous backup updates this field at
        /// most once a minute, and only after new records.
        pub recoverable_until: Option<Time>,
        /// Since when the continuous backup has been saving without an interruption. Absent while the continuous backup is
        /// failing.
        pub saving_since: Option<Time>,
        /// The cluster that owns the archive. Set only while this cluster's broker may not back up to the archive.
        pub archive_owner: Option<ArchiveOwner>,
        /// The losses of saved records that nobody has confirmed, the oldest first.
        pub losses: Vec<Loss>,
        /// When `kubectl rivven rehearse` last restored this backup successfully.
        pub last_rehearsal: Option<Time>,
        /// When the next backup starts.
        pub next: Option<Time>,
        /// Records in the last backup.
        pub records: Option<u64>,
        /// Size of the last backup's files, in bytes.
        pub bytes: Option<u64>,
        /// Number of records that the last backup lacks because the broker lost them. Until you confirm the loss, the
        /// number also includes records that the broker deleted before they were saved, and records in archive files that
        /// cannot be repaired.
        pub gaps: Option<u64>,
        /// Losses and risks that wait for `kubectl rivven confirm`.
        pub confirmations: Option<Vec<Confirmation>>,
        /// A copy of the annotations that the operator needs, in case the object is replaced.
        pub remembered: BTreeMap<String, String>,
    }
}
