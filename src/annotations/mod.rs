//! Every annotation that the operator reads or writes. Each later release must be able to read them, so
//! no key or encoding ever changes. `docs/dev/state.md` is generated from this table.

mod encoding;

use std::collections::BTreeMap;
use std::fmt::Write;

use rivven_contract::keys;
use rivven_fsm::Kind;
use rivven_fsm::change::Halt;
use rivven_fsm::change::release::UpgradeFrom;
use rivven_fsm::status::{Ignored, Record};
use serde_json::Value;

pub use self::encoding::Annotations;
pub(crate) use self::encoding::{Annotation, Encoding, Json, Text};
use self::encoding::{Flag, NonEmpty, Number, Time};

/// What a person does with an annotation.
#[derive(Clone, Copy)]
enum Role {
    /// Nothing: the operator writes it.
    Record,
    Confirmation,
    /// It is in force for as long as the annotation is there.
    Request,
    RecordedRequest,
}

impl Role {
    /// Returns whether the operator records the value, so that the removal of the annotation changes nothing.
    const fn is_recorded(self) -> bool {
        matches!(self, Self::Confirmation | Self::RecordedRequest)
    }
}

struct Declaration {
    key: &'static str,
    encoding: &'static str,
    holder: &'static str,
    role: Role,
    /// `status.remembered` has a copy, which no deployment tool changes.
    is_copied: bool,
    content: &'static str,
}

macro_rules! annotations {
    ($($name:ident: $encoding:ty = $key:expr, on $holder:literal, $role:ident $(, $copied:ident)?, $content:literal;)+) => {
        $(pub const $name: Annotation<$encoding> = Annotation::new($key);)+

        const ALL: &[Declaration] = &[$(Declaration {
            key: $key,
            encoding: <$encoding>::NAME,
            holder: $holder,
            role: Role::$role,
            is_copied: !stringify!($($copied)?).is_empty(),
            content: $content,
        }),+];
    };
}

