//! The reference of reasons, grouped by subject.

use std::collections::BTreeMap;
use std::error::Error;
use std::fmt::Write;

use rivven_fsm::status::Reason;

use crate::reference::{NOTE, with_links};

/// The reasons that a person is most likely to meet and to act on, the most urgent first.
const COMMON: [Reason; 20] = [
    Reason::VolumeClaimDeleted,
    Reason::WritesRefused,
    Reason::RecordsGone,
    Reason::VolumeLost,
    Reason::NodeUnreachable,
    Reason::OutOfMemory,
    Reason::CrashLoop,
    Reason::ImagePullFailed,
    Reason::Unschedulable,
    Reason::VolumeNotBound,
    Reason::VolumesFilling,
    Reason::BackupFailed,
    Reason::ConnectorFailing,
    Reason::RecordsLost,
    Reason::RolloutHalted,
    Reason::InvalidSpec,
    Reason::BrokerCannotCluster,
    Reason::PrerequisiteMissing,
    Reason::StaleVolume,
    Reason::TopicExists,
];

/// Each subject with its reasons. Every reason must be listed exactly once.
const SUBJECTS: &[(&str, &str)] = &[
    (
        "General",
        "Accepted Applying AsWanted Deleting Paused ReconcilePanicked StepFailed Stopped \
         Unreadable NamespaceUnwatched AllowedNamespaceUnwatched WaitingForDeletion",
    ),
    (
        "Spec and prerequisites",
        "ClusterNotFound ClusterNotReady ClusterStopped ClusterTerminating InvalidSpec Malformed \
         NameCollision NameTooLong NamespaceNotAllowed NoServiceMonitors NotAllowedByInstallation \
         NotSupportedByOperator BudgetRefused PrerequisiteMissing ProtectionOff SettingIgnored",
    ),
    (
        "Brokers and pods",
        "BrokerExited BrokerNotReady BrokerNotStopped BrokerRefused BrokerSilent \
         BrokerUnreachable BrokersStarting ConnectionLimitReached ContainerConfigError CrashLoop \
         ClientsUnprotected NodeLost NodeUnreachable TransactionsInUse ManyAbortedRecords \
         ImagePullFailed OutOfMemory PodCannotStart PodFailed PodRefused Unschedulable",
    ),
    (
        "Restarts and upgrades",
        "AnotherBrokerDown BrokerNotBack BrokerRestarting BrokerSettling CheckingImage \
         CheckingPod NoNodeFits PodCheckFailed \
         DowngradeRefused EvictionHeld FreeingDisk HandingOver ImageCheckFailed NoOtherCopy \
         OutsideMaintenanceWindow PodsOutdated ResizeDeferred ResizingPod RevisionOutdated \
         RevisionUnknown RolloutHalted VersionSkipRefused VersionUntested",
    ),
    (
        "Volumes",
        "FileLimitLow TopicsNotOpened QuotaExceeded ReplacingStatefulSet SizeWithoutUnit WalNotTrimmed \
         StaleVolume StoppedToGrow StorageClassChangeRefused \
         StorageShrinkRefused VolumeCannotExpand VolumeClaimDeleted VolumeFiguresMissing \
         VolumeNotBound VolumeResizeFailed VolumesAtMaximum VolumesFilling VolumesGrowing \
         CompactionNearLimit CompactionUnguarded CompactionWithheld \
         DiskFull WriteFailed VolumeNotAdopted VolumeRepaired VolumeUnchecked WritesRefused",
    ),
    (
        "Lost records",
        "NothingRestored RebuildDelayShort RebuildImpossible Rebuilding RecordsGone RecordsLost RecordsMissing \
         UploadsSuperseded VolumeDamaged VolumeLost",
    ),
    (
        "Backups and restores",
        "ArchiveOnBrokerVolume ArchiveOwnedByAnotherCluster ArchiveTakenOver BackupBehind BackupFailed \
         BackupIncomplete BackupOverdue BackupRunning BackupSuspended PruningFailed \
         RebuildIncomplete VolumeUnprotected RecordsNotSaved RestoreAbandoned RestoreFailed RestoreIncomplete \
         Restoring SinkWouldDeliver",
    ),
    (
        "Topics",
        "AdoptionNotAllowed BrokerCannotReplicate ConfigAltering NotEnoughBrokers OldRecords \
         PartitionShrinkRefused PartitionsGrowing ReplicationChangeRefused TopicConflict \
         TopicCreating TopicDeleted TopicExists TopicKept",
    ),
    (
        "Retention",
        "ExpiryFailed NothingExpires RestoredRecordsKept RetentionWaits RetentionShortened SegmentsTooLarge \
         WaitingForBackup WaitingForSink",
    ),
    (
        "Connectors",
        "ChangesMissing ConnectorFailing ConnectorMoving ConnectorRefused ConnectorWarning ConnectorsUnknown ConsumerGroupShared \
         CredentialsInSpec ReplicationSlotKept SinksDraining TopicConfigIgnored TopicNeverExpires SinkBehindRetention SinkLosesRecords TablesStale TopicMissing \
         UndeliveredRecordsDeleted WorkerExited WorkerNotReady \
         WorkersChanging WorkersStarting",
    ),
    (
        "TLS and access",
        "AccessNotApplied AclsNotWritten AuditMode AuthenticationOff BrokerCannotAuthenticate BrokerCannotServeTls \
         CaLost CaReplaced CertificateEnding CertificateInvalid CertificateNotIssued CertificateNotTrusted \
         EnforcementUnknown ExternalAddressPending LoginRefused LoginsEnded NameNotAllowed NotSupportedByBroker \
         ExternalAccessBlocked OpenToOutside PasswordRotating RulesOff TlsSwitchRefused TokenRefused \
         TooManyAcls WaitingForProxy",
    ),
    (
        "Clustering and scaling",
        "BrokerCannotCluster Forming LastReplica MembershipDiffers MembershipLost NoLeader \
         PartitionOffline PartitionsUnknown ReplicaOutOfSync ReplicasMoving ScaleRefused \
         ScalingIn ScalingOut",
    ),
];

