//! The properties, and what each guard is for. `docs/reference/guards.md` is generated from this file.

use rivven_fsm::Phase::{self, Degraded, Pending, Provisioning, Ready, Scaling, Upgrading};
use rivven_fsm::status::Reason;
use rivven_fsm::{Kind, reconcile};

macro_rules! properties {
    ($($name:ident: $text:literal,)+) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        pub enum Property { $($name,)+ }

        impl Property {
            pub const ALL: &[Self] = &[$(Self::$name),+];

            pub const fn text(self) -> &'static str {
                match self { $(Self::$name => $text,)+ }
            }
        }
    };
}

properties! {
    LegalTransitions: "The phase changes only along the transition table, and is Terminating exactly during a deletion.",
    HonestStatus: "Ready is reported only for an object that works, and a loss is never hidden.",
    AnyOrder: "The order of the findings does not change the status.",
    NothingHidden: "No finding hides the condition of another, and no failed step does.",
    LossesStayVisible: "A loss is in the message, in `status.confirmations` and in a condition of its own, until a person confirms it.",
    OwnPhase: "Without a fault, one change goes from Ready through its own phase back to Ready, and through no other. A new object never goes back to an earlier phase.",
    Convergence: "When the faults end, the object becomes Ready and idle, or its deletion completes. Only a watch or its own timer wakes the operator, and a person does only what the status asks for.",
    PauseStopsWrites: "A paused object gets no step. Only a connect still stops workers that are not allowed, and records its packed topics.",
    ValidSpec: "Nothing runs with a spec that is invalid, or that would be carried out only in part.",
    WithinPolicy: "Nothing runs that the installation or the cluster's owner forbids.",
    PodsCanStart: "No pod is created or changed while it is known to lack something.",
    OnlyOwnObjects: "Nothing is built on or written to an object, volume or topic that may belong to somebody else.",
    OwnerKeepsTopic: "One object manages a topic: the permitted one with the ownership mark, and of several the one in the cluster's namespace, and then the oldest. A namespace that is not allowed learns no other object's name.",
    OnlyOwnersExpire: "Only the limits of a topic's sole owner expire its records. While two objects own it, nothing is deleted, and the status names the other.",
    SilenceCanBeCured: "The only broker restarts without an answer if and only if `restart --now` asks for that and its version stays. The status names that command.",
    ForecastComesTrue: "From any point of a change without a fault, `kubectl rivven plan` and `status.plan` name the steps that follow. Only in the moment in which the StatefulSet is recreated do they lack the pending restarts.",
    HarmNeedsLiveRead: "A step that can delete records or stop a pod is decided from a live read. The routine steps of thousands of objects are not.",
    OneStore: "The brokers of a cluster hold one set of records, with room for every replica.",
    SecureAsRequested: "Brokers never run without the TLS or the logins that the spec requests.",
    BrokersStayConnected: "Old and new brokers can reach each other during a rollout.",
    VolumesFitSpec: "The spec in force never asks for a smaller volume or another storage class than those that exist.",
    GrowsOnline: "A broker whose proxy guards its disk is stopped only for an expansion that has stalled for 15 minutes, and only once. For an error of the storage, it must also refuse writes.",
    MountsAreKept: "While a node fails to grow a file system, so that no new pod could mount it, its serving broker stops only for `stopped`, a deletion or `restart --now`, or after a failed write.",
    GrowsAtOnce: "The pod of a serving broker is annotated once for each file system that waits for the kubelet.",
    FullVolumesGrow: "With `autoExpand`, a full volume grows, even if the driver has rounded its size up.",
    NoNeedlessExpansion: "The request of a claim that is large enough is not raised.",
    StorageErrorsAreQuoted: "An expansion with an error is not reported as progress. A node's error is quoted, without advice to stop the broker.",
    OnlyRequestedRestarts: "A withdrawn restart reaches no broker unless it has begun, and then it is completed.",
    DrainsAreSafe: "The disruption budget is closed while a ready broker lags or has a volume that no new pod could mount, or the claim of a running one is deleted. While the budget is open, only a pod with an expired certificate is deleted instead of evicted.",
    BudgetAllowsRollout: "The operator's own disruption budget holds no restart that the guards allow, unless a claim was deleted.",
    OrphansStay: "A deletion with `--cascade=orphan` stops no pod, and deletes no volume and no topic.",
    OneReplacement: "A pod is replaced unasked only after an I/O error, when the disk has space, and not again while the disk stays broken.",
    ReadableFormat: "The version rises by one release at a time, and falls only in a rollback, when forced, or from one that has not started.",
    SafeguardsStay: "A single broker goes from a tested version to an untested one only in a rollback or when forced.",
    HaltContainsDamage: "A revision that has failed reaches no further broker, and a halt restarts none of several.",
    HaltNamesFailure: "Only a spec whose pod has failed is reported as halted.",
    EditsCanBeCorrected: "After any edits, the last valid spec alone makes a cluster Ready, without a restart request or a deleted pod. Only the volume of a removed broker may need a person.",
    RollbackServes: "The only broker serves again after a wrong edit, before anybody corrects it, unless a new version has started.",
    RollbackIsAnnounced: "While a new pod fails, the status says whether it is rolled back. That happens at the third crash, and the status names narrower network access.",
    OnlyThePodWaits: "A refused pod holds back no larger volume and no longer retention, and a closed window holds back no resize.",
    DeletionWaits: "While a spec is refused or rolled back, retention does not shorten, and the number of brokers stays.",
    NetworkWaits: "The network does not open before the running broker checks the logins that came with it, and then it does.",
    NoSurplusBroker: "No broker is started that is neither requested nor has a volume or a membership.",
    FaultsAreNamed: "A pod that has found no node for a minute is reported, and is tried without its optional proxy.",
    QuietUpgrade: "An upgrade or downgrade of the operator restarts no healthy broker, and applies no part of a refused spec.",
    CheckedFirst: "No running pod is stopped for one that a check refuses.",
    RollbackKeepsAccess: "A rollback widens no network. It keeps new logins, unless they are what failed or the earlier pod cannot check them.",
    RollbackCanStart: "The only broker never returns to a pod that cannot start.",
    RequestedRuns: "An idle object runs the requested spec, or its status says why not.",
    AbortedStayHidden: "Only the spec takes the proxy away from a volume with aborted records.",
    Invariants: "The decision for a cluster keeps the rules that the enumerated states are checked against.",
    FormsOnce: "A cluster is bootstrapped once, while all its brokers run.",
    OneBrokerAtATime: "No broker restarts while another does, and none that serves while another is down.",
    HandoverFirst: "The controller's leader hands over before it restarts.",
    EnoughReplicas: "No broker that serves restarts, and no member changes, while a remaining replica is behind.",
    AgreedTimes: "A broker that serves restarts only in a maintenance window, and after `minReadySeconds`.",
    OneMembershipChange: "The voters change only after those that run have learned of the previous change.",
    MajorityStays: "The voters change only while those that stay serve, and so that a majority runs.",
    RecordsStay: "No step destroys records unless that was requested.",
    OneWriter: "No second broker starts, and no volume is rebuilt, while the first broker's pod has a node.",
    NoEarlyRebuild: "A volume is given up only when its node has been dead for the delay, and a backup can replace it.",
    LoginFirst: "No pod or application gets a login before the proxy accepts it.",
    RevokedFirst: "A user is gone only when the proxy has dropped its login.",
    CopiesStayUndelivered: "No restore begins while a sink may deliver its records again.",
    RunsOnce: "No connector runs on two workers, and no finished Job runs again.",
    ResultsAreRecorded: "The result of a Job is recorded before any other step of its kind, and before its Job is ended.",
    StopsTakeEffect: "`replicas: 0` and the removal of a connector take effect whatever cannot be read.",
    UnreadableChangesNothing: "An unreadable Secret alone stops no connector, and changes none.",
    MasksFailClosed: "From the verdict or the deadline of its validation on, a source gets a new mask or stops, unless the connect is paused.",
    DrainsBeforeMove: "No move leaves records of a continuing consumer group undelivered without a confirmation. Its sink keeps running until then, even if it is renamed.",
    RefusalKeepsWorkers: "A refused edit restarts nothing that need not stop.",
    NewSinceAccepted: "With `latest`, a sink gets every record since its group and its patterns were accepted, and none from before they were requested.",
    WorkersFollowTls: "Workers switch TLS together with their broker, and no edit of the cluster alone makes them send plaintext.",
}