// A plain `Json` gets its type from the module that declares that type, with `Annotation::holding`.
annotations! {
    CONFIRM_GAPS: Text = keys::CONFIRM_GAPS, on "RivvenBackup", Confirmation, copied,
        "the newest gap whose records a person has accepted as lost";
    CONFIRM_LOSS: Text = keys::CONFIRM_LOSS, on "RivvenBackup, RivvenCluster, RivvenConnect", Confirmation, copied,
        "the ids of the confirmed losses, separated by commas; on a backup, the protected restore points that may expire";
    LAST_BACKUP: Json = "rivven.io/last-backup", on "RivvenBackup", Record, copied,
        "the last success. It is ignored if it is from the future, or of another object or archive. A backup without `schedule` does not run again while it counts";
    LAST_REHEARSAL: Time = "rivven.io/last-rehearsal", on "RivvenBackup", Record, copied,
        "time of the last successful rehearsal; the plugin writes it";
    TAKE_OVER_ARCHIVE: Text = "rivven.io/take-over-archive", on "RivvenBackup", Request,
        "uid of the cluster whose archive it may take over";
    ADOPT_VOLUMES: Flag = "rivven.io/adopt-volumes", on "RivvenCluster", Request,
        "it may adopt the volumes of a deleted cluster, and claims that were created by hand";
    ADOPTABLE_TOPICS: Text = "rivven.io/adoptable-topics", on "RivvenCluster", Request,
        "the only topics that other namespaces may adopt";
    CA: Text = "rivven.io/ca", on "RivvenCluster", Record, copied,
        "id of the operator's CA that signs its certificate; while it is there, a lost CA is not replaced";
    CA_REPLACED: Time = "rivven.io/ca-replaced", on "RivvenCluster", Record, copied,
        "when a CA of its brokers or clients was replaced without an overlap; its ConfigMap has this until it is recorded here";
    CANARY: Json = "rivven.io/canary", on "RivvenCluster and its ConfigMap", Record, copied,
        "that the [canary topic](controllers.md#the-canary-topic) was created or came with an adopted volume, the `suffix` of its name, since when it is gone, which container refused a write, and which pod was replaced for that. Also the canary of another cluster that the volume has instead, or since when that volume is accepted, and the PersistentVolume that last had the records. Also a lower bound of the canary's `end` offset, the container that was last `compared` with it, and whether a recovery is replacing the volume";
    CAPABILITIES: Text = "rivven.io/capabilities", on "RivvenCluster", Request,
        "what a build of its own can do";
    CONFIRM_DAMAGE: Text = keys::CONFIRM_DAMAGE, on "RivvenCluster, RivvenRestore", Confirmation, copied,
        "the id of the damage that a person has accepted: to a cluster's volume, or to the files that a restore needs";
    CONFIRM_OPEN: Number<i64> = keys::CONFIRM_OPEN, on "RivvenCluster", Confirmation, copied,
        "the value of `rivven.io/logins-ended` that a person has accepted";
    CONNECT_TOPICS: Json = "rivven.io/connect-topics", on "RivvenCluster", Record,
        "the topics that were lately created for connects, each with the connect's namespace and the time";
    EARLIER_RECORDS: Flag = "rivven.io/earlier-records", on "RivvenCluster", Record, copied,
        "its volume was restored or adopted, so no record expires unless `storage.deleteExpired` is set";
    FORCE_VERSION: Text = "rivven.io/force-version", on "RivvenCluster", Request,
        "a version to accept although it is older, untested or skips a release";
    FORMED: Text = "rivven.io/formed", on "RivvenCluster", Record, copied,
        "uid of the cluster, once its brokers have formed one";
    KEPT_TOPICS: Json = "rivven.io/kept-topics", on "RivvenCluster", Record, copied,
        "the retention limits of the topics whose RivvenTopic was deleted; `AllTopics` applies no shorter ones";
    LOSSES_SEEN: Text = "rivven.io/losses-seen", on "RivvenCluster", Record, copied,
        "hashes of the proxy's losses that were recorded, so that none returns once it is acknowledged; the plugin erases it with an empty value";
    MOVES: Text = "rivven.io/moves", on "RivvenCluster", Record, copied,
        "replicas that are being moved, at most 16. `{\"orders/3\":\"4->1 of 3\"}`: one of the three replicas of partition 3 of `orders` moves from broker 4 to broker 1";
    NEW_DEFAULTS: Flag = "rivven.io/new-defaults", on "RivvenCluster and its ConfigMap", Record, copied,
        "it has the [defaults of a new cluster](../run/upgrade-from-0.1.md#older-clusters). The ConfigMap of an older cluster has `false`";
    PACKED_TOPICS: Json = "rivven.io/packed-topics", on "RivvenCluster", Record, copied,
        "names and patterns of the topics that may hold packed changes, by the namespace of their source. A person may add it";
    REBUILD: Text = "rivven.io/rebuild", on "RivvenCluster", Request,
        "requests a rebuild, up to a time or `latest`";
    REBUILD_STATE: Json = "rivven.io/rebuild-state", on "RivvenCluster", Record, copied,
        "the cluster's uid, the `stage` (`Off`, `Protected`, `Lost`, `Rebuilding`) with its time and volume size, `rebuiltAt`, whether the broker `hasStartedEmpty` after a loss, the last size of the volume (`volumeBytes`), the `retained` volumes of dead nodes, and when the volume last got another cluster's records (`earlierRecordsAt`)";
    RECORDS_LOST: Text = "rivven.io/records-lost", on "RivvenCluster", Record, copied,
        "the unacknowledged losses of rebuilds, of the proxy and of the canary, one line each";
    RECOVERY: Json = "rivven.io/recovery", on "RivvenCluster", Record, copied,
        "what `kubectl rivven recover` has begun: the cluster's uid, the `request`, the `replaced` volume, whether the command has `paused` the cluster, and whether it has `switched` the claim; the plugin writes it, and erases it with an empty value";
    RESTORED: Text = "rivven.io/restored", on "RivvenCluster", Record, copied,
        "the restore point of `restoreFrom`, followed by `(no records)` if it had none, or the volume of a recovery; no record expires while it is there. The plugin and the manual's scripts may add it";
    SKIP_IMAGE_CHECK: Text = "rivven.io/skip-image-check", on "RivvenCluster", Request,
        "the image that the broker may get without a check";
    SKIP_VOLUME_CHECK: Text = "rivven.io/skip-volume-check", on "RivvenCluster", Request,
        "uid of a pod that does not start, and that is replaced by one without the volume check";
    USED_BY: Text = "rivven.io/used-by", on "RivvenCluster", Record, copied,
        "the other namespaces that have objects on it, separated by commas";
    SKIP_POD_CHECK: Flag = "rivven.io/skip-pod-check", on "RivvenCluster, RivvenConnect", Request,
        "a changed pod gets no check";
    RESTARTED_AT: Text = "rivven.io/restarted-at", on "RivvenCluster, RivvenConnect, and their pods", RecordedRequest, copied,
        "a changed value restarts the pods; an empty one withdraws a restart that has not begun";
    RESTART_NOW: Text = "rivven.io/restart-now", on "RivvenCluster, pod of a broker", RecordedRequest, copied,
        "this restart ignores maintenance windows. On a pod, it is not recorded";
    CONFIRM_MOVE: Number<i64> = keys::CONFIRM_MOVE, on "RivvenConnect", Confirmation, copied,
        "the generation whose `clusterRef` applies although sinks have not delivered all records";
    CONFIRM_SLOTS: Text = keys::CONFIRM_SLOTS, on "RivvenConnect", Confirmation, copied,
        "the ids of the unread replication slots that are no longer reported";
    UNDELIVERED: Json = "rivven.io/undelivered", on "RivvenConnect", Record, copied,
        "the unacknowledged records that each sink has lost to retention, and the offsets that were counted. Retention writes it before it deletes them";
    LAST_RESTORE: Json = "rivven.io/last-restore", on "RivvenRestore", Record, copied,
        "what was restored; records are then not written again. Before that, the new topics that it has `begun` to write";
    ADOPT_TOPIC: Flag = "rivven.io/adopt", on "RivvenTopic", Request,
        "it may adopt a topic that it did not create";
    TOPIC_MARK: Text = "rivven.io/topic-cluster-uid", on "RivvenTopic", Record, copied,
        "cluster on which this object created or adopted its topic";
    TOPIC_ADOPTED: Flag = "rivven.io/topic-adopted", on "RivvenTopic", Record, copied,
        "its topic may have records from before this object, so it does not inherit the cluster's retention";
    TOPIC_CLAIMED_AT: Number<i64> = "rivven.io/topic-claimed-at", on "RivvenTopic", Record, copied,
        "time by the broker's clock (milliseconds since 1970) just before the object created its topic";
    TOPIC_GROWN_FROM: Number<u32> = "rivven.io/topic-grown-from", on "RivvenTopic", Record, copied,
        "first partition that the object has added. From it on, records from before that time are those of a deleted topic";
    TOPIC_MADE_AT: Number<i64> = "rivven.io/topic-made-at", on "RivvenTopic", Record, copied,
        "time by the broker's clock (milliseconds since 1970) at which the topic was made, if it then held records of a deleted topic of its name";
    REVOKE: NonEmpty = keys::REVOKE, on "RivvenUser", RecordedRequest,
        "a changed value replaces its password, and ends all earlier ones without a grace period";
    ROTATE: NonEmpty = "rivven.io/rotate", on "RivvenUser", RecordedRequest,
        "a changed value rotates its generated password";
    BUNDLED_WORKER: Flag = "rivven.io/bundled-worker", on "ConfigMap and pods of a connect", Record,
        "it runs the worker in the operator's image, and keeps that if it names no `image`";
    CERTIFICATE_EXPIRIES: Json = "rivven.io/certificate-expiries", on "ConfigMap of a cluster", Record,
        "when the earlier certificates of running brokers expire, by their hashes";
    SERVED_TLS: Json = "rivven.io/served-tls", on "ConfigMap of a cluster", Record,
        "the Secrets that its certificate is from, while a change of `tls` waits for its restart";
    REPLACED: Json<Value> = "rivven.io/replaced", on "ConfigMap of a cluster", Record,
        "what others wrote on the StatefulSet, while it is replaced because the volumes grew";
    UNWATCHED: Text = "rivven.io/unwatched", on "ConfigMap of a cluster or connect", Record,
        "`ServiceMonitor` if one was created; of a connect also the workers whose Secret was created";
    PLACEMENT: Json<BTreeMap<String, Vec<String>>> = "rivven.io/placement", on "ConfigMap of a connect", Record,
        "which worker may run which connectors";
    ROLLOUT: Json = "rivven.io/rollout", on "ConfigMap of a connect", Record,
        "the last pod settings that ran, the ones being tried and since when, and why a rollout was halted";
    SLOTS: Json = "rivven.io/slots", on "ConfigMap of a connect", Record,
        "the replication slots that its sources read or have left, each with a short hash of its server and name";
    SINCE: Time = "rivven.io/since", on "CronJob of a backup", Record,
        "time (RFC 3339) since when it has had its schedule. What was due before is not overdue";
    SOURCE: Text = "rivven.io/source", on "Job of a worker, a backup or a restore; volume claim", Record,
        "hash of what it is made for; for a claim, that is the requested storage class and size";
    COMPLETED: Flag = "rivven.io/completed", on "Job of a worker or a backup", Record,
        "its work is done, and it was suspended because another container kept it from ending";
    ADMITTED: Json = "rivven.io/admitted", on "StatefulSet", Record,
        "hash of the pod template as an admission policy has rewritten it, and the pods that need no restart for that";
    ACCEPTED_SPEC: Json = "rivven.io/accepted-spec", on "StatefulSet and ConfigMap of a cluster; Job and CronJob of a backup or a restore", Record,
        "the spec in force";
    HALTED: Json<Halt> = "rivven.io/halted", on "StatefulSet and ConfigMap of a cluster", Record,
        "the pod template whose rollout was halted, the broker that did not come back, and why";
    HELD_ACCESS: Json = "rivven.io/held-access", on "StatefulSet and ConfigMap of a cluster", Record,
        "the network access that stays until the brokers check their clients";
    LOGINS_ENDED: Number<i64> = "rivven.io/logins-ended", on "StatefulSet and ConfigMap of a cluster", Record,
        "the generation of the cluster that turned logins off";
    PROVEN_SPEC: Json = "rivven.io/proven-spec", on "StatefulSet and ConfigMap of a cluster", Record,
        "the last spec that every broker ran well on";
    RESIZABLE: Json = "rivven.io/resizable", on "StatefulSet and ConfigMap of a cluster", Record,
        "the revisions that differ from the template in CPU and memory only";
    UPGRADE_FROM: Json<UpgradeFrom> = "rivven.io/upgrade-from", on "StatefulSet and ConfigMap of a cluster", Record,
        "the version before an upgrade, until a container of the new one has started";
    POD_METADATA: Text = "rivven.io/pod-metadata", on "StatefulSet, Deployments and Jobs", Record,
        "names of those labels and annotations of the pod template that come from the spec";
    TEMPLATE: Text = "rivven.io/template", on "StatefulSet, Deployments and Jobs; pod of a worker", Record,
        "hash of the pod template when it was last written";
    ANNOTATIONS: Text = "rivven.io/annotations", on "all owned objects; custom resources", Record, copied,
        "names of the annotations that come from the spec. On a custom resource, as JSON: its uid, and the checksum and time of [each record](architecture.md#where-the-operator-remembers-what)";
    DESIRED_HASH: Text = "rivven.io/desired-hash", on "all owned objects", Record,
        "hash of the desired object when it was last written";
    LABELS: Text = "rivven.io/labels", on "all owned objects", Record,
        "names of the labels that come from the spec, so that they can be removed again";
    SOURCE_RANGES: Text = "rivven.io/source-ranges", on "external Service", Record,
        "its `loadBalancerSourceRanges` come from the spec";
    ARCHIVE: Text = "rivven.io/archive", on "pod of a backup", Record,
        "hash of its archive's location";
    ACCESS_REFRESHED_AT: Text = "rivven.io/access-refreshed-at", on "pod of a broker", Record,
        "a time that the operator changes to make the kubelet refresh the mounted logins and rules, or grow the file system";
    RESIZED: Text = "rivven.io/resized", on "pod of a broker", Record,
        "hash of the CPU and memory that the operator last requested in place, or `pending` during that request. Until a higher memory limit is in force, `pending` is followed by the old one in bytes";
    CERTIFICATE_HASH: Text = "rivven.io/certificate-hash", on "pod of a broker", Record,
        "certificate and certificate authorities that the broker was started with";
    MESSAGE_LIMITS: Flag = "rivven.io/message-limits", on "pod of a broker", Record,
        "its proxy enforces `maxMessageBytes`";
    REPLAYED: Number<u64> = "rivven.io/replayed-lsn", on "pod of a broker", Record,
        "tells a released broker that its write-ahead log was [replayed](rivven.md#records-after-a-kill)";
    RESTART: Flag = "rivven.io/restart", on "pod of a broker", Request,
        "requests its restart";
    RULES: Text = "rivven.io/rules-hash", on "pod of a broker", Record,
        "content of the ConfigMap `auth.rbac.configMapName` that the broker was started with";
    TLS_PROXY: Json = "rivven.io/tls-proxy", on "pod of a broker", Record,
        "the Secrets of its TLS proxy";
    USERS: Text = "rivven.io/users-hash", on "pod of a broker", Record,
        "`users.yaml` of the Secret `auth.scramSecretName` that the broker was started with";
    COMPACTION_GUARD: Flag = "rivven.io/compaction-guard", on "pod of a broker", Record,
        "its proxy lets the broker compact only what fits, and its volume check closes large last segments";
    DISK_GUARD: Flag = "rivven.io/disk-guard", on "pod of a broker", Record,
        "its proxy keeps a reserve of free space, so its volume may grow while it runs";
    WORKAROUNDS: Flag = "rivven.io/workarounds", on "pod of a broker", Record,
        "its proxy works around the broker's faults";
    LOGINS: Text = "rivven.io/logins", on "pod of a broker, ConfigMap of a cluster", Record,
        "on the pod: its proxy checks logins. On the ConfigMap: `auth` of the spec in force, as JSON";
    BACKUP_UID: Text = "rivven.io/backup-uid", on "pod of a backup", Record,
        "uid of the RivvenBackup whose template it has. Only that object vouches for it";
    VOUCHED_UID: Text = "rivven.io/vouched-uid", on "pod of a backup", Record,
        "its own uid, with which the operator vouches that it is no copy";
    STORE_SECRET: Text = "rivven.io/store-secret", on "pod of a continuous backup", Record,
        "version of the store's Secret that it was started with";
    CONNECTORS: Text = "rivven.io/connectors", on "pod of a worker", Record,
        "connectors that the pod runs";
    SECRETS: Text = "rivven.io/secrets", on "pod of a worker", Record,
        "salted hash of the secrets in its environment";
    ABORTED_RECORDS: Flag = "rivven.io/aborted-records", on "volume claim", Record,
        "the volume may have aborted records, so the proxy is never left out";
    ASKED_AT: Time = "rivven.io/asked-at", on "volume claim", Record,
        "time (RFC 3339) of that request";
    ASKED: Number<u64> = "rivven.io/asked-bytes", on "volume claim", Record,
        "size that the operator last requested. A larger request was made by somebody else and is left alone";
    ASKED_ONLINE: Flag = "rivven.io/asked-online", on "volume claim", Record,
        "the single broker has not been stopped for that request";
    EMPTY_SINCE: Time = "rivven.io/empty-since", on "volume claim", Record,
        "time (RFC 3339) since when a broker that is to be removed has held no replica";
    GROWS_TO: Number<u64> = "rivven.io/grows-to-bytes", on "volume claim", Record,
        "size that all volumes of the cluster were to have when one was too full (`storage.autoExpand`)";
    RESTORING: Text = "rivven.io/restoring", on "volume claim", Record,
        "for which `restoreFrom` the volume was made, until all of the backup is on it. No broker starts before";
}

