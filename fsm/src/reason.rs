//! For all reasons and their meanings, see [`status::Reason`] in `status/reasons.rs`. Guards and findings use those.
//!
//! This file has the reasons that plans and observations can hold.

use crate::status::subset::{subset, subset_of_reasons};
use crate::status::{self, Finding};

subset_of_reasons! {
    /// A fixed subset of [`status::Reason`].
    Accepted AsWanted Applying BrokersStarting BrokerNotReady BrokerSilent Paused StepFailed
    WaitingForDeletion RevisionUnknown AnotherBrokerDown Forming MembershipDiffers NoLeader
    MembershipLost PartitionsUnknown LoginRefused TokenRefused PartitionOffline ReplicaOutOfSync
    Unreadable Deleting Malformed InvalidSpec NameTooLong NotSupportedByOperator
    NotAllowedByInstallation BrokerCannotCluster BrokerCannotServeTls BrokerCannotAuthenticate
    CertificateInvalid CertificateNotTrusted CertificateNotIssued CertificateEnding TlsSwitchRefused
    PrerequisiteMissing NameCollision StorageShrinkRefused StorageClassChangeRefused ScaleRefused
    DowngradeRefused VersionSkipRefused RolloutHalted BrokerSettling OutsideMaintenanceWindow
    VolumesGrowing ReplacingStatefulSet StoppedToGrow VolumeCannotExpand QuotaExceeded
    VolumeClaimDeleted VolumeResizeFailed VolumesFilling VolumesAtMaximum VolumeFiguresMissing
    HandingOver EvictionHeld BrokerNotBack BrokerNotStopped StaleVolume Restoring RestoreFailed
    RestoreAbandoned Unschedulable VolumeNotBound ImagePullFailed ContainerConfigError BrokerExited
    CrashLoop OutOfMemory PodFailed NoOtherCopy ScalingOut ScalingIn ReplicasMoving LastReplica
    ExternalAddressPending RevisionOutdated FreeingDisk PodsOutdated BrokerRestarting
    ClusterNotFound ClusterNotReady ClusterTerminating NamespaceNotAllowed TopicConflict TopicExists
    AdoptionNotAllowed TopicCreating OldRecords PartitionsGrowing ConfigAltering
    PartitionShrinkRefused ReplicationChangeRefused BrokerCannotReplicate NotEnoughBrokers
    BrokerRefused BrokerUnreachable TopicKept TopicDeleted BackupRunning BackupFailed BackupOverdue
    RecordsMissing BackupSuspended WorkersStarting WorkersChanging ConnectorMoving WorkerNotReady
    PodRefused WorkerExited ConnectorFailing ConnectorRefused ConnectorsUnknown TopicMissing
    NoServiceMonitors NothingExpires ExpiryFailed SegmentsTooLarge RetentionShortened
    OpenToOutside NotSupportedByBroker AuthenticationOff AclsNotWritten
    TooManyAcls EnforcementUnknown ReconcilePanicked CredentialsInSpec ArchiveOnBrokerVolume
    RecordsGone WritesRefused CheckingImage ImageCheckFailed PodCannotStart SinkLosesRecords
    SinkBehindRetention UndeliveredRecordsDeleted ChangesMissing TablesStale ConsumerGroupShared
    WaitingForBackup WaitingForSink ReplicationSlotKept Stopped ClusterStopped ResizingPod
    ResizeDeferred ConnectionLimitReached ArchiveOwnedByAnotherCluster BackupIncomplete
    PruningFailed BackupBehind RestoredRecordsKept VolumeLost Rebuilding RebuildImpossible
    RecordsLost RecordsNotSaved RebuildIncomplete RestoreIncomplete NothingRestored CheckingPod
    PodCheckFailed NoNodeFits WalNotTrimmed SizeWithoutUnit WaitingForProxy PasswordRotating
    RulesOff AuditMode NameNotAllowed AccessNotApplied NodeUnreachable NodeLost VolumeUnchecked
    VolumeRepaired VolumeDamaged ClientsUnprotected UploadsSuperseded LoginsEnded TransactionsInUse
    ConnectorWarning ExternalAccessBlocked
}

impl Reason {
    /// What [`Self::nearest`] returns for the reasons that this enum lacks.
    pub(crate) const GENERAL: [Self; 2] = [Self::InvalidSpec, Self::PrerequisiteMissing];

    /// Returns the same reason, or else a general one that also needs a person, or also waits.
    pub(crate) const fn nearest(reason: status::Reason) -> Self {
        match Self::of_row(reason) {
            Some(same) => same,
            None if reason.needs_person() => Self::InvalidSpec,
            None => Self::PrerequisiteMissing,
        }
    }
}

/// A reason with its message: the code is for machines, the message for people.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cause {
    pub reason: Reason,
    /// What is wrong, or what is being done, about which broker or object.
    pub message: String,
}

impl Cause {
    /// Lists what was `seen`, with the reason's remedy. `None` if nothing was seen.
    pub(crate) fn with_remedy(reason: Reason, seen: &[String]) -> Option<Self> {
        let condition = Finding::warning(reason, seen)?.condition()?;
        Some(Self::new(reason, condition.message))
    }

    pub fn new(reason: Reason, message: impl Into<String>) -> Self {
        Self {
            reason,
            message: message.into(),
        }
    }
}

impl From<Cause> for Finding {
    fn from(cause: Cause) -> Self {
        Self::new(cause.reason, cause.message)
    }
}

impl From<Finding> for Cause {
    fn from(finding: Finding) -> Self {
        Self::new(Reason::nearest(finding.reason()), finding.text())
    }
}
