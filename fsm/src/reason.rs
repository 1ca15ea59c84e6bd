//! The reason codes: a closed set, so that conditions, Events and metric labels agree and each has
//! a way out in the docs.

use std::fmt;

macro_rules! reasons {
    ($($(#[doc = $doc:literal])+ $name:ident $(needs $person:ident)? => $remedy:literal,)+) => {
        /// Why. `CamelCase` as in Kubernetes conditions; also the metric label.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Reason { $($(#[doc = $doc])+ $name,)+ }

        impl Reason {
            /// Every reason.
            pub const ALL: &'static [Self] = &[$(Self::$name),+];

            /// The code.
            pub const fn as_str(self) -> &'static str {
                match self { $(Self::$name => stringify!($name),)+ }
            }

            /// What it means, in one sentence.
            pub const fn meaning(self) -> &'static str {
                match self { $(Self::$name => concat!($($doc),+),)+ }
            }

            /// What the reader can do about it.
            pub const fn remedy(self) -> &'static str {
                match self { $(Self::$name => $remedy,)+ }
            }

            /// Whether nothing goes on before a person acts. What other tools or Kubernetes often
            /// mend within minutes does not count, such as a Secret that is yet to be made or a
            /// node that is being added: whoever waits for the object would give up too early.
            pub const fn needs_person(self) -> bool {
                const NEEDS: &[bool] = &[$(!matches!(stringify!($($person)?).as_bytes(), [])),+];
                NEEDS[self as usize]
            }
        }
    };
}