/// Returns the keys of which the status keeps a copy.
pub(crate) fn copied() -> impl Iterator<Item = &'static str> {
    ALL.iter().filter(|it| it.is_copied).map(|it| it.key)
}

/// Returns the keys whose copy in the status of this kind counts after the annotation was removed.
pub(crate) fn recorded(kind: &str) -> impl Iterator<Item = &'static str> {
    let is_recorded =
        move |it: &&Declaration| it.is_copied && it.role.is_recorded() && it.holder.contains(kind);
    ALL.iter().filter(is_recorded).map(|it| it.key)
}

/// Returns the keys of the operator's records on this kind, of which the status keeps a copy.
pub(crate) fn records(kind: &str) -> impl Iterator<Item = &'static str> {
    let is_record = move |it: &&Declaration| {
        it.is_copied && matches!(it.role, Role::Record) && it.holder.contains(kind)
    };
    ALL.iter().filter(is_record).map(|it| it.key)
}

/// Returns the key of a record that a confirmation erases.
pub(crate) const fn key_of(record: Record) -> &'static str {
    match record {
        Record::Ca => CA.key,
        Record::CaReplaced => CA_REPLACED.key,
        Record::Formed => FORMED.key,
        Record::PackedTopics => PACKED_TOPICS.key,
        Record::RecordsLost => RECORDS_LOST.key,
        Record::Restored => RESTORED.key,
        Record::Undelivered => UNDELIVERED.key,
        Record::UsedBy => USED_BY.key,
    }
}

