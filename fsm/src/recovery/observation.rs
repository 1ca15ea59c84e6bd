//! What a recovery observes, as plain values.

use super::request::Record;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[allow(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct Observation {
    /// The uid of the cluster.
    pub uid: String,
    pub record: Option<Record>,
    pub is_deleted: bool,
    pub is_stopped: bool,
    pub is_paused: bool,
    pub has_several_brokers: bool,
    /// The status describes the present spec, so the operator knows of a pause.
    pub is_status_current: bool,
    /// The pod is ready, and the cluster reports that it serves.
    pub serves: bool,
    /// The volume lacks the cluster's canary.
    pub are_records_gone: bool,
    pub stateful_set: Presence,
    pub is_stateful_set_foreign: bool,
    pub pod: Presence,
    /// The node of the pod, if that is unreachable.
    pub silent_node: Option<String>,
    /// The Job that writes a backup to the volume.
    pub job: Presence,
    /// Its last attempt has failed, and no other one runs.
    pub is_job_backing_off: bool,
    pub claim: Option<Claim>,
    /// The volume that the request names, if it exists.
    pub target: Option<Volume>,
    /// The volume that last had the records, unless another one has got its name since the loss.
    pub last_volume: Option<String>,
    /// Its phase is Available, because somebody has cleared its `claimRef`, or the uid in it.
    pub is_last_volume_available: bool,
    /// The cluster remembers a volume, so the operator starts no broker on a new, empty volume.
    pub is_protected: bool,
    /// The cluster reports that its backup cannot be used.
    pub is_rebuild_impossible: bool,
    pub is_rebuild_requested: bool,
    pub backup: Option<Backup>,
    /// Neither the request nor `storage.rebuild` chooses among several backups.
    pub is_backup_ambiguous: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Presence {
    #[default]
    Absent,
    Present,
    Deleting,
}

/// The volume claim of the broker.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Claim {
    /// The volume that it names, if that exists.
    pub volume: Option<Volume>,
    pub is_bound: bool,
    pub is_deleting: bool,
    /// The operator has not finished writing a backup to it.
    pub is_restoring: bool,
    /// A pod besides those of the broker and the Job, which would keep it from being deleted.
    pub other_user: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Volume {
    pub name: String,
    pub is_retained: bool,
    pub is_deleting: bool,
    pub holder: Holder,
}

/// The claim to which a volume is bound, or for which it is reserved.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Holder {
    #[default]
    Nobody,
    /// The present claim of the broker.
    Broker,
    Other(String),
}

/// The backup from which the cluster is rebuilt.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[allow(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct Backup {
    /// The owner of its archive, while that refuses the broker.
    pub owner: Option<String>,
    /// That owner is another cluster, and not this one on a rebuilt volume.
    pub is_foreign: bool,
    /// That cluster exists in this Kubernetes, and still has a backup to the archive.
    pub does_owner_run: bool,
    /// That cluster has taken the archive from this one, which still has its records.
    pub is_only_archive_lost: bool,
    /// The value of its annotation `rivven.io/take-over-archive`.
    pub take_over: Option<String>,
    /// Its newest state may lack records that an earlier one has.
    pub has_unconfirmed_loss: bool,
    /// It has saved the records of the present pod.
    pub saves: bool,
}
