//! What a recovery does next.

use super::request::{Record, Request};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Next {
    Run(Step),
    Wait(Wait),
    /// A person must act. The record stays, so that the same command continues.
    Stop(Obstacle),
    /// The broker runs on the chosen copy. The command reports the result, and deletes the record last.
    End,
}

/// One write to Kubernetes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Sets the reclaim policy of this volume to `Retain`.
    Retain(String),
    /// Writes the record, and pauses the cluster if the record says so.
    Record(Record),
    Delete(Object),
    /// Creates a claim that names the target, and so can get no other volume.
    CreateClaim,
    /// Points the target at that claim. The volume is never available to another claim in between.
    Bind,
    /// Writes the record, ends the recovery's own pause, and either holds retention back or requests the rebuild.
    Start(Record),
    TakeOver,
    /// Deletes the backup's annotation, which would otherwise take the archive again after a hand-back.
    EndTakeOver,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Object {
    /// Its pod stays.
    StatefulSet,
    Pod,
    Job,
    Claim,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wait {
    Operator,
    Deletion(Object),
    Binding,
    Broker,
    Backup,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Obstacle {
    ClusterDeleted,
    SeveralBrokers,
    Stopped,
    ForeignStatefulSet,
    NodeUnreachable(String),
    ClaimUsedBy(String),
    NoSuchVolume,
    VolumeHeldBy(String),
    VolumeDeleting(String),
    /// The requested volume is one that a backup is being written to.
    VolumeIncomplete,
    NotProtected,
    NoBackup,
    NeedsBackup,
    RebuildImpossible,
    NeedsUntil,
    /// The request must name this owner.
    NeedsTakeOver(String),
    /// All is prepared, but the cluster's owner has paused it.
    Paused,
    /// The volume that last had the records is Available, so the claim of a rebuild could get it.
    LastVolumeAvailable(String),
    /// The owner of the archive exists in this Kubernetes, and still has a backup to it.
    OwnerRuns,
    /// Somebody else has finished or abandoned the recovery of a running command.
    Ended,
    /// Somebody else has replaced it by this request.
    Replaced(Request),
    /// The broker's volume is no longer the one for which the plan was approved.
    Changed,
}