#[derive(Clone, Copy)]
pub enum Purpose {
    /// This property fails without the guard.
    Upholds(Property),
    /// No property does.
    Other(&'static str),
}

/// The guards that protect the same steps.
pub struct Group {
    pub kind: Kind,
    pub name: &'static str,
    /// What `cargo xtask guards` switches off.
    pub switch: reconcile::Group,
    /// Where the guards are, below `fsm/src/`. Of several files, the first that names a guard's reason counts.
    pub files: &'static [&'static str],
    pub steps: &'static [&'static str],
    pub transitions: &'static [(Phase, Phase)],
    pub guards: &'static [(Reason, Purpose)],
}

pub fn groups(kind: Kind) -> impl Iterator<Item = &'static Group> {
    GROUPS.iter().filter(move |group| group.kind == kind)
}

macro_rules! guards {
    (@ $property:ident) => { Purpose::Upholds(Property::$property) };
    (@ $other:literal) => { Purpose::Other($other) };
    ($($reason:ident => $purpose:tt,)+) => { &[$((Reason::$reason, guards!(@ $purpose))),+] };
}

const GROUPS: &[Group] = &[
    Group {
        kind: Kind::Cluster,
        name: "spec",
        switch: reconcile::Group::Spec,
        files: &["cluster/admission.rs"],
        steps: &["Apply"],
        transitions: &[
            (Pending, Provisioning),
            (Ready, Scaling),
            (Ready, Upgrading),
        ],
        guards: guards! {
            InvalidSpec => ValidSpec,
            NotAllowedByInstallation => WithinPolicy,
            BrokerCannotCluster => OneStore,
            BrokerCannotServeTls => SecureAsRequested,
            BrokerCannotAuthenticate => SecureAsRequested,
            NotSupportedByOperator => ValidSpec,
            PrerequisiteMissing => PodsCanStart,
            CertificateInvalid => PodsCanStart,
            CertificateNotTrusted => BrokersStayConnected,
            TlsSwitchRefused => BrokersStayConnected,
            StorageShrinkRefused => VolumesFitSpec,
            StorageClassChangeRefused => VolumesFitSpec,
            ScaleRefused => OneStore,
            DowngradeRefused => ReadableFormat,
            VersionSkipRefused => ReadableFormat,
            VersionUntested => SafeguardsStay,
            RolloutHalted => HaltContainsDamage,
        },
    },
    Group {
        kind: Kind::Cluster,
        name: "pod check",
        switch: reconcile::Group::PodCheck,
        files: &["change/pod_check.rs", "change/image_check.rs"],
        steps: &["Apply"],
        transitions: &[(Ready, Upgrading)],
        guards: guards! {
            PodCheckFailed => CheckedFirst,
            ImageCheckFailed => CheckedFirst,
        },
    },
    Group {
        kind: Kind::Cluster,
        name: "containers",
        switch: reconcile::Group::Containers,
        files: &["change/containers.rs"],
        steps: &["Apply"],
        transitions: &[(Ready, Upgrading)],
        guards: guards! {
            PodsOutdated => QuietUpgrade,
        },
    },
    Group {
        kind: Kind::Cluster,
        name: "proxy",
        switch: reconcile::Group::Proxy,
        files: &["change/rollback.rs"],
        steps: &["Apply"],
        transitions: &[(Degraded, Ready)],
        guards: guards! {
            TransactionsInUse => AbortedStayHidden,
        },
    },
    Group {
        kind: Kind::Cluster,
        name: "rollback",
        switch: reconcile::Group::Rollback,
        files: &["change/rollback.rs"],
        steps: &["Apply"],
        transitions: &[(Degraded, Ready)],
        guards: guards! {
            PrerequisiteMissing => RollbackCanStart,
        },
    },
    Group {
        kind: Kind::Cluster,
        name: "access",
        switch: reconcile::Group::Access,
        files: &["change/rollback.rs"],
        steps: &["Apply"],
        transitions: &[(Degraded, Ready)],
        guards: guards! {
            RolloutHalted => RollbackKeepsAccess,
        },
    },
    Group {
        kind: Kind::Cluster,
        name: "objects",
        switch: reconcile::Group::Objects,
        files: &["cluster/plan/objects.rs"],
        steps: &["Apply", "AdoptVolume"],
        transitions: &[(Pending, Provisioning)],
        guards: guards! {
            NameCollision => OnlyOwnObjects,
            Unreadable => OnlyOwnObjects,
            StaleVolume => OnlyOwnObjects,
            WaitingForDeletion => PodsCanStart,
        },
    },
    Group {
        kind: Kind::Cluster,
        name: "formation",
        switch: reconcile::Group::Formation,
        files: &["cluster/plan/formation.rs"],
        steps: &["Bootstrap", "MarkFormed"],
        transitions: &[(Provisioning, Ready)],
        guards: guards! {
            StaleVolume => OnlyOwnObjects,
            BrokersStarting => FormsOnce,
            Forming => FormsOnce,
            MembershipLost => FormsOnce,
        },
    },
    Group {
        kind: Kind::Cluster,
        name: "restart",
        switch: reconcile::Group::Restart,
        files: &["cluster/plan/rollout/guards.rs"],
        steps: &["ElectLeaders", "TransferController", "RestartPod"],
        transitions: &[(Upgrading, Ready)],
        guards: guards! {
            Paused => "A better message: a paused cluster gets no step anyway.",
            RolloutHalted => HaltContainsDamage,
            BrokerRestarting => "Fewer requests: a pod that is stopping is not evicted again.",
            TokenRefused => HandoverFirst,
            BrokerSilent => HandoverFirst,
            BrokerNotReady => HandoverFirst,
            AnotherBrokerDown => OneBrokerAtATime,
            BrokersStarting => OneBrokerAtATime,
            PartitionsUnknown => EnoughReplicas,
            LoginRefused => EnoughReplicas,
            ReplicaOutOfSync => EnoughReplicas,
            BrokerSettling => AgreedTimes,
            OutsideMaintenanceWindow => AgreedTimes,
        },
    },
    Group {
        kind: Kind::Cluster,
        name: "next pod",
        switch: reconcile::Group::NextPod,
        files: &["cluster/successor.rs"],
        steps: &["RestartPod", "Scale", "DeleteStatefulSet"],
        transitions: &[(Upgrading, Ready), (Scaling, Ready)],
        guards: guards! {
            EvictionHeld => CheckedFirst,
        },
    },
    Group {
        kind: Kind::Cluster,
        name: "mounts",
        switch: reconcile::Group::Mounts,
        files: &["cluster/plan/storage/mounts.rs"],
        steps: &["RestartPod", "Scale"],
        transitions: &[(Degraded, Upgrading), (Degraded, Scaling)],
        guards: guards! {
            VolumeResizeFailed => MountsAreKept,
        },
    },
    Group {
        kind: Kind::Cluster,
        name: "scaling",
        switch: reconcile::Group::Scaling,
        files: &["cluster/plan/scaling/guards.rs"],
        steps: &[
            "Scale",
            "AddLearner",
            "ChangeVoters",
            "TransferController",
            "NoteMoves",
            "Reassign",
            "NoteEmpty",
        ],
        transitions: &[(Scaling, Ready)],
        guards: guards! {
            MembershipDiffers => OneMembershipChange,
            AnotherBrokerDown => MajorityStays,
            RevisionOutdated => "A predictable order: a rollout ends before a healthy broker is removed.",
            PartitionsUnknown => EnoughReplicas,
            ReplicaOutOfSync => EnoughReplicas,
        },
    },
    Group {
        kind: Kind::Cluster,
        name: "deleted claims",
        switch: reconcile::Group::DeletedClaims,
        files: &["cluster/deleted_claims.rs"],
        steps: &[
            "RestartPod",
            "Scale",
            "OrphanStatefulSet",
            "DeleteStatefulSet",
            "DeletePod",
        ],
        transitions: &[(Degraded, Ready), (Degraded, Pending)],
        guards: guards! {
            VolumeClaimDeleted => RecordsStay,
        },
    },
    Group {
        kind: Kind::Cluster,
        name: "lost node",
        switch: reconcile::Group::LostNode,
        files: &["cluster/plan/lost_node.rs"],
        steps: &[
            "RetainVolume",
            "RecordRebuild",
            "DeleteStatefulSet",
            "DeleteVolume",
        ],
        transitions: &[(Degraded, Provisioning)],
        guards: guards! {
            NodeUnreachable => NoEarlyRebuild,
            RebuildImpossible => NoEarlyRebuild,
            NodeLost => NoEarlyRebuild,
            WaitingForDeletion => OneWriter,
            Rebuilding => RecordsStay,
        },
    },
    Group {
        kind: Kind::Topic,
        name: "spec",
        switch: reconcile::Group::Spec,
        files: &["topic/guards.rs"],
        steps: &["Claim", "Create", "Empty", "Grow", "Configure"],
        transitions: &[
            (Pending, Provisioning),
            (Ready, Scaling),
            (Ready, Upgrading),
        ],
        guards: guards! {
            InvalidSpec => ValidSpec,
            BrokerCannotReplicate => ValidSpec,
            NotEnoughBrokers => ValidSpec,
            TopicConflict => OnlyOwnObjects,
            TopicExists => OnlyOwnObjects,
            AdoptionNotAllowed => WithinPolicy,
            Unreadable => OnlyOwnObjects,
            PartitionShrinkRefused => HonestStatus,
            ReplicationChangeRefused => HonestStatus,
        },
    },
    Group {
        kind: Kind::Connect,
        name: "spec",
        switch: reconcile::Group::Spec,
        files: &["connect/guards.rs"],
        steps: &["CreateTopic", "CommitStartOffsets", "Apply", "DeleteWorker"],
        transitions: &[
            (Pending, Provisioning),
            (Ready, Scaling),
            (Ready, Upgrading),
        ],
        guards: guards! {
            InvalidSpec => ValidSpec,
            NotAllowedByInstallation => WithinPolicy,
            NotSupportedByOperator => ValidSpec,
            PrerequisiteMissing => PodsCanStart,
            NameCollision => OnlyOwnObjects,
        },
    },
    Group {
        kind: Kind::Connect,
        name: "edit",
        switch: reconcile::Group::Edit,
        files: &["connect/choice/selection.rs", "connect/choice/choose.rs"],
        steps: &["CommitStartOffsets", "Apply", "DeleteWorker"],
        transitions: &[(Upgrading, Ready), (Degraded, Ready)],
        guards: guards! {
            Unreadable => UnreadableChangesNothing,
            CheckingPod => RefusalKeepsWorkers,
            ConnectorRefused => MasksFailClosed,
            SinksDraining => DrainsBeforeMove,
        },
    },
    Group {
        kind: Kind::Connect,
        name: "login",
        switch: reconcile::Group::Login,
        files: &["access.rs"],
        steps: &["CreateTopic", "CommitStartOffsets", "Apply", "DeleteWorker"],
        transitions: &[(Provisioning, Ready), (Scaling, Ready), (Upgrading, Ready)],
        guards: guards! {
            WaitingForProxy => LoginFirst,
            TooManyAcls => LoginFirst,
        },
    },
    Group {
        kind: Kind::Backup,
        name: "spec",
        switch: reconcile::Group::Spec,
        files: &["backup/guards.rs"],
        steps: &["Apply", "Delete"],
        transitions: &[(Pending, Provisioning)],
        guards: guards! {
            InvalidSpec => ValidSpec,
            NotSupportedByOperator => ValidSpec,
            PrerequisiteMissing => PodsCanStart,
            NameCollision => OnlyOwnObjects,
        },
    },
    Group {
        kind: Kind::Backup,
        name: "login",
        switch: reconcile::Group::Login,
        files: &["access.rs"],
        steps: &["Apply", "Delete"],
        transitions: &[(Provisioning, Ready)],
        guards: guards! {
            WaitingForProxy => LoginFirst,
            TooManyAcls => LoginFirst,
        },
    },
    Group {
        kind: Kind::Restore,
        name: "spec",
        switch: reconcile::Group::Spec,
        files: &["restore/guards.rs"],
        steps: &["Apply", "Delete"],
        transitions: &[(Pending, Provisioning), (Ready, Provisioning)],
        guards: guards! {
            InvalidSpec => ValidSpec,
            NotSupportedByOperator => ValidSpec,
            PrerequisiteMissing => PodsCanStart,
            NameCollision => Convergence,
        },
    },
    Group {
        kind: Kind::Restore,
        name: "sinks",
        switch: reconcile::Group::Spec,
        files: &["restore/guards.rs"],
        steps: &["Apply", "Delete"],
        transitions: &[(Pending, Provisioning), (Ready, Provisioning)],
        guards: guards! {
            SinkWouldDeliver => CopiesStayUndelivered,
            Unreadable => CopiesStayUndelivered,
        },
    },
    Group {
        kind: Kind::Restore,
        name: "login",
        switch: reconcile::Group::Login,
        files: &["access.rs"],
        steps: &["Apply", "Delete"],
        transitions: &[(Provisioning, Ready)],
        guards: guards! {
            WaitingForProxy => LoginFirst,
            TooManyAcls => LoginFirst,
        },
    },
    Group {
        kind: Kind::User,
        name: "Secret",
        switch: reconcile::Group::Secret,
        files: &["user/guards.rs"],
        steps: &[
            "Apply",
            "StagePassword",
            "PromotePassword",
            "ExpirePassword",
        ],
        transitions: &[(Pending, Provisioning), (Ready, Upgrading)],
        guards: guards! {
            AuthenticationOff => ValidSpec,
            NamespaceNotAllowed => WithinPolicy,
            NameCollision => OnlyOwnObjects,
            Unreadable => OnlyOwnObjects,
        },
    },
    Group {
        kind: Kind::User,
        name: "deletion",
        switch: reconcile::Group::Deletion,
        files: &["user/guards.rs"],
        steps: &["RemoveFinalizer"],
        transitions: &[],
        guards: guards! {
            WaitingForProxy => RevokedFirst,
        },
    },
];
