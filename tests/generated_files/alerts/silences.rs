//! Which alert silences which. An alert silences only what it causes, and what reports the same fault.
//!
//! Silences read `ALERTS`, so that an alert which the user has excluded silences nothing.

use rivven_fsm::Kind;
use rivven_fsm::status::Reason;

/// The faults of one kind of object that show on the other objects of its cluster too. They count while their alert
/// is still pending, because their effects can raise an alert just as soon.
pub struct Cause {
    /// The value of the label `cause` in the recorded series.
    pub name: &'static str,
    pub kind: Kind,
    pub alerts: &'static [&'static str],
    /// With this reason, `RivvenNeedsAttention` is one of its alerts too.
    pub needs_attention: Option<Reason>,
    /// It silences the general alerts about these reasons.
    pub reasons: &'static [&'static [Reason]],
    /// It keeps these specific alerts from beginning. One that began earlier has another cause, and goes on.
    pub effects: &'static [&'static str],
}

/// What objects report while they wait for their cluster.
const WAITING: &[Reason] = &[
    Reason::ClusterNotReady,
    Reason::RetentionWaits,
    Reason::WaitingForProxy,
    Reason::AclsNotWritten,
];

pub const CAUSES: &[Cause] = &[
    Cause {
        name: "BrokerDown",
        kind: Kind::Cluster,
        alerts: &[
            "RivvenNodeDown",
            "RivvenPartitionOffline",
            "RivvenRecordsAtRisk",
        ],
        needs_attention: None,
        reasons: &[
            WAITING,
            &[
                Reason::AccessNotApplied,
                Reason::BrokerUnreachable,
                Reason::ConnectorFailing,
                Reason::ExpiryFailed,
                Reason::RebuildIncomplete,
                Reason::VolumeFiguresMissing,
            ],
        ],
        effects: &[
            "RivvenBackupBehind",
            "RivvenBackupFailed",
            "RivvenBackupMissing",
            "RivvenConnectorFailing",
            "RivvenRetentionWaits",
        ],
    },
    // Reads go on, and so do backups.
    Cause {
        name: "WritesRefused",
        kind: Kind::Cluster,
        alerts: &["RivvenWritesRefused"],
        needs_attention: None,
        reasons: &[WAITING, &[Reason::BrokerRefused, Reason::ConnectorFailing]],
        effects: &["RivvenConnectorFailing"],
    },
    // The broker serves, but the operator changes nothing until a person has acted.
    Cause {
        name: "ClusterWaits",
        kind: Kind::Cluster,
        alerts: &[
            "RivvenPaused",
            "RivvenRecordsGone",
            "RivvenVolumeClaimDeleted",
        ],
        needs_attention: None,
        // A waiting connect has used up the timer of `RivvenNotReady`, which would then precede its connector's alert.
        reasons: &[WAITING, &[Reason::Paused, Reason::ConnectorFailing]],
        effects: &[],
    },
    Cause {
        name: "BackupFault",
        kind: Kind::Backup,
        alerts: &[
            "RivvenBackupBehind",
            "RivvenBackupFailed",
            "RivvenBackupGaps",
            "RivvenBackupMissing",
            "RivvenRecordsNotSaved",
        ],
        needs_attention: Some(Reason::BackupSuspended),
        reasons: &[&[Reason::RebuildIncomplete]],
        effects: &[],
    },
];

/// Each of these silences those after it, for the same disk.
pub const OF_DISKS: [&str; 5] = [
    "RivvenWritesRefused",
    "RivvenDiskAlmostFull",
    "RivvenDiskFullSoon",
    "RivvenDiskFillingUp",
    "RivvenDiskUsageHigh",
];

/// What a status says about the fault of an alert.
pub enum Report {
    /// The reason for which the object is not Ready, whichever that is.
    NotReady,
    Reasons(&'static [Reason]),
}

/// A specific alert replaces the general alerts about the reasons that raise it. These alerts also replace those about
/// further reasons of their object, mostly because a figure raises them.
pub const SAME_FAULT: &[(&[&str], Report)] = &[
    (
        &["RivvenNodeDown", "RivvenPartitionOffline"],
        Report::NotReady,
    ),
    (
        &["RivvenPartitionUnderReplicated"],
        Report::Reasons(&[Reason::ReplicaOutOfSync]),
    ),
    (
        &["RivvenBrokerCrashing"],
        Report::Reasons(&[
            Reason::BrokerExited,
            Reason::BrokerNotReady,
            Reason::CrashLoop,
            Reason::OutOfMemory,
        ]),
    ),
    (
        &["RivvenWorkerCrashing"],
        Report::Reasons(&[
            Reason::CrashLoop,
            Reason::OutOfMemory,
            Reason::WorkerExited,
            Reason::WorkerNotReady,
        ]),
    ),
    (
        &OF_DISKS,
        Report::Reasons(&[Reason::VolumesFilling, Reason::VolumesAtMaximum]),
    ),
    (
        &["RivvenRecordsLost"],
        Report::Reasons(&[Reason::RestoredRecordsKept, Reason::RetentionWaits]),
    ),
];

/// The causes that keep an alert from beginning.
pub fn causes_of(alert: &str) -> impl Iterator<Item = &'static Cause> + Clone {
    CAUSES.iter().filter(move |it| it.effects.contains(&alert))
}

/// The alerts about the same disk that silence an alert.
pub fn disk_alerts_above(alert: &str) -> &'static [&'static str] {
    let position = OF_DISKS.iter().position(|it| *it == alert);
    &OF_DISKS[..position.unwrap_or_default()]
}