/// Returns the requests and confirmations that are on the wrong kind, and the flags that have a wrong value.
pub(crate) fn ignored(kind: Kind, present: &BTreeMap<String, String>) -> Vec<Ignored> {
    let check = |it: &Declaration| {
        let value = present.get(it.key)?;
        if !it.holder.contains(kind.as_str()) {
            return Ignored::advice([it.key], format!("to be on another object ({})", it.holder));
        }
        let is_wrong = it.encoding == Flag::NAME && value.parse::<bool>().is_err();
        Ignored::advice(is_wrong.then_some(it.key), "the value \"true\"")
    };
    let of_persons = ALL.iter().filter(|it| !matches!(it.role, Role::Record));
    of_persons.filter_map(check).collect()
}

/// Returns the table of all annotations, in Markdown.
pub fn reference() -> String {
    let mut text = "| Object | Annotation | Type | Written by | Copy in the status | Content |\n|---|---|---|---|---|---|\n".to_owned();
    for it in ALL {
        let Declaration {
            key,
            encoding,
            holder,
            content,
            ..
        } = it;
        let writer = match it.role {
            Role::Record => "the operator",
            Role::Confirmation => "a person, to confirm; the operator records it",
            Role::Request => "a person; it ends with its removal",
            Role::RecordedRequest => "a person; the operator records it",
        };
        let copy = if it.is_copied { "yes" } else { "" };
        let _ = writeln!(
            text,
            "| {holder} | `{key}` | {encoding} | {writer} | {copy} | {content} |"
        );
    }
    text
}
