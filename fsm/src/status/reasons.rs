//! The table of all reasons. Conditions, Events, metrics and the manual take their codes from it.
//!
//! A row has the meaning, the [`Severity`], the code, `needs action` if nothing goes on until somebody acts,
//! and the remedy.
//! If a [`Finding`](super::Finding) reports the reason beside the phase, the row also has `[rank]` or
//! `[rank, condition]`. Add a new row at the end.

use super::conditions::ConditionType;

/// How urgent a finding is, the least urgent first. Within a rank, the earlier row of the table leads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Rank {
    /// The message leaves it out, because all is well or because another finding says it.
    Normal,
    /// The message only lists its name.
    Advice,
    /// The message of a Ready object describes it.
    Notice,
    /// The spec waits for a check that valid edits pass too. From here on, it also becomes the reason of an object that
    /// is otherwise as wanted.
    Check,
    /// It can do harm, or ends in an outage unless a person acts. From here on, it also replaces a reason that only
    /// waits or reports progress.
    Risk,
    /// The spec is not in force. From here on, the message describes it in every phase.
    Refusal,
    /// Records were lost.
    Loss,
    /// The object does only a part of its work.
    Failure,
    /// The object does not do its work.
    Outage,
    /// The broker has lost records that a backup may still have.
    Gone,
    /// It causes the other faults, or prevents their repair.
    Emergency,
}

/// The least severe alert that a reason raises if it lasts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// It needs no alert of its own, because it is normal, was chosen, or follows from another object's fault.
    /// An object that stays unready or blocked raises an alert whatever its reason is.
    NoAlert,
    /// A person should act when it is convenient.
    Info,
    /// A person should act within a day.
    Warning,
    /// Records are refused, lost, or about to be lost.
    Critical,
}

impl Severity {
    /// The value of the label `severity` in metrics and alerts.
    pub const fn label(self) -> Option<&'static str> {
        match self {
            Self::NoAlert => None,
            Self::Info => Some("info"),
            Self::Warning => Some("warning"),
            Self::Critical => Some("critical"),
        }
    }
}

/// The first of the arguments: a column of the table, or else its default.
macro_rules! first {
    ($first:expr $(, $default:expr)?) => {
        $first
    };
}

macro_rules! reasons {
    ($(
        $(#[doc = $doc:literal])+
        $severity:ident: $name:ident $(needs $action:ident)? $([$rank:ident $(, $condition:ident)?])? => $remedy:literal,
    )+) => {
        /// Why an object has its status. The code is also the label in metrics.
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
            /// fix within minutes does not count, such as a Secret that is yet to be created or a
            /// node that is being added: whoever waits for the object would give up too early.
            pub const fn needs_user_action(self) -> bool {
                match self { $(Self::$name => !stringify!($($action)?).is_empty(),)+ }
            }

            /// The least severe alert that it raises if it lasts.
            pub const fn severity(self) -> Severity {
                match self { $(Self::$name => Severity::$severity,)+ }
            }

            pub(crate) const fn rank(self) -> Rank {
                match self { $(Self::$name => first!($(Rank::$rank,)? Rank::Normal),)+ }
            }

            /// The condition that reports a finding with this reason.
            pub(crate) const fn condition(self) -> Option<ConditionType> {
                match self { $(Self::$name => first!($($(Some(ConditionType::$condition),)?)? None),)+ }
            }
        }
    };
}

impl Reason {
    /// Returns the remedy for the object with this name.
    pub fn remedy_for(self, name: &str) -> String {
        self.remedy().replace("{name}", name)
    }

    /// Returns the reason with this code. `None`: a newer operator has written it.
    pub fn from_code(code: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|it| it.as_str() == code)
    }
}

impl std::fmt::Display for Reason {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.as_str())
    }
}

// A general warning can be silenced, and a loss must not be. `RecordsLost` has an alert of its own.
const _: () = {
    let mut rest = Reason::ALL;
    while let [reason, others @ ..] = rest {
        let is_loss = matches!(reason.rank(), Rank::Loss | Rank::Gone);
        let is_critical = matches!(reason.severity(), Severity::Critical);
        assert!(
            !is_loss || is_critical || matches!(reason, Reason::RecordsLost),
            "a loss needs the severity Critical"
        );
        rest = others;
    }
};