reasons! {
    /// The object was seen and nothing was done yet.
    Accepted => "Nothing to do.",
    /// Everything is as the spec wants it, by observation.
    AsWanted => "Nothing to do.",
    /// Objects are being created or brought back to what is wanted.
    Applying => "Nothing to do; the message names the objects.",
    /// Brokers are starting.
    BrokersStarting => "Wait; `kubectl get pods` shows how far they are. The condition changes when one fails.",
    /// A broker that served is not ready.
    BrokerNotReady => "Wait; Kubernetes starts it again, and a reason of its own follows if it cannot start.",
    /// A broker's pod is ready but the broker does not answer the operator.
    BrokerSilent => "Check that the operator may reach the broker's API port 9090 and client port 9292 (NetworkPolicy, mesh).",
    /// Reconciliation is paused by `spec.paused`.
    Paused needs person => "Set `spec.paused` to false.",
    /// A step failed; it is tried again with back-off.
    StepFailed => "It is tried again on its own. If it lasts, mend what the API server or the broker names in the message: often a right that the operator lacks, or a policy of the namespace.",
    /// An object that must be replaced is still being deleted.
    WaitingForDeletion => "Wait; if it hangs, look for a foreign finalizer on the object that the message names.",
    /// The StatefulSet controller has not yet acted on the newest template.
    RevisionUnknown => "Wait; if it lasts, check that the Kubernetes controller manager runs.",
    /// Another broker is down, and one disruption at a time is enough.
    AnotherBrokerDown => "Wait; see the broker that the message names.",
    /// The brokers are becoming one cluster.
    Forming => "Wait; the message says how far they are.",
    /// The voters of the cluster are not the brokers of the spec.
    MembershipDiffers => "Wait; if it lasts, see the log of the broker that the message names.",
    /// No broker leads the cluster, so nothing about topics can change.
    NoLeader => "Wait for an election; if it lasts, more than half of the brokers must be up and reach each other on port 9393 and 9090.",
    /// No broker knows of the cluster that was formed: all volumes are new or empty.
    MembershipLost needs person => "Bring the volumes back. To begin anew without their records, delete the annotation `rivven.io/formed` of the cluster.",
    /// What the brokers say of their partitions could not be read.
    PartitionsUnknown => "Wait; no broker is restarted before one of them tells. If it lasts, check that the operator may reach port 9292 of the brokers (NetworkPolicy, mesh).",
    /// The brokers do not let the operator in as a client, so it cannot see their partitions.
    LoginRefused needs person => "Correct `username` and `password` in the Secret that `auth.scramSecretName` names, to a user of its `users.yaml` who may do everything. If `users.yaml` was wrong, delete the pod of one broker: it starts with the corrected file, and the others follow in order.",
    /// Brokers run with another token than the Secret `rivven-NAME-auth` holds: it was deleted, and
    /// made anew while nobody knew the former token.
    TokenRefused needs person => "Put the former Secret back, or restart all brokers at once with the command that the message has: brokers with different tokens do not let each other in. Clients wait until they are back.",
    /// A partition has no leader: neither reads nor writes are possible.
    PartitionOffline => "Bring the brokers back that hold the partition's in-sync replicas; the message names the partition.",
    /// A replica does not hold every acknowledged record yet.
    ReplicaOutOfSync => "Wait; if it lasts, see the log of the broker that is behind, and its disk.",
    /// Something the operator must know could not be read.
    Unreadable => "It is read again on its own. If it lasts, give the operator the right that the message names, or see \"Namespaces that cannot be read\" in docs/operations.md.",
    /// The object is being deleted in order.
    Deleting => "Wait; the message names what is deleted next.",

    /// The object could not be read as its type.
    Malformed needs person => "Correct the object; the message names the field. It happens when the CRD is older or newer than the operator: install the CRDs of this release.",
    /// The spec contradicts itself or names an impossible value.
    InvalidSpec needs person => "Correct the field that the message names.",
    /// A name would be too long for an object or a label.
    NameTooLong needs person => "Create the object under a shorter name.",
    /// The spec asks for something this release of the operator does not do yet.
    NotSupportedByOperator needs person => "Take the field out, or use a release of the operator that supports it.",
    /// The spec asks for something that this installation of the operator does not allow.
    NotAllowedByInstallation needs person => "Take out what the message names, or ask whoever runs the operator to allow it, by the value of its chart that the message names.",
    /// More than one broker is asked for, and this broker version runs standalone only.
    BrokerCannotCluster needs person => "Set `replicas: 1`. Versions from 0.1.0 on are to form clusters; none is released so far.",
    /// TLS is asked for, and this broker version is not known to serve it between brokers.
    BrokerCannotServeTls needs person => "Set `replicas: 1`, for which a proxy terminates TLS, or name a `version` from 0.1.0 on.",
    /// Authentication is asked for in a way that the brokers do not have.
    BrokerCannotAuthenticate needs person => "Take another `auth.mechanism`, as the message says, or a version that has users (from 0.1.0 on; none is released so far); or set `auth.enabled: false`, and say in `networkPolicy.clientsFrom` who may connect.",
    /// The certificate of the brokers cannot be used.
    CertificateInvalid needs person => "Correct the Secret that the message names. Running brokers keep the last valid certificate.",
    /// Brokers with the new certificate and brokers with the one before would not believe each
    /// other.
    CertificateNotTrusted needs person => "Change the authority in steps, each a rollout: first put the new one into `ca.crt` beside the old one, then change the certificate, then take the old authority out.",
    /// The certificate was asked for and is not there yet.
    CertificateNotIssued => "See `kubectl describe certificate`: the issuer may be missing or refuse.",
    /// The certificate of the brokers ends within two weeks.
    CertificateEnding => "Put a newer certificate into the Secret that the spec names.",
    /// TLS cannot be switched on or off under brokers that run.
    TlsSwitchRefused needs person => "Set `tls.enabled` back; for the other way, make a new cluster.",
    /// Something the spec refers to is missing.
    PrerequisiteMissing => "Create what the message names; it is looked for again on its own.",
    /// An object of the needed name exists and belongs to somebody else.
    NameCollision needs person => "Rename this object or remove the other one; the operator never takes over what is not its own.",
    /// The size of the volumes was reduced, which no file system can do.
    StorageShrinkRefused needs person => "Set `storage.size` back to at least the size in use.",
    /// The storage class was changed, which does not move data.
    StorageClassChangeRefused needs person => "Set `storage.storageClassName` back; to move data, create a new cluster.",
    /// With the number of brokers asked for, partitions could not keep their replicas, or nobody
    /// knows whether they could.
    ScaleRefused needs person => "Set `replicas` to at least the number that the message names, or give the topics that it names fewer replicas.",
    /// The version was lowered.
    DowngradeRefused needs person => "Set `version` back to the version in force, which the message names. If the release notes allow it, name the version in the annotation `rivven.io/force-version` of the cluster.",
    /// The version skips more than one minor release, which nobody has tried.
    VersionSkipRefused needs person => "Go to each minor release in between first, or name the version in the annotation `rivven.io/force-version` of the cluster.",
    /// The rollout of this spec was halted, as a broker did not come back; the last spec that every
    /// broker ran well on is in force.
    RolloutHalted needs person => "Set the spec back, or correct it; the message has what went wrong. To try the same again: annotate the cluster with another value of `rivven.io/restarted-at`.",
    /// A broker that was restarted has not been ready for `minReadySeconds` yet.
    BrokerSettling => "Wait; the message says how long.",
    /// No maintenance window is open.
    OutsideMaintenanceWindow => "Wait for the window, which the message names, or change `maintenanceWindows`; `kubectl rivven restart --now` ignores them.",
    /// Volumes are being made larger.
    VolumesGrowing => "Wait; `kubectl describe pvc` shows how far the storage is.",
    /// The StatefulSet is replaced around the running brokers, as its claim template cannot be
    /// changed.
    ReplacingStatefulSet => "Wait.",
    /// A broker is stopped while its volume grows, as this version loses records when a disk that
    /// was full grows under it.
    StoppedToGrow => "Wait; it starts again when the volume has grown. Newer broker versions grow without a stop.",
    /// The API server refuses to let the volume grow, often as its storage class does not allow it.
    VolumeCannotExpand needs person => "Set `storage.size` back, or take `storage.autoExpand` out. Or set `allowVolumeExpansion: true` on the storage class if its driver can.",
    /// A quota of the namespace refuses the larger volume.
    QuotaExceeded needs person => "Raise the quota, or set `storage.size` back, or lower `storage.autoExpand.max`.",
    /// Somebody deleted the volume claim of a broker that runs. Kubernetes deletes it, and the
    /// records with it, when the broker stops.
    VolumeClaimDeleted needs person => "Do not stop the broker. Follow \"A volume claim was deleted by mistake\" in docs/operations.md; to begin with an empty volume instead, delete the broker's pod and confirm the loss.",
    /// The storage cannot make the volume larger.
    VolumeResizeFailed needs person => "Set `storage.size` back to any size above the capacity, or take `storage.autoExpand` out, or mend the storage, whose words are in the message.",
    /// A broker's volume is nearly full. When it is full, the broker takes no more records.
    VolumesFilling => "Raise `storage.size`, or keep records for less time while the disk is not full yet: see \"A disk fills\" in docs/operations.md.",
    /// A broker's volume is nearly full, and the volumes have grown as far as
    /// `storage.autoExpand.max` allows.
    VolumesAtMaximum => "Raise `storage.autoExpand.max`, or keep records for less time while the disk is not full yet: see \"A disk fills\" in docs/operations.md.",
    /// How full the volumes are could not be read, although the operator is to look.
    VolumeFiguresMissing => "See the message, and \"How full the volumes are\" in docs/operations.md.",
    /// Partitions of a broker that is about to restart are being given to other leaders.
    HandingOver => "Wait.",
    /// The API server holds the eviction of a broker back: a disruption budget allows none.
    EvictionHeld => "See `kubectl get pdb`: another budget than the operator's own may select the brokers, or a broker is down. It is tried again with back-off.",
    /// A broker is not back in time.
    BrokerNotBack needs person => "See the log of the broker that the message names, and `kubectl describe pod`; set the spec back if its change is the cause.",
    /// The pod of a broker was to stop and is still there.
    BrokerNotStopped needs person => "See `kubectl get nodes`. If its node is gone for good, delete the node: Kubernetes then starts the broker elsewhere. Do not delete the pod by force while its node may be alive: two brokers could write into one volume.",
    /// A volume claim of the needed name exists, and nothing proves that it is this cluster's.
    StaleVolume needs person => "Delete the claim, or adopt it with the annotation `rivven.io/adopt-volumes: \"true\"` on the cluster.",

    /// The records of a backup are being written: to the volume of a new cluster, or into one that runs.
    Restoring => "Wait; the log of the Job says how far it is: `rivven-{name}-restore` of a cluster, `rivven-restore-{name}` of a RivvenRestore.",
    /// The records of a backup could not be written.
    RestoreFailed => "Correct what the message names. Another spec begins anew; otherwise delete the Job, and it is made again.",
    /// `restoreFrom` was taken out before its backup was on the volume.
    RestoreAbandoned needs person => "Set `restoreFrom` again, or delete the volume claim that the message names to begin with an empty volume.",

    /// The scheduler finds no node for the pod.
    Unschedulable => "Add nodes, or relax `resources`, `affinity` or `nodeSelector`: the scheduler's words are in the message.",
    /// The pod's volume claim is not bound.
    VolumeNotBound => "Check the storage class, its provisioner and quotas: `kubectl describe pvc`.",
    /// The image cannot be pulled.
    ImagePullFailed needs person => "Check `image`, `version` and `imagePullSecrets`; Rivven publishes its broker as `ghcr.io/hupe1980/rivvend`, and its worker as `ghcr.io/hupe1980/rivven-connect`.",
    /// The container cannot be configured: a Secret, ConfigMap or user is wrong.
    ContainerConfigError needs person => "Correct what the kubelet names in the message: mostly a Secret, a ConfigMap or the user of `securityContext`.",
    /// The broker ended, and the kubelet starts it again.
    BrokerExited => "Nothing to do if it stays up. The message has the command that shows its log.",
    /// The container exits again and again.
    CrashLoop needs person => "Read its log with the command in the message, and correct what it names.",
    /// The broker was killed because it used more memory than its limit.
    OutOfMemory needs person => "Raise `resources.limits.memory`.",
    /// The kubelet gave the pod up, and it is being replaced.
    PodFailed => "Nothing to do; the pod is replaced. The message says why it failed.",
    /// Nobody can keep the data available while this broker restarts, as it is the only copy.
    NoOtherCopy => "Expect a short downtime; with a broker version that replicates, use three brokers and replication.",
    /// Brokers are being added.
    ScalingOut => "Wait; the message says which broker joins.",
    /// Brokers are being taken away: each is emptied, leaves the cluster, and stops.
    ScalingIn => "Wait; the message says which broker leaves.",
    /// Replicas of partitions are moving between brokers.
    ReplicasMoving => "Wait; if it lasts, see the log of the broker that the replicas move to.",
    /// A broker that is to leave does not answer and has the only in-sync replica of a partition.
    LastReplica needs person => "Bring the broker back, or set `replicas` back; the message names the partition.",
    /// A broker's Service for clients from outside has no address yet: no load balancer has given
    /// it one.
    ExternalAddressPending => "Wait; if it lasts, see `kubectl describe service` for the Service `rivven-{name}-{ordinal}-ext`: it needs a controller that provides load balancers. `externalAccess.type: NodePort` needs none.",
    /// A broker runs an outdated revision.
    RevisionOutdated => "Wait; brokers restart one at a time.",
    /// A broker restarts in a maintenance window that has `freeDisk`.
    FreeingDisk => "Wait.",
    /// An earlier release of the operator made the pods of the brokers, and they lack something
    /// that matters.
    PodsOutdated => "Restart the brokers when it suits, by the command in the message. Any change of the spec that restarts them does the same.",
    /// A broker is being restarted onto the new revision.
    BrokerRestarting => "Wait; the next broker follows when this one is back.",

    /// The cluster that is referred to does not exist.
    ClusterNotFound => "Create the RivvenCluster, or correct `clusterRef`.",
    /// The cluster that is referred to is not Ready.
    ClusterNotReady => "Wait; this object goes on when its RivvenCluster is Ready, whose status says what it waits for.",
    /// The cluster that is referred to is being deleted.
    ClusterTerminating => "Delete this object, or refer to another cluster.",
    /// The cluster does not allow objects of this namespace.
    NamespaceNotAllowed needs person => "Add the namespace to `spec.allowedNamespaces` of the cluster.",
    /// An older object manages the same topic.
    TopicConflict needs person => "Delete one of the two objects; the older one manages the topic.",
    /// A topic of the name exists and was not made by this object.
    TopicExists needs person => "Set the annotation `rivven.io/adopt: \"true\"` to manage it, or choose another `topicName`.",
    /// A topic of the name exists, and an object of another namespace than the cluster's may not
    /// take it over.
    AdoptionNotAllowed needs person => "Name the topic in the annotation `rivven.io/adoptable-topics` of the RivvenCluster, or choose another `topicName`.",
    /// The topic is being made.
    TopicCreating => "Wait.",
    /// The topic holds records of a deleted topic of its name, as the released broker keeps them.
    /// They are being deleted.
    OldRecords => "Wait.",
    /// Partitions are being added.
    PartitionsGrowing => "Wait.",
    /// Configuration is being altered.
    ConfigAltering => "Wait.",
    /// The topic has more partitions than the spec, and partitions cannot be taken away.
    PartitionShrinkRefused needs person => "Set `partitions` to at least the number in the status.",
    /// The topic has another number of replicas than the spec, and this release of the operator
    /// moves none.
    ReplicationChangeRefused needs person => "Set `replicationFactor` to the number that the message names.",
    /// More than one replica is asked for, and this broker version does not replicate.
    BrokerCannotReplicate needs person => "Set `replicationFactor: 1`, or use a broker version that replicates.",
    /// More replicas are asked for than the cluster has brokers.
    NotEnoughBrokers needs person => "Set `replicationFactor` to at most the number of brokers, which the message names.",
    /// The broker refused a request.
    BrokerRefused => "Correct what the broker names in the message. It is asked again on its own.",
    /// The broker cannot be reached.
    BrokerUnreachable => "Wait; the operator asks again. If it lasts, see the status of the RivvenCluster.",
    /// The topic stays on the broker although its object is gone.
    TopicKept => "Nothing to do; set `deleteOnRemove: true` before deletion to delete the topic too.",
    /// The topic was deleted on the broker.
    TopicDeleted => "Nothing to do. A released broker keeps the files; a topic that a RivvenTopic makes again under the name is emptied.",
    /// The first backup is being made.
    BackupRunning => "Wait; the log of its pod says how far it is.",
    /// The last backup failed.
    BackupFailed => "Correct what the message names. A backup by schedule is made again at the next time; one that is made once, when its spec changes or its Job is deleted.",
    /// No backup was made when the schedule asked for one.
    BackupOverdue => "See `kubectl describe cronjob` for the CronJob `rivven-backup-{name}`, and whether the Kubernetes controller manager runs.",
    /// The broker lacks records that the last backup should have had: it gave them offsets, and
    /// lost them.
    RecordsMissing => "See \"Records that are missing\" in docs/backup.md. The next backup that lacks no more of them is Ready again.",
    /// No backup was made yet, and none is to be.
    BackupSuspended needs person => "Set `spec.suspend` to false.",
    /// Workers are starting.
    WorkersStarting => "Wait; `kubectl get pods` shows how far they are. The condition changes when one fails.",
    /// Workers are being added or taken away.
    WorkersChanging => "Wait; the message names the workers.",
    /// A connector waits until it has stopped on the worker it ran on.
    ConnectorMoving => "Wait; if it lasts, the old worker's pod does not go: see the node it is on.",
    /// A worker that ran is not ready.
    WorkerNotReady => "See the pod of the worker that the message names; Kubernetes starts it again.",
    /// The API server refuses the pod of a broker or of a worker.
    PodRefused needs person => "Raise the quota, or fit the pod into the limit or policy that the message quotes. It is tried again on its own.",
    /// The worker ended, and the kubelet starts it again.
    WorkerExited => "Nothing to do if it stays up. The message has the command that shows its log.",
    /// A connector failed a short while ago. Its worker starts it again, waiting up to a minute
    /// each time.
    ConnectorFailing => "Correct the connector or what it connects to: the worker's words are in the message. The annotation `rivven.io/restarted-at` starts the workers anew.",
    /// The worker cannot do what a connector asks for, or something it needs is missing. The other
    /// connectors run.
    ConnectorRefused needs person => "Correct the field that the message names for the connector, or use an image whose worker can.",
    /// Workers could not be asked how their connectors are.
    ConnectorsUnknown => "Check that the operator may reach the workers' health port (NetworkPolicy, mesh).",
    /// A topic that a connector needs does not exist, and is not to be created.
    TopicMissing => "Create the topic, or set `settings.topic.autoCreate: true`; for a pattern, create a topic that it matches.",
    /// A `ServiceMonitor` is asked for, and this Kubernetes does not have that kind, or the
    /// operator may not use it.
    NoServiceMonitors => "Install the Prometheus operator, or switch `serviceMonitor` off; the message says what was answered.",

    /// No record is ever deleted, as this broker version enforces no retention and the cluster does
    /// not ask for it.
    NothingExpires => "Set `storage.deleteExpired` before the volumes are full; [retention](../retention.md) tells what is deleted then.",
    /// Expired records could not be found or deleted.
    ExpiryFailed => "See the message; it is tried again on its own.",
    /// Expired records are deleted, but free little space: that happens by whole segments, and
    /// these are large for the volumes, or for what partitions keep.
    SegmentsTooLarge => "Set `config.logSegmentBytes` to the size that the message names. It restarts the brokers.",
    /// Records are to be kept for less time than before, or up to a smaller size.
    RetentionShortened => "Nothing to do if it is meant. Otherwise set the retention back within the time that the message names.",

    /// Brokers that know no login are open to clients of every namespace.
    OpenToAllNamespaces => "Say in `networkPolicy.clientsFrom` where clients are; `[\"*\"]` if they may be in every namespace.",
    /// Brokers that know no login have addresses outside.
    OpenToOutside => "Restrict access with `externalAccess.loadBalancerSourceRanges` or at the load balancer, then set `externalAccess.withoutLogin: true`. Or take `externalAccess` out.",

    /// Access rules are asked for, and this broker version knows none.
    NotSupportedByBroker => "Use a broker version that enforces access rules, and say in `networkPolicy.clientsFrom` who may connect meanwhile.",
    /// Access rules are asked for, and the cluster lets in whoever comes.
    AuthenticationOff => "Set `auth.enabled` of the RivvenCluster: rules are about who somebody is.",
    /// Access rules are not where the brokers can read them.
    AclsNotWritten => "Wait; if it lasts, see the RivvenCluster, which may be paused, and whether the spec of this topic is refused: then the rules stay as they were.",
    /// The access rules of all topics of a cluster are more than a ConfigMap holds. Of the namespace
    /// that needs most, the topics that need most are left out.
    TooManyAcls => "Take rules out of this topic, or of others of its namespace, or put them as roles into the ConfigMap that `auth.rbac` names.",
    /// Access rules are written where the brokers can read them. Whether they enforce them is told
    /// by nothing.
    EnforcementUnknown => "Try with a client what the rules forbid, and say in `networkPolicy.clientsFrom` who may connect.",
    /// The operator panicked while it reconciled this object. Other objects are not affected.
    ReconcilePanicked => "Report this bug with the operator's log. The operator retries with back-off; if the panic followed a change of the object, revert that change.",
    /// A connector has a password or key in its spec, which everybody with the role `view` can read.
    CredentialsInSpec => "Move the values into the Secret that `configSecretRef` names, and rotate them.",
    /// The archive is on a broker's volume, so it is lost together with the records.
    ArchiveOnBrokerVolume => "Use a bucket, or set `claimName` to a volume claim that no broker uses.",
    /// The broker no longer has records that it had acknowledged.
    RecordsGone needs person => "Restore the records or confirm the loss: see \"Records are gone\" in docs/disaster-recovery.md.",
    /// The broker refused a write, mostly because its disk is full or fails. What it writes before
    /// its next restart can be lost.
    WritesRefused needs person => "Raise `storage.size` or restart the broker, and delete no records before that: see \"A disk fills\" in docs/operations.md.",
    /// A Job runs the new image before the only broker stops for it.
    CheckingImage => "Wait; the broker keeps its current image until the Job has succeeded.",
    /// The new image did not run, so the broker keeps its current one.
    ImageCheckFailed needs person => "Correct `version` or `image`. To repeat the check, delete its Job; to skip it, name the image in the annotation `rivven.io/skip-image-check`.",
    /// The kubelet cannot start the broker's pod, for example because it cannot mount a volume.
    PodCannotStart => "Fix what the kubelet names in the message; `kubectl describe pod` shows all its Events.",
    /// The released worker loses records with this sink or setting.
    SinkLosesRecords => "Keep the records in their topics, and see \"Sinks that lose records\" in docs/compatibility.md.",
    /// A source no longer reads its PostgreSQL replication slot. The operator never drops a slot.
    ReplicationSlotKept => "The slot holds back WAL until the source returns. Otherwise drop it with `SELECT pg_drop_replication_slot('NAME')`, or the database's disk fills.",
    /// The brokers are stopped, because `spec.stopped` is set. Their volumes are kept.
    Stopped => "Set `spec.stopped` to false to start them.",
    /// The cluster that is referred to is stopped.
    ClusterStopped => "Wait; this object continues when `spec.stopped` of its RivvenCluster is false.",
    /// The CPU or memory of a running broker is being changed, without a restart.
    ResizingPod => "Wait; to restart the broker instead, run `kubectl rivven restart`.",
    /// The node has no room yet for the new CPU or memory of a running broker.
    ResizeDeferred => "Wait, free resources on the node, or run `kubectl rivven restart` to schedule the pod again.",
    /// The broker has as many connections as one client address may have.
    ConnectionLimitReached => "Raise `config.maxConnectionsPerIp` if clients share an address, as behind a service mesh or NAT.",
    /// The archive belongs to another cluster.
    ArchiveOwnedByAnotherCluster needs person => "Use another path in `destination.url`. If this cluster replaces the other one, set the annotation `rivven.io/take-over-archive` as the message says.",
    /// The records are saved, but something else is missing from the backup.
    BackupIncomplete => "Fix what the message names; the next complete backup is Ready again.",
    /// The backup succeeded, but old restore points could not be deleted.
    PruningFailed => "Allow the credentials to delete objects, or remove `retention`.",
    /// The continuous backup does not keep up with the broker, or does not report.
    BackupBehind => "Fix what the message names, and see the log of the Deployment `rivven-backup-{name}`. It retries by itself.",
    /// Restored records are older than their retention, and no record is deleted until a person confirms it.
    RestoredRecordsKept => "Raise the retention of the topics that you need, then delete the annotation `rivven.io/restored` of the cluster.",
    /// The volume claim of the only broker is gone. No broker starts until the volume is rebuilt.
    VolumeLost => "Run `kubectl rivven rebuild`, or see \"Rebuild a lost volume\" in docs/disaster-recovery.md.",
    /// A new volume is being written from the backup.
    Rebuilding => "Wait; the log of the Job `rivven-{name}-restore` shows the progress.",
    /// The backup that `storage.rebuild` names cannot be used for a rebuild.
    RebuildImpossible => "Set `storage.rebuild.backupRef` to a RivvenBackup of this cluster that has succeeded.",
    /// The volume was rebuilt from the backup, which may lack the last records.
    RecordsLost => "Publish the missing records again if you can, then delete the annotation `rivven.io/records-lost` of the cluster. Until then no record expires and no restore point is deleted.",
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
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
    pub fn new(reason: Reason, message: impl Into<String>) -> Self {
        Self {
            reason,
            message: message.into(),
        }
    }
}