/// Every reason with its meaning and remedy.
pub fn page() -> Result<String, Box<dyn Error>> {
    let mut text = format!(
        "{NOTE}# Reasons\n\nReasons appear in the status, in [conditions](conditions.md), in Events and in metrics. While an object is blocked by a reason that needs manual action, its condition `Stalled` is True, and [deployment tools](../run/gitops.md) report a failure. The column Alert has the least severe [alert](../run/monitoring.md#alerts) that a reason raises if it lasts.\n"
    );
    text.push_str("\n## Twenty to know\n\nThese reasons are the most likely to need action, the most urgent first. The sections below list all reasons by subject. [What can be lost](../understand/losses.md) compares the reasons that report lost records.\n\n| Reason | Meaning | What to do |\n|---|---|---|\n");
    for reason in COMMON {
        let (meaning, remedy) = (reason.meaning().trim(), with_links(reason.remedy()));
        writeln!(text, "| `{reason}` | {meaning} | {remedy} |")?;
    }
    let mut unlisted: BTreeMap<_, _> = Reason::ALL
        .iter()
        .map(|reason| (reason.as_str(), reason))
        .collect();
    for (subject, codes) in SUBJECTS {
        write!(
            text,
            "\n## {subject}\n\n| Reason | Meaning | What to do | Needs manual action | Alert |\n|---|---|---|---|---|\n"
        )?;
        for code in codes.split(' ') {
            let reason = unlisted
                .remove(code)
                .ok_or_else(|| format!("{code} is not a reason, or is listed twice"))?;
            let (meaning, remedy) = (reason.meaning().trim(), with_links(reason.remedy()));
            let manual = if reason.needs_user_action() {
                "yes"
            } else {
                ""
            };
            let alert = reason.severity().label().unwrap_or_default();
            writeln!(
                text,
                "| `{code}` | {meaning} | {remedy} | {manual} | {alert} |"
            )?;
        }
    }
    if !unlisted.is_empty() {
        return Err(format!("add {:?} to SUBJECTS in {}", unlisted.keys(), file!()).into());
    }
    Ok(text)
}