reasons! {
    /// The operator has seen the object and has not acted yet.
    NoAlert: Accepted => "Nothing to do.",
    /// The observed state matches the spec.
    NoAlert: AsWanted => "Nothing to do.",
    /// Objects are being created or updated.
    NoAlert: Applying => "Nothing to do; the message names the objects.",
    /// Brokers are starting.
    NoAlert: BrokersStarting => "Wait; `kubectl get pods` shows their progress. The condition changes when one fails.",
    /// A broker that was serving is not ready.
    Warning: BrokerNotReady => "Wait; Kubernetes restarts it. If the broker cannot start, a more specific reason follows.",
    /// A broker's pod is ready but the broker does not answer the operator.
    Warning: BrokerSilent => "Check that the operator can reach the broker's API port 9090 and client port 9292. If a mesh gives all clients one address, raise `config.maxConnectionsPerIp`: see docs/run/meshes.md. `kubectl rivven restart --now` restarts a single broker and applies pending edits, unless they change the version.",
    /// Reconciliation is paused by `spec.paused`.
    Warning: Paused needs action [Risk] => "Remove `spec.paused`, unless the message reports a recovery that has not finished. In that case, run the command that the message names.",
    /// A step failed. The operator retries with back-off.
    Warning: StepFailed => "The operator retries. If it persists, fix what the message names: often a permission that the operator lacks, or a policy of the namespace.",
    /// An object that must be replaced is still being deleted.
    NoAlert: WaitingForDeletion => "Wait; if it hangs, look for another controller's finalizer on the object that the message names.",
    /// Kubernetes has not yet processed the latest change of the StatefulSet.
    NoAlert: RevisionUnknown => "Wait; if it persists, check that the Kubernetes controller manager runs.",
    /// Another broker is down, and the operator disrupts only one at a time.
    NoAlert: AnotherBrokerDown => "Wait; see the broker that the message names.",
    /// The brokers are forming a cluster.
    NoAlert: Forming => "Wait; the message shows the progress.",
    /// The cluster's voters do not match the brokers in the spec.
    Warning: MembershipDiffers => "Wait; if it persists, see the log of the broker that the message names.",
    /// The cluster has no leader, so topics cannot be created or changed.
    Warning: NoLeader => "Wait for an election. It needs more than half of the brokers up, and able to reach each other on ports 9393 and 9090.",
    /// The brokers had formed a cluster, but none of them remembers it, because all volumes are new or empty.
    Critical: MembershipLost needs action [Gone, MembershipKept] => "Restore the volumes. To start again without their records, run `kubectl rivven confirm`.",
    /// The state of the partitions could not be read from the brokers.
    Warning: PartitionsUnknown => "Wait; no broker is restarted until the state is known. If it persists, check that the operator can reach port 9292 of the brokers (NetworkPolicy, mesh).",
    /// The brokers reject the operator's login, so the operator cannot read the state of their partitions.
    Warning: LoginRefused needs action => "In the Secret that `auth.scramSecretName` names, set `username` and `password` to a user from `users.yaml` who has full permissions. If `users.yaml` was wrong, correct it and delete one broker pod. That broker starts with the corrected file, and the others follow in order.",
    /// The Secret `rivven-NAME-auth` was deleted and recreated with a new token, while brokers
    /// still run with the old one.
    Warning: TokenRefused needs action => "Restore the old Secret, or restart all brokers at once with the command in the message: brokers with different tokens reject each other. The cluster is unavailable until they are back.",
    /// A partition has no leader: neither reads nor writes are possible.
    Warning: PartitionOffline => "Bring back the brokers that hold the partition's in-sync replicas; the message names the partition.",
    /// A replica does not hold every acknowledged record yet.
    NoAlert: ReplicaOutOfSync => "Wait; if it persists, see the log of the broker that is behind, and its disk.",
    /// The operator cannot read an object that it needs.
    Warning: Unreadable => "The operator retries. If it persists, grant the operator the permission that the message names, or see docs/run/teams.md#namespaces-that-cannot-be-read.",
    /// The object is being deleted.
    NoAlert: Deleting => "Wait; the message names what is deleted next.",

    /// The object could not be parsed.
    Warning: Malformed needs action => "Correct the object; the message names the field. If the CRD is older or newer than the operator, install the CRDs of this release.",
    /// The spec has conflicting or invalid values.
    Warning: InvalidSpec needs action => "Correct the field that the message names.",
    /// A name would be too long for an object or a label.
    Warning: NameTooLong needs action => "Create the object under a shorter name.",
    /// The spec uses a feature that this release of the operator does not support.
    Warning: NotSupportedByOperator needs action => "Remove the field, or use a release of the operator that supports it.",
    /// The spec uses something that this installation of the operator does not allow.
    Info: NotAllowedByInstallation needs action [Advice, SpecAllowed] => "Remove what the message names, or ask your administrator to allow it; the message names the Helm value of the operator's chart.",
    /// The spec has more than one broker, but this broker version runs standalone only.
    Warning: BrokerCannotCluster needs action => "Set `replicas: 1` and the `version` in the message. No released Rivven can form a cluster: see docs/run/several-brokers.md.",
    /// TLS is enabled, but this broker version is not known to support TLS between brokers.
    Warning: BrokerCannotServeTls needs action => "Set `replicas: 1` and the `version` in the message. A proxy then terminates TLS.",
    /// The brokers do not support the requested authentication mechanism.
    Warning: BrokerCannotAuthenticate needs action => "Use `auth.mechanism: scram` or `mtls`, with a tested `version`. Or set `auth.enabled: false`, and restrict clients with `networkPolicy.clientsFrom`.",
    /// The certificate of the brokers or of the workers cannot be used.
    Warning: CertificateInvalid needs action [Risk, CertificateValid] => "Correct the Secret that the message names. Running brokers keep the last valid certificate.",
    /// Brokers with the new certificate and brokers with the old one would not trust each other.
    Warning: CertificateNotTrusted needs action => "Rotate the CA in three rollouts: add the new CA to `ca.crt`, then change the certificate, then remove the old CA. Or stop all brokers with `stopped: true`, and start them again.",
    /// The certificate was requested and has not been issued yet.
    Warning: CertificateNotIssued [Risk] => "See `kubectl describe certificate`: the issuer may be missing, or may have denied the request. A public CA needs `tls.dnsNames` and `tls.onlyDnsNames`.",
    /// A certificate or its CA expires within two weeks.
    Warning: CertificateEnding [Risk, CertificateValid] => "Put a newer certificate into the Secret that the spec names.",
    /// TLS between brokers cannot be turned on or off in a running cluster.
    Warning: TlsSwitchRefused needs action => "Set `tls.enabled` back, or create a new cluster with the setting that you need.",
    /// Something the spec refers to is missing.
    Warning: PrerequisiteMissing [Risk] => "Create what the message names; the operator retries.",
    /// An object with the required name exists and has another owner.
    Warning: NameCollision needs action => "Give this object another name; the operator never takes over objects that it does not own. Delete the existing object only if its owner no longer needs it or its contents.",
    /// `storage.size` was reduced, but volumes cannot shrink.
    Warning: StorageShrinkRefused needs action => "Set `storage.size` back to at least the size in use.",
    /// The storage class was changed, but an existing volume cannot move to another class.
    Warning: StorageClassChangeRefused needs action => "If a volume exists, set `storage.storageClassName` back. To move the records, see docs/run/move-volume.md.",
    /// The spec has too few brokers for the partitions' replicas, or the operator does not know where the replicas are.
    Warning: ScaleRefused needs action => "Set `replicas` to at least the number that the message names, or give the listed topics fewer replicas.",
    /// The version was lowered.
    Warning: DowngradeRefused needs action => "Set `version` back to the version in force, which the message names. If the release notes allow the downgrade, set the cluster's annotation `rivven.io/force-version` to the lower version.",
    /// The upgrade skips a minor release, which is untested.
    Warning: VersionSkipRefused needs action => "Upgrade one minor release at a time, or set the cluster's annotation `rivven.io/force-version` to the new version.",
    /// The rollout was halted because a broker or a worker did not come back. The operator uses the last spec with
    /// which all pods ran.
    Warning: RolloutHalted needs action => "Revert or correct the spec; the message says what failed. To retry the same spec, change the annotation `rivven.io/restarted-at`. See docs/on-call.md#a-rollout-has-stopped.",
    /// A broker that was restarted has not been ready for `minReadySeconds` yet.
    NoAlert: BrokerSettling => "Wait; the message says how long.",
    /// No maintenance window is open.
    NoAlert: OutsideMaintenanceWindow => "Wait for the window, which the message names, or change `maintenanceWindows`; `kubectl rivven restart --now` ignores the windows.",
    /// Volumes are being expanded.
    NoAlert: VolumesGrowing => "Wait; `kubectl describe pvc` shows the progress.",
    /// The StatefulSet is being recreated, because its claim template is immutable. The brokers
    /// keep running.
    NoAlert: ReplacingStatefulSet => "Wait.",
    /// A broker is stopped while its volume is expanded. Either no proxy protects it from a full disk, or the volume
    /// did not grow while it was mounted.
    NoAlert: StoppedToGrow => "Wait; the broker starts again when the volume has grown.",
    /// The API server rejects the volume expansion, or the storage does not carry it out. The
    /// brokers run with the old size.
    Warning: VolumeCannotExpand needs action => "Set `storage.size` back, or remove `storage.autoExpand`. Or set `allowVolumeExpansion: true` on the storage class if its driver supports expansion.",
    /// A quota is reached: that of Kubernetes for a larger volume, or that of a user or of a guest namespace.
    Warning: QuotaExceeded needs action => "Raise the quota. Or, for a volume, set `storage.size` back, or lower `storage.autoExpand.max`. For a guest, see docs/run/teams.md#quotas.",
    /// The volume claim of a running broker was deleted. When the broker stops, Kubernetes removes the claim with all
    /// its records.
    Critical: VolumeClaimDeleted needs action [Emergency] => "Do not stop the broker. Follow docs/repair/recover.md#a-volume-claim-was-deleted. To give up all its records instead, delete the broker's pod and confirm the loss.",
    /// The storage driver failed to expand the volume.
    Warning: VolumeResizeFailed needs action => "Fix the storage error in the message. Or lower `storage.size` to any size above the current capacity, or remove `storage.autoExpand`. See docs/run/storage.md#expand-the-volume.",
    /// A broker's volume is nearly full. When it is full, the broker accepts no more records.
    Info: VolumesFilling [Notice, VolumesFilling] => "Raise `storage.size`. Before you delete records instead, read docs/on-call.md#a-disk-is-full.",
    /// A broker's volume is nearly full, and the volumes have grown as far as
    /// `storage.autoExpand.max` allows.
    Info: VolumesAtMaximum [Notice, VolumesFilling] => "Raise `storage.autoExpand.max`. Before you delete records instead, read docs/on-call.md#a-disk-is-full.",
    /// Volume usage could not be read from the kubelet or the proxy.
    Warning: VolumeFiguresMissing => "Fix what the message names: see docs/run/monitoring.md#disk-usage.",
    /// Partition leadership is moving away from a broker that is about to restart.
    NoAlert: HandingOver => "Wait.",
    /// A broker is not restarted, because a disruption budget blocks the eviction, or because the new pod could not
    /// start.
    NoAlert: EvictionHeld => "Fix what the message names. If it is a budget, see `kubectl get pdb`: a second budget may select the brokers, or a broker is down. The operator retries with back-off.",
    /// A broker did not become ready in time.
    Warning: BrokerNotBack needs action => "See the log of the broker that the message names, and `kubectl describe pod`; revert the spec if a change caused it.",
    /// A broker's pod is stuck terminating.
    Warning: BrokerNotStopped needs action => "If the message names a finalizer, repair its controller, or remove the finalizer from the pod. Otherwise see `kubectl get nodes`. If the pod's node is gone for good, delete the node: Kubernetes then starts the broker elsewhere, but some storage deletes a local volume with its node. Do not force-delete the pod while its node may be alive: two brokers could write to one volume. See docs/on-call.md#a-node-is-lost.",
    /// A volume claim with the required name exists, but is not marked as this cluster's.
    Warning: StaleVolume needs action => "To keep its records, adopt the claim with the annotation `rivven.io/adopt-volumes: \"true\"` on the cluster. Deleting the claim instead destroys the records, which may be the only copy.",

    /// A backup is being restored to the volume of a new cluster, or into a running cluster.
    NoAlert: Restoring => "Wait; the log of the Job shows the progress: `rivven-{name}-restore` for a cluster, `rivven-restore-{name}` for a RivvenRestore.",
    /// A backup could not be restored.
    Warning: RestoreFailed => "Fix what the message names. To retry, change the spec or delete the Job.",
    /// `restoreFrom` was removed before the restore had finished.
    Warning: RestoreAbandoned needs action => "Set `restoreFrom` again. To start with an empty volume instead, delete the claim that the message names, which discards what was restored so far; the archive stays.",

    /// The scheduler finds no node for the pod.
    Warning: Unschedulable => "The message quotes the scheduler. If the node of a local volume is lost, see docs/repair/rebuild.md#a-lost-node. Otherwise add nodes, or relax `resources`, `affinity` or `nodeSelector`.",
    /// The pod's volume claim is not bound.
    Warning: VolumeNotBound => "Check the storage class, its provisioner and quotas: `kubectl describe pvc`. A wrong `storage.storageClassName` can still be corrected.",
    /// The image cannot be pulled.
    Warning: ImagePullFailed needs action => "Check `image`, `version` and `imagePullSecrets`; Rivven publishes its broker as `ghcr.io/hupe1980/rivvend`, and its worker as `ghcr.io/hupe1980/rivven-connect`. The image of `rivven-worker` must be built: docs/pipelines/connectors.md#choose-a-worker.",
    /// The container cannot be configured: a Secret, ConfigMap or user is wrong.
    Warning: ContainerConfigError needs action => "Correct what the kubelet names in the message: usually a Secret, a ConfigMap or the user of `securityContext`.",
    /// The broker exited, and the kubelet restarts it.
    Warning: BrokerExited => "Nothing to do if it stays up. The message has the command that shows its log.",
    /// The container exits repeatedly.
    Warning: CrashLoop needs action => "Read its log with the command in the message, and fix the error in the log. If a broker's volume has become read-only, `kubectl rivven restart` mounts it again.",
    /// The broker was killed because it used more memory than its limit.
    Warning: OutOfMemory needs action => "Raise `resources.limits.memory`.",
    /// The pod has failed and is being replaced.
    Warning: PodFailed => "Nothing to do; the pod is replaced. The message says why it failed.",
    /// Records are unavailable while this broker restarts, because it has the only copy.
    NoAlert: NoOtherCopy [Advice, DowntimeExpected] => "Expect a short downtime; with a broker version that replicates, use three brokers and replication.",
    /// Brokers are being added.
    NoAlert: ScalingOut => "Wait; the message says which broker joins.",
    /// Brokers are being removed: each is drained, leaves the cluster, and stops.
    NoAlert: ScalingIn => "Wait; the message says which broker leaves.",
    /// Replicas of partitions are moving between brokers.
    NoAlert: ReplicasMoving => "Wait; if it persists, see the log of the broker that the replicas move to.",
    /// A broker that is being removed does not answer, and it has the only in-sync replica of a partition.
    Warning: LastReplica needs action => "Bring the broker back, or set `replicas` back; the message names the partition.",
    /// A broker's external Service has no load balancer address yet.
    Warning: ExternalAddressPending => "Wait; if it persists, see `kubectl describe service` for the broker's external Service, such as `rivven-{name}-0-ext`: it needs a controller that provides load balancers. `externalAccess.type: NodePort` needs none.",
    /// A broker runs an outdated revision.
    NoAlert: RevisionOutdated => "Wait; brokers restart one at a time.",
    /// A broker restarts to free the disk space of its write-ahead log, in a maintenance window that sets `freeDisk`.
    NoAlert: FreeingDisk => "Wait.",
    /// The broker pods were created by another release of the operator. They lack an important fix, or their sidecars
    /// still run that release's image.
    Info: PodsOutdated [Advice, RestartAdvised] => "Restart the brokers at a convenient time, with the command in the message. Any spec change that restarts the brokers also updates their pods.",
    /// A broker is being restarted onto the new revision.
    NoAlert: BrokerRestarting => "Wait; the next broker follows when this one is back.",

    /// The referenced cluster does not exist.
    Warning: ClusterNotFound => "Create the RivvenCluster, or correct `clusterRef`. Where `clusterRef` cannot change, delete this object and create it again.",
    /// The referenced cluster is not Ready.
    NoAlert: ClusterNotReady => "Wait; this object continues when its RivvenCluster is Ready. The cluster's status says what it waits for.",
    /// The referenced cluster is being deleted.
    Warning: ClusterTerminating => "Delete this object, or refer to another cluster.",
    /// The cluster does not allow objects from this namespace.
    Warning: NamespaceNotAllowed needs action => "Add the namespace to `spec.allowedNamespaces` of the cluster.",
    /// Two RivvenTopic objects name the same topic, and only one manages it. If both have created or adopted the topic,
    /// retention deletes none of its records.
    Warning: TopicConflict needs action => "Delete the object that is refused, which leaves the topic as it is. Deleting the managing object can delete the topic and its records, if that object sets `deleteOnRemove`.",
    /// A topic with this name exists and was not created by this object.
    Warning: TopicExists needs action => "Set the annotation `rivven.io/adopt: \"true\"` to manage it, or create this object again with another `topicName`. For a compacted topic, also set `config.cleanupPolicy`.",
    /// A topic with this name exists. This object is outside the cluster's namespace, so it needs permission to adopt
    /// the topic.
    Warning: AdoptionNotAllowed needs action => "Name the topic in the annotation `rivven.io/adoptable-topics` of the RivvenCluster, or create this object again with another `topicName`.",
    /// The topic is being created.
    NoAlert: TopicCreating => "Wait.",
    /// The released broker kept the records of an earlier topic with the same name. The operator adopts those records
    /// if it knows that nobody has deleted them, and otherwise deletes them.
    NoAlert: OldRecords => "Wait.",
    /// Partitions are being added.
    NoAlert: PartitionsGrowing => "Wait.",
    /// The operator is applying the topic's settings, because the spec has changed or the broker has restarted.
    NoAlert: ConfigAltering => "Wait.",
    /// The topic has more partitions than the spec, and partitions cannot be removed.
    Warning: PartitionShrinkRefused needs action => "Set `partitions` to at least the number in the status.",
    /// The topic's replication factor differs from the spec, and this release of the operator
    /// cannot change it.
    Warning: ReplicationChangeRefused needs action => "Set `replicationFactor` to the number that the message names.",
    /// More than one replica is requested, but this broker version does not replicate.
    Warning: BrokerCannotReplicate needs action => "Set `replicationFactor: 1`, or use a broker version that replicates.",
    /// More replicas are requested than the cluster has brokers.
    Warning: NotEnoughBrokers needs action => "Set `replicationFactor` to at most the number of brokers, which the message names.",
    /// The broker refused a request.
    Warning: BrokerRefused => "Fix the broker's error, which the message quotes. The operator retries.",
    /// The broker cannot be reached.
    Warning: BrokerUnreachable => "Wait; the operator retries. If it persists, see the status of the RivvenCluster.",
    /// The topic stays on the broker although its object is gone.
    NoAlert: TopicKept => "Nothing to do. With `deleteOnRemove: true`, deleting an object also deletes its topic and all its records.",
    /// The topic was deleted on the broker.
    NoAlert: TopicDeleted => "Nothing to do. A released broker keeps the last segment of each partition on its disk. To free that space, see docs/run/topics.md#delete-a-topic.",
    /// The first backup is running.
    NoAlert: BackupRunning => "Wait; the log of its pod shows the progress.",
    /// The last backup failed.
    Warning: BackupFailed => "Fix what the message names. A scheduled backup runs again at its next time. To retry a one-time backup, change its spec or delete its Job.",
    /// A scheduled backup did not start, or has completed no run for two intervals of its schedule.
    Warning: BackupOverdue [Risk] => "If a run hangs, read its log and delete its pod. Otherwise see `kubectl describe cronjob` for the CronJob `rivven-backup-{name}`, and check that the Kubernetes controller manager runs.",
    /// The last backup has gaps: the broker assigned offsets to records and then lost those records.
    Critical: RecordsMissing => "See docs/on-call.md#records-are-lost. The next backup without new gaps is Ready again.",
    /// The backup is suspended by `spec.suspend`, so it saves no new records.
    Warning: BackupSuspended needs action [Risk] => "Set `spec.suspend` to false.",
    /// Workers are starting.
    NoAlert: WorkersStarting => "Wait; `kubectl get pods` shows their progress. The condition changes when one fails.",
    /// Workers are being added or removed.
    NoAlert: WorkersChanging => "Wait; the message names the workers.",
    /// A connector must stop on its old worker before it starts on the new one.
    NoAlert: ConnectorMoving => "Wait; if it persists, the old worker's pod is stuck terminating: check its node.",
    /// A worker that was running is not ready.
    Warning: WorkerNotReady => "See the pod of the worker that the message names; Kubernetes starts it again.",
    /// The API server refuses the pod of a broker or of a worker.
    Warning: PodRefused needs action [Emergency] => "Raise the quota, or change the spec so that the pod meets the limit or policy that the message quotes. Kubernetes retries.",
    /// The worker exited, and the kubelet restarts it.
    Warning: WorkerExited => "Nothing to do if it stays up. The message has the command that shows its log.",
    /// A connector failed recently. Its worker restarts it, with a back-off of up to a minute.
    Warning: ConnectorFailing => "Fix the connector or the system that it connects to; the message quotes the worker. A corrected Secret applies within a minute. To restart the workers, change the annotation `rivven.io/restarted-at`.",
    /// The worker does not support a connector's settings, or a prerequisite is missing. The other
    /// connectors run.
    Warning: ConnectorRefused needs action => "Correct the field that the message names for the connector, or use a worker image that supports it.",
    /// The state of the connectors could not be read from the workers.
    Warning: ConnectorsUnknown => "Check that the operator can reach the workers' health port. A NetworkPolicy or a mesh can block it: see docs/run/meshes.md.",
    /// A topic that a connector needs does not exist, and is not created automatically.
    Warning: TopicMissing => "Create the topic, or set `settings.topic.autoCreate: true`; for a pattern, create a topic that it matches.",
    /// A `ServiceMonitor` is requested, but its CRD is not installed, or the operator lacks the permission to create
    /// it.
    Info: NoServiceMonitors [Advice, Monitored] => "Install the Prometheus operator, or switch `serviceMonitor` off; the message quotes the API server.",

    /// No record is ever deleted, because `storage.deleteExpired` is not set, and the cluster may have records that are
    /// older than its default.
    Info: NothingExpires => "Set `storage.deleteExpired` before the volumes are full, or set it to `Never`. For what it deletes, see docs/run/topics.md#retention.",
    /// Expired records could not be found or deleted.
    Warning: ExpiryFailed => "See the message; the operator retries.",
    /// Deleting expired records frees little disk space. Only complete segments are freed, and the segments are large
    /// compared with the volume or the retention.
    Info: SegmentsTooLarge => "Set `config.logSegmentBytes` to the size that the message names. The change restarts the brokers.",
    /// The retention time or size was reduced.
    NoAlert: RetentionShortened => "Nothing to do if this is intended. Otherwise set the retention back within the time that the message names.",

    /// Brokers without authentication can be reached from outside the Kubernetes cluster.
    Info: OpenToOutside [Notice, ClientsRestricted] => "Enforce logins. If the source ranges are protection enough, set `externalAccess.withoutLogin: true`.",

    /// This broker version does not support access rules.
    NoAlert: NotSupportedByBroker => "Use a broker version that enforces access rules. Until then, restrict clients with `networkPolicy.clientsFrom`.",
    /// No proxy checks logins for the cluster, so user passwords and access rules protect nothing.
    NoAlert: AuthenticationOff => "To require logins, set `auth.enabled` of the RivvenCluster, and for access rules also `auth.rbac.enabled`. Brokers that check logins themselves take their users only from `auth.scramSecretName`.",
    /// The access rules are not in the brokers' ConfigMap yet.
    Warning: AclsNotWritten => "Wait; if it persists, check whether the RivvenCluster is paused or this topic's spec is refused. Until then, the previous rules apply.",
    /// The access rules of all topics together are too large for the cluster's ConfigMap or Secret. The operator leaves
    /// out the largest rule sets of the namespace that uses the most space.
    Warning: TooManyAcls => "Remove rules from this topic or others in its namespace, or define them as roles in the ConfigMap that `auth.rbac` names.",
    /// The access rules are in the brokers' ConfigMap, but the brokers do not report whether they enforce the rules.
    NoAlert: EnforcementUnknown => "Test the rules with a client, and restrict clients with `networkPolicy.clientsFrom`.",
    /// The operator panicked while it reconciled this object. Other objects are not affected.
    Warning: ReconcilePanicked => "Report this bug with the operator's log. The operator retries with back-off; if the panic followed a change of the object, revert that change.",
    /// A connector has a password or key in its spec, where everybody with the Kubernetes role `view` can read it.
    Info: CredentialsInSpec [Advice, CredentialsProtected] => "Move the values into the Secret that `configSecretRef` names, and rotate them.",
    /// The backup archive is on a broker's volume, so losing that volume loses both the records and their backup.
    Info: ArchiveOnBrokerVolume [Advice, ArchiveSeparate] => "Use a bucket, or set `claimName` to a volume claim that no broker uses.",
    /// The broker no longer has records that it had acknowledged.
    Critical: RecordsGone needs action [Gone, RecordsPresent] => "Recover the records before you confirm the loss: see docs/repair/recover.md.",
    /// The broker accepts no records, because its disk is full or failing. Unless the proxy refuses writes, records
    /// that the broker writes before its next restart can be lost.
    Critical: WritesRefused needs action [Outage] => "Do what the message says. Before you delete records, see docs/on-call.md#a-disk-is-full.",
    /// A Job tests a new image before the only broker is restarted with it, or before several new brokers start with
    /// it.
    NoAlert: CheckingImage => "Wait; a running broker keeps its current image until the Job has succeeded.",
    /// The new image failed its test run, so the broker keeps its current image.
    Warning: ImageCheckFailed needs action => "Correct `version` or `image`. To repeat the check, delete its Job. To skip the check, name the image in the annotation `rivven.io/skip-image-check`.",
    /// A pod cannot start, for example because of a volume or of an injected container.
    Warning: PodCannotStart => "Fix what the kubelet names in the message; `kubectl describe pod` shows all its Events.",
    /// The released worker loses records with this sink or setting.
    Info: SinkLosesRecords [Advice, SinksReliable] => "Keep the records in their topics, and see docs/pipelines/connectors.md#sinks-that-lose-records.",
    /// A sink is so far behind that retention may soon delete records that it has not delivered.
    Warning: SinkBehindRetention [Risk, SinksKeepUp] => "Fix or start the sink, or raise the topic's retention. Remove a sink that you no longer need. See docs/on-call.md#a-sink-loses-records.",
    /// Retention deleted records that a sink had not delivered.
    Critical: UndeliveredRecordsDeleted [Loss, RecordsDelivered] => "If you can, deliver the records from a backup or from their source. Then run `kubectl rivven confirm`. See docs/on-call.md#a-sink-loses-records.",
    /// A CDC source has stopped, because the database has discarded changes that had not reached the topic.
    Warning: ChangesMissing => "Run the command in the connector's message, or set `snapshotMode: when_needed`. See docs/pipelines/cdc.md#when-changes-are-lost.",
    /// A table in the database or in a bucket differs from its topic.
    Warning: TablesStale [Risk, TablesInSync] => "Readers of the topic have wrong rows until the table is copied again. See docs/on-call.md#a-table-differs-from-its-topic.",
    /// Two sinks read a topic as the same consumer group.
    Warning: ConsumerGroupShared [Risk, ConsumerGroupsDistinct] => "After a restart, each sink resumes at the other's offsets and can skip records. Give one of them another `consumerGroup`, with `startOffset: earliest`.",
    /// Expired records are kept, because a backup has not saved them.
    Warning: WaitingForBackup [Notice, ExpiredRecordsSaved] => "If the backup fails, its status has the cause. If you set `spec.suspend` of the RivvenBackup instead, retention deletes the expired records, and no restore will have them.",
    /// A source no longer reads its PostgreSQL replication slot. The operator never drops a slot.
    Warning: ReplicationSlotKept [Risk, SlotsInUse] => "Bring the source back, because the slot holds back WAL and fills the database's disk. If the source will not return, run `SELECT pg_drop_replication_slot('NAME')`, which discards the unread changes. Then run `kubectl rivven confirm`.",
    /// The brokers are stopped, because `spec.stopped` is set. Their volumes are kept.
    NoAlert: Stopped => "Set `spec.stopped` to false to start them.",
    /// The referenced cluster is stopped.
    NoAlert: ClusterStopped => "Wait; this object continues when `spec.stopped` of its RivvenCluster is false.",
    /// The CPU or memory of a running broker is being changed, without a restart.
    NoAlert: ResizingPod => "Wait; to restart the broker instead, run `kubectl rivven restart`.",
    /// The node does not yet have enough free CPU or memory to resize a running broker.
    NoAlert: ResizeDeferred => "Wait, free resources on the node, or run `kubectl rivven restart` to schedule the pod again.",
    /// A client address has reached its connection limit, or may have reached it, so new connections can be refused.
    Warning: ConnectionLimitReached [Advice, ConnectionsAvailable] => "Raise `config.maxConnectionsPerIp` if clients share an address, as behind a service mesh, a load balancer or NAT. See docs/run/meshes.md.",
    /// The archive belongs to another cluster.
    Warning: ArchiveOwnedByAnotherCluster needs action => "If this cluster replaces the archive's owner, recover the owner's records first, and then take the archive over: see docs/repair/recover.md#a-namespace-was-deleted. Otherwise use another path in the backup's `destination.url`.",
    /// The records are saved, but something else is missing from the backup.
    Warning: BackupIncomplete [Failure] => "Fix what the message names; the next complete backup is Ready again.",
    /// The backup succeeded, but old restore points could not be deleted.
    Warning: PruningFailed [Advice, ArchivePruned] => "Allow the credentials to delete objects, or remove `retention`.",
    /// The continuous backup does not keep up with the broker, or does not report its progress.
    Warning: BackupBehind [Outage] => "Fix what the message names, and see the log of the Deployment `rivven-backup-{name}`. The backup retries by itself. If the operator cannot reach the backup pod, see docs/run/meshes.md.",
    /// Restored records are older than their topic's retention. To protect them, no record is deleted until you confirm
    /// that they may expire.
    Info: RestoredRecordsKept [Notice, RetentionEnforced] => "Raise the retention of the topics that you need. Then run `kubectl rivven confirm`, after which all expired records are deleted.",
    /// The volume claim of the only broker is gone. No broker starts until the volume is rebuilt.
    Critical: VolumeLost => "Use the old volume if it still exists, and otherwise the backup. `kubectl rivven recover` lists both. To start empty instead, confirm the loss. See docs/repair/recover.md#the-volume-is-lost.",
    /// A new volume is being written from the backup.
    NoAlert: Rebuilding => "Wait; the log of the Job `rivven-{name}-restore` shows the progress.",
    /// The backup that `storage.rebuild` names cannot be used for a rebuild.
    Warning: RebuildImpossible [Advice, RebuildPossible] => "Set `storage.rebuild.backupRef` to a RivvenBackup of this cluster that has succeeded.",
    /// Either the volume was rebuilt from the backup, which may lack the newest records, or the proxy has found records
    /// that the broker cannot read.
    Warning: RecordsLost [Loss, RecordsLost] => "Publish the missing records again if you can, then run `kubectl rivven confirm`. Until then no record expires and no restore point is deleted.",
    /// The broker deleted records before the backup had saved them, or a file of the archive is damaged and cannot
    /// be repaired.
    Critical: RecordsNotSaved needs action [Loss, ArchiveComplete] => "If records expired unsaved, raise the topic's retention, back up more often, or set `continuous`. If a file is damaged, put an intact copy back if you have one. Then confirm the loss with the annotation `rivven.io/confirm-gaps`, as the message shows.",
    /// A rebuild from the backup that `storage.rebuild` names would not bring everything back.
    Info: RebuildIncomplete [Advice, RebuildComplete] => "Fix the backup, or change the setting that the message names, unless that setting is intended. `storage.rebuild.backupRef` chooses the RivvenBackup.",
    /// The restored backup lacks records or topics that were never saved.
    Warning: RestoreIncomplete [Notice, RestoreComplete] => "Publish the missing records again if you can. Then delete the RivvenRestore. After `restoreFrom`, run `kubectl rivven confirm` instead, which lets restored records expire.",
    /// The cluster started empty, because the backup had no records at the restore point or time that `restoreFrom`
    /// selects.
    Warning: NothingRestored [Notice, RecordsRestored] => "If you expected records, restore an earlier state before clients publish: docs/protect/restore.md#a-new-cluster-from-the-backup. Otherwise run `kubectl rivven confirm`, which lets records expire.",
    /// The operator checks that the changed pod can start, before it stops the running pod.
    NoAlert: CheckingPod => "Wait; the running pod stays until the check has passed.",
    /// Kubernetes would refuse the changed pod, or could not start it, so the running pod stays.
    Warning: PodCheckFailed needs action => "Correct the field that the message names, or create the object that the field refers to. To apply the change anyway, set the annotation `rivven.io/skip-pod-check: \"true\"`.",
    /// The changed pod fits on no node, so the running pod stays.
    Warning: NoNodeFits => "Correct the field that the message names, or add a node. To apply the change anyway, set the annotation `rivven.io/skip-pod-check: \"true\"`.",
    /// The sidecar that keeps the broker's write-ahead log empty does not run. The broker serves
    /// without it.
    Warning: WalNotTrimmed [Risk, WalTrimmed] => "Until the sidecar runs, the write-ahead log doubles the disk usage. A broker that is killed reads that entire log when it starts, and may run out of memory. See docs/understand/broker-pod.md#the-trimmer.",
    /// `storage.size` has no unit, so it asks for a volume of a few bytes.
    Info: SizeWithoutUnit [Notice, SizePlausible] => "Add the unit to `storage.size`.",
    /// The broker's proxy has not yet confirmed that it has loaded a login or an access rule.
    NoAlert: WaitingForProxy => "Wait some seconds, or for the restart that the message names; if it persists, see the condition `AccessApplied` of the RivvenCluster.",
    /// A user's password is being replaced. Both passwords are valid meanwhile.
    NoAlert: PasswordRotating => "Wait, then let the user's applications read their Secret again before `rotationGraceSeconds` are over.",
    /// Clients log in, but access rules are not enabled.
    NoAlert: RulesOff => "Set `auth.rbac.enabled` of the RivvenCluster, at first with `auth.mode: AuditRules`.",
    /// The proxy serves requests that lack a login or a permission, and only logs and counts them.
    Info: AuditMode [Notice, ClientsRestricted] => "When `kubectl rivven refusals` lists no new requests, set `auth.mode: Enforce`.",
    /// The cluster does not allow the object's namespace to use this topic name or consumer group name.
    Warning: NameNotAllowed needs action => "Use a name that begins with `NAMESPACE.`, or add the name to `auth.rbac.names` of the RivvenCluster. To change the `topicName` of a RivvenTopic, delete the object and create it again.",
    /// Some logins, roles or rules have not reached the proxy, which keeps the previous ones.
    Warning: AccessNotApplied [Risk, AccessApplied] => "Correct what the message names. See docs/run/logins.md#when-something-fails.",
    /// The node of the only broker does not report to Kubernetes. The broker may still run there.
    Warning: NodeUnreachable [Emergency] => "Bring the node back. Or turn its machine off, and then declare the node dead as the message shows. See docs/repair/rebuild.md.",
    /// The node of the only broker is deleted, or is unreachable and tainted as out of service.
    Warning: NodeLost [Emergency] => "A network volume moves to another node. A local volume is rebuilt from the backup if `storage.rebuild.onNodeLoss` is set. See docs/repair/rebuild.md.",
    /// The broker started without the volume check, which repairs its files after a power cut.
    Warning: VolumeUnchecked [Risk, VolumeChecked] => "Without the check, a power cut can hide acknowledged records. See docs/repair/power-cuts.md.",
    /// The volume check has repaired damage from a power cut, before the broker started.
    NoAlert: VolumeRepaired => "Nothing to do.",
    /// After a power cut, the broker started without the volume check. Some records are now hidden from consumers, or
    /// offsets were reused.
    Critical: VolumeDamaged [Loss, VolumeIntact] => "See docs/repair/power-cuts.md. Then confirm the damage with the annotation `rivven.io/confirm-damage`, as the message shows.",
    /// The broker runs without the proxy that works around its faults.
    Warning: ClientsUnprotected [Risk, ClientsProtected] => "Idempotent producers can lose acknowledged records, and consumers can hang. See docs/run/applications.md.",
    /// After a rebuild, a backup that was still reading the old broker uploaded records to the archive.
    Info: UploadsSuperseded [Advice, ArchiveHasOneWriter] => "See docs/repair/rebuild.md#limits.",
    /// A change has turned off the logins of a running cluster.
    Warning: LoginsEnded [Risk, LoginsKept] => "If that was a mistake, put `auth` back as it was. Otherwise confirm it with the annotation `rivven.io/confirm-open`, as the message shows.",
    /// Clients use transactions, which have limits on the released broker.
    NoAlert: TransactionsInUse [Advice, TransactionsAtomic] => "To refuse transactions, set `sidecars.proxyRefusesTransactions`. See docs/run/applications.md#transactions.",
    /// A connector runs, but waits for its database, falls behind, or refuses requests.
    Warning: ConnectorWarning [Risk, ConnectorsHealthy] => "Follow the advice in the message. See docs/on-call.md#a-connector-reports-a-warning.",
    /// The broker may need more than half of its limit of open files.
    Warning: FileLimitLow [Advice, FilesAvailable] => "Raise the limit of open files, or raise `config.logSegmentBytes`. See docs/run/storage.md#open-files.",
    /// The broker runs without some topics, because its limit of open files is too low. The records of those topics are
    /// kept.
    Warning: TopicsNotOpened needs action [Risk, FilesAvailable] => "Raise the limit of open files, and restart the broker. See docs/run/storage.md#open-files.",
    /// The proxy tracks a limited number of ranges of aborted records, and has reached more than half of that limit.
    Warning: ManyAbortedRecords [Advice, TransactionsAvailable] => "Abort fewer transactions, and let old records of the topic in the message expire. Deleting old records early also deletes the committed records among them. Above the limit, clients that abort often must wait before they begin a transaction.",
    /// Kubernetes refuses to create or update the disruption budget. The brokers run regardless.
    Info: BudgetRefused [Notice, BudgetAdmitted] => "Allow the budget, or set `podDisruptionBudget.enabled` to false. The operator tries again when the spec changes.",
    /// `storage.rebuild.delaySeconds` is so short that, with `onNodeLoss`, a node reboot can cause a rebuild of an
    /// intact volume.
    Info: RebuildDelayShort [Advice, RebootTolerated] => "Set `storage.rebuild.delaySeconds` to 900 or more.",
    /// Free disk space has fallen below the reserve that the proxy keeps, so the proxy refuses new records. No record
    /// is lost.
    Critical: DiskFull [Normal, RecordsAccepted] => "Free disk space as `status.message` says. See docs/on-call.md#a-disk-is-full.",
    /// The broker had an I/O error, so the proxy refuses records until a new pod has checked the volume.
    Critical: WriteFailed [Normal, RecordsAccepted] => "Expand or fix the disk. The operator replaces the pod once, when the disk has space. See docs/on-call.md#a-disk-is-full.",
    /// A broker uses a volume claim that somebody else has created, so the operator does not expand it.
    Info: VolumeNotAdopted [Notice, VolumesAdopted] => "Adopt the claim with the annotation `rivven.io/adopt-volumes: \"true\"` on the cluster. `storage.reclaimPolicy` then applies to the claim.",
    /// The operator's safeguards are not tested with the new version, so the broker would run without them.
    Warning: VersionUntested needs action => "Set `version` back, or upgrade to an operator that is tested with the new version. To run without the safeguards, name the version in the annotation `rivven.io/force-version` of the cluster.",
    /// The proxy blocks the compaction of a topic, because compacting it would crash the broker or lose records. The
    /// topic keeps all its records, and grows.
    Warning: CompactionWithheld [Risk, CompactionSafe] => "Do what the message says, and compaction resumes by itself. See docs/run/topics.md#compaction.",
    /// The compaction of a topic will soon need more memory or free space than the broker has.
    Warning: CompactionNearLimit [Notice, CompactionSafe] => "Raise what the message names before compaction stops. See docs/run/topics.md#compaction.",
    /// The broker compacts a topic, and no proxy checks that the broker has enough memory and disk space for the
    /// compaction.
    Warning: CompactionUnguarded [Notice, CompactionSafe] => "Until the broker has a current proxy, keep each partition well below the broker's memory limit, and keep disk space free for one segment. See docs/run/topics.md#compaction.",
    /// `clusterRef` has changed. The sources are stopped, while the sinks deliver the records that remain in the
    /// previous cluster.
    Warning: SinksDraining [Risk] => "Wait, or set `clusterRef` back. To leave the records undelivered, run `kubectl rivven confirm`. See docs/pipelines/edits.md#move-to-another-cluster.",
    /// A source's `topicConfig` has no effect, because its topic exists with other settings.
    Info: TopicConfigIgnored [Advice, TopicConfigApplied] => "`topicConfig` applies only when the topic is created. Remove `topicConfig`, and change the topic with a RivvenTopic.",
    /// A connector writes to a topic whose records never expire, because no RivvenTopic manages it.
    Info: TopicNeverExpires [Advice, TopicsExpire] => "Create a RivvenTopic for it with the annotation `rivven.io/adopt: \"true\"`, or set `storage.deleteExpired` of the cluster to `AllTopics`. Either change deletes the records that are older than the retention.",
    /// The operator no longer watches a namespace whose objects use this cluster. The logins, access rules and records
    /// of those objects are kept.
    Warning: NamespaceUnwatched [Risk, NamespacesWatched] => "See docs/run/teams.md#a-namespace-that-is-not-watched.",
    /// `allowedNamespaces` allows namespaces that the operator does not watch, so their objects have no effect.
    Info: AllowedNamespaceUnwatched [Advice, NamespacesWatched] => "Add the namespaces to the chart's `watchNamespaces`, or list only watched namespaces in `allowedNamespaces`.",
    /// Retention is turned on, but the operator cannot delete expired records at the moment.
    NoAlert: RetentionWaits => "Deletion resumes when the cause in the message has ended. See docs/run/topics.md#retention.",
    /// The Secret with the CA that the operator created for this cluster is gone or damaged.
    Warning: CaLost [Risk, CertificateValid] => "Restore that Secret. Otherwise run `kubectl rivven confirm` to get a new CA, which all clients must then trust: docs/run/tls.md#a-secret-is-lost.",
    /// The CA of the brokers or of their clients was replaced in one step, with no period in which both CAs were
    /// trusted. Or a renewed certificate lacks the server name that clients verify.
    Warning: CaReplaced [Risk, CertificateValid] => "Give clients the new CA, a certificate that it has signed, or the new server name. Then run `kubectl rivven confirm`. To change a CA without an outage, see docs/run/tls.md#change-the-certificate-authority.",
    /// A protection is configured but has no effect, usually because its section of the spec lacks `enabled: true`.
    Warning: ProtectionOff [Risk, SettingsApplied] => "Provide what the message names. If you do not want the protection, remove its settings.",
    /// A field or an annotation is accepted, but has no effect.
    NoAlert: SettingIgnored [Notice, SettingsApplied] => "Provide what the message names, or remove the setting.",
    /// A sink would deliver the restored records again: either it runs and may read a selected topic, or its pattern
    /// matches the new name of a topic.
    Warning: SinkWouldDeliver needs action => "Stop the sink until the restore has finished. For a renamed topic, choose another name in `rename`, such as `restored.TOPIC`. If the sink should deliver these records, add the exact topic to its `topics`.",
    /// Another cluster has taken over this cluster's backup archive. No record is lost, but new records are not backed
    /// up.
    Warning: ArchiveTakenOver needs action => "If the takeover was not intended, stop the other cluster's backup, and take the archive back: see docs/repair/recover.md#another-cluster-took-the-archive. Otherwise use another path in the backup's `destination.url`.",
    /// The StatefulSet of release 0.1 cannot be replaced by one that keeps an empty broker from starting after its volume
    /// claim is lost. The present StatefulSet stays.
    Warning: VolumeUnprotected [Risk, RebuildComplete] => "Change the admission policy or permission that the message names, or remove the finalizer that it names. The operator then replaces the StatefulSet, which restarts no broker.",
    /// `externalAccess` would let anybody read and delete every record, so its Services lead to no broker.
    Warning: ExternalAccessBlocked needs action [Risk, SettingsApplied] => "Require logins with `auth`, or client certificates with `tls.clientCaSecretName`. Or restrict the clients with `externalAccess.loadBalancerSourceRanges`. To admit anybody, set `externalAccess.withoutLogin: true`.",
    /// Expired records are kept, because a sink has not delivered them and the volume has room.
    NoAlert: WaitingForSink [Notice, ExpiredRecordsSaved] => "Fix or start the sink. If you disable or remove it instead, retention deletes the records.",
}
