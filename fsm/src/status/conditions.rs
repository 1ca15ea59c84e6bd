//! The table of all types of condition.
//!
//! A row has the meaning of `True`, a sentence that begins with "It appears", the name, `with event` if each new
//! message also gets a Warning Event, and the healthy status. For a condition that is normally absent, that sentence
//! begins like "It appears only as False, when". The reference is generated from both. Add a new row at the end.

use ConditionStatus::{False, True};

/// `True`, `False` or `Unknown`, as in Kubernetes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, strum::IntoStaticStr)]
pub enum ConditionStatus {
    /// The condition holds.
    True,
    /// The condition does not hold.
    False,
    /// The status could not be determined. It never counts as `True`.
    Unknown,
}

impl ConditionStatus {
    /// The name in `status.conditions[].status`.
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

impl From<bool> for ConditionStatus {
    fn from(holds: bool) -> Self {
        if holds { Self::True } else { Self::False }
    }
}

macro_rules! condition_types {
    ($($(#[doc = $doc:literal])+ $name:ident $(with $event:ident)? => $healthy:expr,)+) => {
        /// The types of condition that the operator writes.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum ConditionType { $($(#[doc = $doc])+ $name,)+ }

        impl ConditionType {
            /// Every condition type.
            pub const ALL: &'static [Self] = &[$(Self::$name),+];

            /// The name in `status.conditions[].type`.
            pub const fn as_str(self) -> &'static str {
                match self { $(Self::$name => stringify!($name),)+ }
            }

            /// What the status `True` means, and when the condition appears.
            pub const fn meaning(self) -> &'static str {
                match self { $(Self::$name => concat!($($doc),+),)+ }
            }

            /// The healthy status. `None`: no status is a problem, or `Ready` already reports it.
            pub const fn healthy(self) -> Option<ConditionStatus> {
                match self { $(Self::$name => $healthy,)+ }
            }

            /// Whether each new message of the condition also gets a Warning Event.
            pub const fn has_event(self) -> bool {
                match self { $(Self::$name => !stringify!($($event)?).is_empty(),)+ }
            }
        }
    };
}

condition_types! {
    /// The observed state matches the last spec that the operator accepted. `Ready` can stay True after a refused
    /// change, so check `SpecAccepted` too.
    /// It appears on every object. If it is False, its reason says what is missing.
    Ready => Some(True),
    /// The spec can be applied.
    /// It appears once the spec has been checked. If the condition is False, its reason names the first check that
    /// refused the spec.
    SpecAccepted => Some(True),
    /// The operator has steps to run, or waits for a step to take effect.
    /// It appears on a RivvenCluster and a RivvenConnect. True does not mean a fault.
    Progressing => None,
    /// Something has failed. The object may still serve.
    /// It appears on every object. If it is True, its reason names the most urgent fault.
    Degraded => None,
    /// A pending or running change makes records unavailable, because no other broker can serve them.
    /// It appears only as True, when a pending or running change stops a broker whose records no other broker can
    /// serve.
    DowntimeExpected => Some(False),
    /// The brokers' pods lack a fix that their next restart applies.
    /// It appears only as True, when the brokers' pods lack a fix that their next restart applies.
    RestartAdvised => Some(False),
    /// The brokers enforce the topic's access rules.
    /// It appears on a topic with `acls`. If it is False, some rules are not in force.
    AclsApplied => Some(True),
    /// The served certificate is valid, and neither it nor its CA expires within two weeks.
    /// It appears on a cluster with TLS. On a RivvenConnect, it appears only while False. False means that a
    /// certificate is missing, unusable or about to expire, or that a CA was lost or replaced.
    CertificateValid => Some(True),
    /// Clients must authenticate, or the spec states who may connect without it.
    /// It appears only as False, when clients without a login can connect from outside Kubernetes, or when
    /// logins or rules are only audited.
    ClientsRestricted => Some(True),
    /// The workers can run every enabled connector.
    /// It appears on a RivvenConnect. If it is False, the settings of a connector are refused.
    ConnectorsAccepted => Some(True),
    /// The requested `ServiceMonitor` exists.
    /// It appears only as False, when a requested `ServiceMonitor` cannot be created.
    Monitored => Some(True),
    /// Expired records are deleted, and their space is freed.
    /// It appears on a cluster whose broker does not enforce retention itself, and on a topic that two RivvenTopic
    /// objects own. If it is False, expired records stay on disk, so the volume fills.
    RetentionEnforced => Some(True),
    /// A volume of a broker is nearly full.
    /// It appears on a cluster whose disk usage is measured. If it is True, expand the volume or free space.
    VolumesFilling => Some(False),
    /// The operator is working on the object, or waits for something that may resolve by itself.
    /// It appears only as True, when the operator is working on the object, or waits for something that may resolve
    /// by itself.
    Reconciling => None,
    /// The object makes no progress without manual action.
    /// It appears only as True, when the object makes no progress until a person acts.
    Stalled => None,
    /// The spec in force complies with the chart's `allowed` values.
    /// It appears only as False, when the spec in force uses something that the chart's `allowed` values forbid.
    SpecAllowed with event => Some(True),
    /// The spec contains no password or key.
    /// It appears only as False, when a connector has a password or key in its spec, where every viewer can read
    /// it.
    CredentialsProtected with event => Some(True),
    /// The archive is not on a broker's volume.
    /// It appears only as False, when the archive is on a broker's volume, so it would be lost with the records.
    ArchiveSeparate with event => Some(True),
    /// No sink is known to lose records.
    /// It appears only as False, when the released worker runs a sink or setting with which it loses records.
    SinksReliable with event => Some(True),
    /// A source reads each PostgreSQL replication slot that the connect has used.
    /// It appears only as False, when no source reads a PostgreSQL replication slot that the RivvenConnect has used, so
    /// the slot can fill the database's disk. The condition stays until the source returns or you confirm it.
    SlotsInUse with event => Some(True),
    /// No client address can have reached its connection limit.
    /// It appears only as False, when a client address has reached its connection limit, or may have reached it, so new
    /// connections can be refused.
    ConnectionsAvailable with event => Some(True),
    /// Old restore points are deleted.
    /// It appears only as False, when a backup has succeeded, but could not delete old restore points.
    ArchivePruned with event => Some(True),
    /// A lost volume could be rebuilt.
    /// It appears only as False, when the backup that `storage.rebuild` names could not be used to rebuild a lost
    /// volume.
    RebuildPossible with event => Some(True),
    /// The archive has all records that its backups should have saved.
    /// It appears only as False, when the broker has deleted records before the backup saved them, or when a damaged
    /// file of the archive cannot be repaired. The condition stays until you confirm the loss.
    ArchiveComplete with event => Some(True),
    /// The backup that `storage.rebuild` names saves all topics, and keeps running.
    /// It appears only as False, when the backup that `storage.rebuild` names leaves out topics or does not keep
    /// running, so a rebuild would lack records.
    RebuildComplete with event => Some(True),
    /// The restored backup lacked no record or topic.
    /// It appears only as False, when the restored backup lacked records or topics.
    RestoreComplete with event => Some(True),
    /// A rebuild could not restore the newest records, or the proxy has found a loss.
    /// It appears only as True, when a rebuild may lack the newest records, or the proxy has found records that the
    /// broker cannot read. The condition stays until you confirm the loss.
    RecordsLost with event => Some(False),
    /// The backup that `restoreFrom` names had records.
    /// It appears only as False, when the backup that `restoreFrom` names had no records, so the cluster started empty.
    /// The condition stays until you confirm it.
    RecordsRestored with event => Some(True),
    /// A sidecar keeps the broker's write-ahead log empty.
    /// It appears only as False, when the sidecar that empties the broker's write-ahead log does not run, so the log
    /// grows.
    WalTrimmed with event => Some(True),
    /// `storage.size` is large enough to be meant.
    /// It appears only as False, when `storage.size` has no unit, and so asks for a few bytes.
    SizePlausible with event => Some(True),
    /// No sink is about to lose records to retention.
    /// It appears only as False, when a sink is so far behind that retention may soon delete records that it has
    /// not delivered.
    SinksKeepUp with event => Some(True),
    /// Retention has deleted no record that a sink had yet to deliver.
    /// It appears only as False, when retention has deleted records that a sink had not delivered. The condition stays
    /// until you confirm the loss.
    RecordsDelivered with event => Some(True),
    /// No two sinks read a topic as the same consumer group.
    /// It appears only as False, when two sinks read a topic as the same consumer group, so each can miss records.
    ConsumerGroupsDistinct with event => Some(True),
    /// Backups have saved the expired records, and sinks have delivered them.
    /// It appears only as False, when retention waits for a backup or a sink.
    ExpiredRecordsSaved with event => Some(True),
    /// No connector reports a table that differs from its topic.
    /// It appears only as False, when a table in a database or a bucket differs from its topic.
    TablesInSync with event => Some(True),
    /// The proxy has all logins, roles and rules.
    /// It appears only as False, when some logins, roles or rules have not reached the proxy, which keeps the
    /// previous ones.
    AccessApplied with event => Some(True),
    /// The volume was checked before the broker started.
    /// It appears only as False or True, when the volume check was skipped (False), or has repaired the volume (True).
    /// Without the check, a power cut can hide records.
    VolumeChecked with event => Some(True),
    /// No power cut has made the broker hide records or reuse offsets.
    /// It appears only as False, when the broker has hidden records or reused offsets after a power cut. The condition
    /// stays until you confirm the damage.
    VolumeIntact with event => Some(True),
    /// The proxy works around the broker's faults.
    /// It appears only as False, when the broker runs without the proxy that works around its faults, although you have
    /// not turned the proxy off. Clients can then lose records or hang.
    ClientsProtected with event => Some(True),
    /// Only backups of the current broker have written to the archive.
    /// It appears only as False, when a backup that was still reading the old broker uploaded records after a rebuild.
    ArchiveHasOneWriter with event => Some(True),
    /// Logins were not turned off.
    /// It appears only as False, when a change has turned off the logins of a running cluster. The condition stays
    /// until you confirm the change.
    LoginsKept with event => Some(True),
    /// Transactions stay atomic in a restore or rebuild.
    /// It appears only as False, when clients use transactions. A restore or rebuild may bring back only part of a
    /// transaction.
    TransactionsAtomic with event => Some(True),
    /// No running connector reports a warning.
    /// It appears only as False, when a running connector reports a warning, for example because it waits for its
    /// database or falls behind.
    ConnectorsHealthy with event => Some(True),
    /// The broker may open enough files.
    /// It appears only as False, when the broker may need more than half of its limit of open files, or could not open
    /// some topics.
    FilesAvailable with event => Some(True),
    /// The proxy has room for more aborted transactions.
    /// It appears only as False, when the proxy has used more than half of its capacity for tracking aborted
    /// transactions.
    TransactionsAvailable with event => Some(True),
    /// Kubernetes admits the cluster's disruption budget.
    /// It appears only as False, when Kubernetes refuses to write the cluster's disruption budget.
    BudgetAdmitted with event => Some(True),
    /// A node has time to reboot before its volume is rebuilt.
    /// It appears only as False, when `storage.rebuild.delaySeconds` is so short that, with `onNodeLoss`, a node reboot
    /// can cause a rebuild.
    RebootTolerated with event => Some(True),
    /// The broker has the records that it had before.
    /// It appears only as False, when the broker no longer has records that it had acknowledged. The condition stays
    /// until the records are back or you confirm the loss.
    RecordsPresent => Some(True),
    /// The brokers remember the cluster that they have formed.
    /// It appears only as False, when the brokers had formed a cluster, but none of them remembers it, because all
    /// volumes are new or empty. The condition stays until the volumes are back or you confirm the loss.
    MembershipKept => Some(True),
    /// The proxy forwards records to the broker.
    /// It appears only as False, when the proxy refuses records, because the disk is full or a write has failed. The
    /// users of a guest namespace have it too, also when the namespace has reached its quota of stored bytes.
    RecordsAccepted with event => Some(True),
    /// The claims that the brokers use are marked as this cluster's.
    /// It appears only as False, when a broker uses a volume claim that somebody else has created, so the operator does
    /// not expand the claim.
    VolumesAdopted with event => Some(True),
    /// Compaction fits into the broker's memory and free space.
    /// It appears only as False, when compacting a topic needs more memory or disk space than the broker has, or will
    /// soon need more. The condition is also False when no proxy checks those needs.
    CompactionSafe with event => Some(True),
    /// The topics of sources have the settings of their `topicConfig`.
    /// It appears only as False, when a source's `topicConfig` has no effect, because its topic exists with other
    /// settings.
    TopicConfigApplied with event => Some(True),
    /// With `ManagedTopics`, a RivvenTopic manages each topic that a connector writes to.
    /// It appears only as False, when `storage.deleteExpired` is `ManagedTopics`, and a connector writes to a topic
    /// without a RivvenTopic. That topic grows without a limit.
    TopicsExpire with event => Some(True),
    /// The brokers accept requests.
    /// It appears on every cluster. While it is False, the cluster's topics, connectors, backups and restores wait.
    Serving => None,
    /// Topics may be changed and expired records deleted, while the brokers take requests.
    /// It appears only as False, when the brokers accept requests, but changing topics or deleting expired records
    /// would be unsafe, for example while replicas move.
    SafeToChange => None,
    /// The brokers are stopped on request, so backups are suspended.
    /// It appears only as True, when the brokers are stopped on request. Backups are then suspended.
    Stopped => None,
    /// The operator watches every namespace that may use the cluster.
    /// It appears only as False, when the operator does not watch a namespace that may use the cluster, so changes to
    /// objects in that namespace have no effect.
    NamespacesWatched with event => Some(True),
    /// Every setting and request has an effect.
    /// It appears only as False, when a setting or request has no effect. The message says what is missing.
    SettingsApplied => Some(True),
}
