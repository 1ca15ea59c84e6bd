//! Names, labels and ports, in one place.

use std::collections::BTreeMap;

/// Prefix of the operator's labels and annotations.
pub const PREFIX: &str = "rivven.io/";
/// Label: the cluster an object belongs to.
pub const CLUSTER: &str = "rivven.io/cluster";
/// Label on claims and on the StatefulSet: the uid of the cluster, which proves ownership.
pub const CLUSTER_UID: &str = "rivven.io/cluster-uid";
/// Label and value by which watches find the operator's objects.
pub const MANAGED_BY: (&str, &str) = ("app.kubernetes.io/managed-by", "rivven-operator");
/// Label and value of the operator's pods, which the brokers' network policy admits.
pub const OPERATOR: (&str, &str) = ("rivven.io/operator", "true");
/// Annotation of the StatefulSet: the spec that is in force, as JSON.
pub const ACCEPTED_SPEC: &str = "rivven.io/accepted-spec";
/// Annotation of the StatefulSet: the last spec with which all brokers were healthy, as JSON.
pub const PROVEN_SPEC: &str = "rivven.io/proven-spec";
/// Annotation of the StatefulSet: which template's rollout was halted, and why, as JSON.
pub const HALTED: &str = "rivven.io/halted";
/// Annotation of a cluster: changing its value triggers a rolling restart.
pub const RESTARTED_AT: &str = "rivven.io/restarted-at";
/// Annotation of a pod: requests an orderly restart of its broker.
pub const RESTART: &str = "rivven.io/restart";
/// Annotation of a cluster: a version to accept even if it is older or skips a minor release.
pub const FORCE_VERSION: &str = "rivven.io/force-version";
/// Annotation of a cluster, with the value of [`RESTARTED_AT`], or of a pod that has [`RESTART`]:
/// this restart ignores maintenance windows.
pub const RESTART_NOW: &str = "rivven.io/restart-now";
/// Annotation of a cluster: the image that the broker may get without a check.
pub(crate) const SKIP_IMAGE_CHECK: &str = "rivven.io/skip-image-check";
/// Annotation of a cluster or a connect: a change of its pods is applied without a check.
pub(crate) const SKIP_POD_CHECK: &str = "rivven.io/skip-pod-check";
/// Annotation of a connect's ConfigMap: the last pod settings that ran, and the attempt to change
/// them, as JSON.
pub(crate) const ROLLOUT: &str = "rivven.io/rollout";
/// Annotation of a connect's ConfigMap and pods: it runs the worker in the operator's image.
pub(crate) const BUNDLED_WORKER: &str = "rivven.io/bundled-worker";
/// Annotation of a follower's pod: the version of the Secret with its store's credentials.
pub(crate) const STORE_SECRET: &str = "rivven.io/store-secret";
/// Annotation of a cluster: the state of its canary topic, as JSON.
pub(crate) const CANARY: &str = "rivven.io/canary";
/// Annotation of the StatefulSet: the version before an upgrade, until a container of the new one
/// has started, as JSON.
pub(crate) const UPGRADE_FROM: &str = "rivven.io/upgrade-from";
/// Annotation of the StatefulSet: the revisions whose pods can be resized to its template, as JSON.
pub(crate) const RESIZABLE: &str = "rivven.io/resizable";
/// Annotation of a claim: the size in bytes that the operator last requested.
pub const ASKED: &str = "rivven.io/asked-bytes";
/// Annotation of a claim: the time of that request.
pub const ASKED_AT: &str = "rivven.io/asked-at";
/// Annotation of a claim: the target size in bytes when the cluster's volumes were auto-expanded.
pub const GROWS_TO: &str = "rivven.io/grows-to-bytes";
/// Finalizer of every kind.
pub const FINALIZER: &str = "rivven.io/finalizer";
/// Annotation of a cluster: its own uid, set once its brokers have formed a cluster.
pub const FORMED: &str = "rivven.io/formed";
/// Annotation of a cluster: the replica reassignments in progress.
pub const MOVES: &str = "rivven.io/moves";
/// Annotation of a claim: the time since which its departing broker has held no replica.
pub const EMPTY_SINCE: &str = "rivven.io/empty-since";
/// Annotation of a claim: the backup that it was created for, until the restore completes.
pub const RESTORING: &str = "rivven.io/restoring";
/// Annotation of a cluster: allows it to adopt the volumes of a deleted cluster.
pub const ADOPT_VOLUMES: &str = "rivven.io/adopt-volumes";
/// Annotation of a topic: the uid of the cluster on which this object created or adopted its topic.
pub const TOPIC_MARK: &str = "rivven.io/topic-cluster-uid";
/// Annotation of a topic: its creation time in Unix milliseconds, by the broker's clock. Older
/// records belong to a previous topic.
pub const TOPIC_MADE_AT: &str = "rivven.io/topic-made-at";
/// Annotation of a cluster: its client port admits other namespaces only if the spec lists them.
/// Older clusters lack it and may have clients anywhere.
pub const CLIENTS: &str = "rivven.io/clients";
/// Annotations of custom resources that must survive when users replace the metadata. The status
/// keeps a copy (`k8s::remembered`).
pub const REMEMBERED: [&str; 8] = [
    CLIENTS,
    FORMED,
    LAST_BACKUP,
    LAST_RESTORE,
    MOVES,
    RESTARTED_AT,
    TOPIC_MARK,
    TOPIC_MADE_AT,
];
/// Annotation of a topic: allows it to adopt a topic that it did not create.
pub const ADOPT_TOPIC: &str = "rivven.io/adopt";
/// Annotation of a cluster: the only topics that other namespaces may adopt, comma-separated.
pub const ADOPTABLE_TOPICS: &str = "rivven.io/adoptable-topics";
/// Annotation of an object: its annotations from the spec, so that removed ones can be pruned.
pub const ANNOTATIONS: &str = "rivven.io/annotations";
/// Annotation of an object: its labels from the spec, so that removed ones can be pruned.
pub const LABELS: &str = "rivven.io/labels";
/// Annotation of a broker's pod: the hash of the RBAC rules that it was started with.
pub const RULES: &str = "rivven.io/rules-hash";
/// Annotation of a broker's pod: the LSN up to which its write-ahead log is in the segments.
pub const REPLAYED: &str = "rivven.io/replayed-lsn";
/// Annotation of a broker's pod: the hash of the users file that it was started with.
pub const USERS: &str = "rivven.io/users-hash";
/// Key of a Secret with users: the file that brokers read.
pub const USERS_KEY: &str = "users.yaml";
/// Key of the operator's username in the users Secret and in `rivven-{name}-auth`, named as in
/// `kubernetes.io/basic-auth`.
pub const USERNAME_KEY: &str = "username";
/// See [`USERNAME_KEY`].
pub const PASSWORD_KEY: &str = "password";
/// Key in the ConfigMap: the access rules of all topics.
pub const ACLS_KEY: &str = "acls.yaml";
/// Key of the admin token in Secret `rivven-{name}-auth`.
pub const TOKEN_KEY: &str = "token";
/// Annotation of a broker's pod: the hash of the certificate that it was started with.
pub const CERTIFICATE_HASH: &str = "rivven.io/certificate-hash";
/// Key in the ConfigMap: the brokers' certificate, without the private key.
pub const CERTIFICATE_KEY: &str = "tls.crt";
/// Key in the ConfigMap: the CA certificates that brokers trust.
pub const AUTHORITIES_KEY: &str = "ca.crt";
/// Label of every namespace: its name.
pub const NAMESPACE: &str = "kubernetes.io/metadata.name";
/// Every namespace, in `spec.allowedNamespaces`.
pub const EVERY_NAMESPACE: &str = "*";
/// Name of the brokers' container.
pub const CONTAINER: &str = "rivven";

/// Name of the container that terminates TLS for a broker.
pub(crate) const PROXY_CONTAINER: &str = "tls-proxy";
/// Name of the container that keeps a broker's write-ahead log empty.
pub(crate) const TRIMMER_CONTAINER: &str = "wal-trimmer";
/// Name of the init container that checks and repairs a broker's volume.
pub(crate) const CHECK_CONTAINER: &str = "check-volume";
/// Annotation of a broker's pod: its proxy works around the broker's faults.
pub(crate) const WORKAROUNDS: &str = "rivven.io/workarounds";
/// Annotation of a broker's pod: its proxy enforces `maxMessageBytes` of topics.
pub(crate) const MESSAGE_LIMITS: &str = "rivven.io/message-limits";
/// Annotation of a StatefulSet and its ConfigMap: the network access that stays until the brokers check
/// what the accepted spec asks for.
pub(crate) const HELD_ACCESS: &str = "rivven.io/held-access";
/// Annotation of a StatefulSet and its ConfigMap: the generation of the cluster that turned logins off.
pub(crate) const LOGINS_ENDED: &str = "rivven.io/logins-ended";
/// Annotation of a cluster: the value of [`LOGINS_ENDED`] that a person has accepted.
pub(crate) const CONFIRM_OPEN: &str = "rivven.io/confirm-open";
/// Annotation of a cluster: the id of the damage to its volume that a person has accepted.
pub(crate) const CONFIRM_DAMAGE: &str = "rivven.io/confirm-damage";
/// Annotation of a broker's pod: the Secrets of its TLS proxy, as JSON.
pub(crate) const TLS_PROXY: &str = "rivven.io/tls-proxy";
/// Annotation of a broker's pod: its proxy checks logins. Annotation of a cluster's ConfigMap: `auth` of
/// the accepted spec, as JSON, if its proxy will.
pub(crate) const LOGINS: &str = "rivven.io/logins";
/// Annotation of a broker's pod. A change makes the kubelet refresh the mounted access Secret.
pub(crate) const ACCESS_REFRESHED_AT: &str = "rivven.io/access-refreshed-at";
/// Key of the access Secret: the policy that the proxy enforces.
pub(crate) const ACCESS_KEY: &str = "access.json";
/// Annotation of a user: a new value rotates its generated password.
pub(crate) const ROTATE: &str = "rivven.io/rotate";
/// Label: the connect an object belongs to.
pub const CONNECT: &str = "rivven.io/connect";
/// Label: the number of a worker.
pub const WORKER: &str = "rivven.io/worker";
/// Annotation of a worker's pod: which connectors it runs.
pub const CONNECTORS: &str = "rivven.io/connectors";
/// Annotation of a worker's pod: the hash of its template. Annotation of a workload: the hash of
/// the desired pod template at the last write.
pub const TEMPLATE: &str = "rivven.io/template";
/// Annotation of a workload: the labels and annotations that its pod template has from the spec.
pub const POD_METADATA: &str = "rivven.io/pod-metadata";
/// Annotation of a worker's pod: salted hash of the secrets that it takes from the environment.
pub const SECRETS: &str = "rivven.io/secrets";
/// Annotation of a connect's ConfigMap, the ledger: which worker may run which connectors, as JSON.
pub const PLACEMENT: &str = "rivven.io/placement";
/// Annotation of the ConfigMap of a cluster or a connect: the unwatched objects that were created,
/// so that they can be deleted when they are no longer desired.
pub const UNWATCHED: &str = "rivven.io/unwatched";
/// Annotation of a cluster's ConfigMap: third-party changes to the StatefulSet, kept as JSON while
/// it is recreated.
pub const REPLACED: &str = "rivven.io/replaced";
/// Annotation of a worker's Job: the hash of its source's spec.
pub const SOURCE: &str = "rivven.io/source";
/// Key in a worker's Secret: the salt for the hash of the variables. Not a variable itself.
pub const SALT_KEY: &str = "salt";

/// Annotation of a Service: its `loadBalancerSourceRanges` come from the spec. Ranges that somebody
/// else set are never removed.
pub(crate) const SOURCE_RANGES: &str = "rivven.io/source-ranges";

/// Label: the backup an object belongs to.
pub const BACKUP: &str = "rivven.io/backup";
/// Annotation of a backup: the result of the last successful run, as JSON.
pub const LAST_BACKUP: &str = "rivven.io/last-backup";
/// Annotation of a backup: the protected restore points that may expire, separated by commas.
pub(crate) const CONFIRM_LOSS: &str = "rivven.io/confirm-loss";
/// Annotation of a backup: the newest gap whose records a person has accepted as lost.
pub(crate) const CONFIRM_GAPS: &str = "rivven.io/confirm-gaps";
/// Annotation of a backup: the uid of the cluster whose archive it may take over.
pub(crate) const TAKE_OVER_ARCHIVE: &str = "rivven.io/take-over-archive";
/// Annotation of a backup: the time of the last successful rehearsal.
pub(crate) const LAST_REHEARSAL: &str = "rivven.io/last-rehearsal";
/// Annotation of a backup's pod: the hash of its archive's location.
pub(crate) const ARCHIVE: &str = "rivven.io/archive";
/// Label of a follower's pod: the hash of the name of its archive's claim.
pub(crate) const ARCHIVE_CLAIM: &str = "rivven.io/archive-claim";
/// Annotation of a cluster: its volume was restored, and no record expires until this is deleted.
pub(crate) const RESTORED: &str = "rivven.io/restored";
/// The end of the value of [`RESTORED`] if the backup had no records.
pub(crate) const NO_RECORDS: &str = " (no records)";
/// In the value of [`RESTORED`], before the description of what the backup lacked.
pub(crate) const WITHOUT: &str = " without ";
/// Annotation of a cluster: requests a rebuild, up to a time or `latest`.
pub(crate) const REBUILD: &str = "rivven.io/rebuild";
/// Annotation of a cluster: the stage of its rebuild, as JSON.
pub(crate) const REBUILD_STATE: &str = "rivven.io/rebuild-state";
/// Annotation of a cluster: what its rebuilds could not restore and what its proxy found lost, one line each.
pub(crate) const RECORDS_LOST: &str = "rivven.io/records-lost";
/// Annotation of a cluster: the hashes of the proxy's losses that were added to [`RECORDS_LOST`].
pub(crate) const LOSSES_SEEN: &str = "rivven.io/losses-seen";
/// Annotation of a claim: its volume may have aborted records, which only the proxy hides.
pub(crate) const ABORTED_RECORDS: &str = "rivven.io/aborted-records";
/// Annotation of a connect: the records that retention deleted before its sinks delivered them.
pub(crate) const UNDELIVERED: &str = "rivven.io/undelivered";
/// Label: the restore an object belongs to.
pub const RESTORE: &str = "rivven.io/restore";
/// Annotation of a restore: its result, as JSON.
pub const LAST_RESTORE: &str = "rivven.io/last-restore";
/// Annotation of a backup's CronJob: the time at which its schedule was set.
pub const SINCE: &str = "rivven.io/since";

/// Client protocol.
pub const CLIENT_PORT: u16 = 9292;
/// Broker to broker.
pub const CLUSTER_PORT: u16 = 9393;
/// Health, metrics and admin over HTTP.
pub const API_PORT: u16 = 9090;
/// Progress of a backup or a restore, over HTTP.
pub const PROGRESS_PORT: u16 = 9191;
/// The tunnel of an Istio ambient mesh.
pub const ISTIO_TUNNEL_PORT: u16 = 15008;

/// StatefulSet, and the prefix of the cluster's other names.
pub fn stateful_set(cluster: &str) -> String {
    format!("rivven-{cluster}")
}

/// Pod of a broker; also its node id.
pub fn pod(cluster: &str, ordinal: u32) -> String {
    format!("rivven-{cluster}-{ordinal}")
}

/// A bound for numbers of brokers that are read back from names, annotations and statuses: the
/// operator loops over them. It is above the 99 of a spec, because people can scale a StatefulSet.
pub(crate) const MAX_ORDINALS: u32 = 1000;

/// The ordinal of a broker, by its pod's name.
pub fn ordinal(cluster: &str, pod: &str) -> Option<u32> {
    pod.strip_prefix("rivven-")?
        .strip_prefix(cluster)?
        .strip_prefix('-')?
        .parse()
        .ok()
        .filter(|ordinal| *ordinal < MAX_ORDINALS)
}

/// Volume claim of a broker.
pub fn claim(cluster: &str, ordinal: u32) -> String {
    format!("data-rivven-{cluster}-{ordinal}")
}

/// Job that writes a backup to the volume of a new cluster.
pub fn restore(cluster: &str) -> String {
    format!("rivven-{cluster}-restore")
}

/// Job that tries a changed pod before the only broker stops for it.
pub(crate) fn image_check(cluster: &str) -> String {
    format!("rivven-{cluster}-image")
}

/// Service for clients.
pub fn client_service(cluster: &str) -> String {
    stateful_set(cluster)
}

/// External Service of a broker. Takes at most 59 of the 63 characters of a Service name.
pub fn external_service(cluster: &str, ordinal: u32) -> String {
    format!("{}-ext", pod(cluster, ordinal))
}

/// Returns the ordinal of a broker from the name of its external Service.
pub fn external_ordinal(cluster: &str, service: &str) -> Option<u32> {
    ordinal(cluster, service.strip_suffix("-ext")?)
}

/// Service that gives each broker its DNS name.
pub fn headless_service(cluster: &str) -> String {
    format!("rivven-{cluster}-headless")
}

/// Configuration file of the brokers.
pub fn config_map(cluster: &str) -> String {
    format!("rivven-{cluster}-config")
}

/// Disruption budget.
pub fn disruption_budget(cluster: &str) -> String {
    format!("rivven-{cluster}-pdb")
}

/// `ServiceMonitor` of the brokers.
pub fn service_monitor(cluster: &str) -> String {
    stateful_set(cluster)
}

/// Network policy.
pub fn network_policy(cluster: &str) -> String {
    stateful_set(cluster)
}

/// Ingress for the HTTP API.
pub fn ingress(cluster: &str) -> String {
    stateful_set(cluster)
}

/// Secret with the token of the admin API.
pub fn auth_secret(cluster: &str) -> String {
    format!("rivven-{cluster}-auth")
}

/// The Secret with the logins and rules that the proxy enforces.
pub(crate) fn access_secret(cluster: &str) -> String {
    format!("rivven-{cluster}-access")
}

/// The Secret of a user.
pub(crate) fn user_secret(user: &str) -> String {
    format!("rivven-{user}-user")
}

/// Where clients inside Kubernetes connect, as `HOST:PORT`.
pub(crate) fn client_address(cluster: &str, namespace: &str, domain: &str) -> String {
    format!(
        "{}.{namespace}.svc.{domain}:{CLIENT_PORT}",
        client_service(cluster)
    )
}

/// Lookup key for the hash of the users file in a Secret.
pub fn users_file(secret: &str) -> String {
    format!("{secret}/{USERS_KEY}")
}

/// Certificate that is requested from cert-manager.
pub fn certificate(cluster: &str) -> String {
    stateful_set(cluster)
}

/// Secret that cert-manager puts the certificate into.
pub fn certificate_secret(cluster: &str) -> String {
    format!("rivven-{cluster}-tls")
}

/// Returns true if `object` names a watched object of the cluster, which has at most 99 brokers.
pub fn is_of_cluster(cluster: &str, object: &str) -> bool {
    let external = external_ordinal(cluster, object)
        .is_some_and(|nth| nth < 99 && external_service(cluster, nth) == object);
    external
        || [
            stateful_set(cluster),
            headless_service(cluster),
            config_map(cluster),
            disruption_budget(cluster),
            restore(cluster),
            image_check(cluster),
        ]
        .iter()
        .any(|name| name == object)
}

/// DNS name of a broker.
pub fn host(cluster: &str, namespace: &str, ordinal: u32, domain: &str) -> String {
    format!(
        "{}.{}.{namespace}.svc.{domain}",
        pod(cluster, ordinal),
        headless_service(cluster)
    )
}

/// Appends a dot to the FQDN of a Service or pod. Otherwise a resolver would try its search domains
/// while the name is briefly missing, and their owner could receive the brokers' token.
pub fn dialled(host: &str) -> String {
    let is_fqdn = host.contains(".svc.") && !host.ends_with('.');
    if is_fqdn {
        format!("{host}.")
    } else {
        host.to_owned()
    }
}

/// URL at which the other brokers reach the HTTP API of a broker.
pub fn api_url(cluster: &str, namespace: &str, ordinal: u32, domain: &str, tls: bool) -> String {
    let scheme = if tls { "https" } else { "http" };
    format!(
        "{scheme}://{}:{API_PORT}",
        host(cluster, namespace, ordinal, domain)
    )
}

/// Returns the ordinal of the cluster's broker that has this API URL, if any.
pub fn ordinal_at(cluster: &str, namespace: &str, url: &str, domain: &str) -> Option<u32> {
    let (scheme, rest) = url.split_once("://")?;
    let found = ordinal(cluster, rest.split(['.', ':']).next()?)?;
    (api_url(cluster, namespace, found, domain, scheme == "https") == url).then_some(found)
}

fn select(app: &str, instance: &str, component: &str) -> BTreeMap<String, String> {
    [
        ("app.kubernetes.io/name", app),
        ("app.kubernetes.io/instance", instance),
        ("app.kubernetes.io/component", component),
    ]
    .into_iter()
    .map(|(key, value)| (key.to_owned(), value.to_owned()))
    .collect()
}

/// Adds the managed-by and owner labels to a selector.
fn owned(
    mut selector: BTreeMap<String, String>,
    key: &str,
    owner: &str,
) -> BTreeMap<String, String> {
    selector.insert(MANAGED_BY.0.to_owned(), MANAGED_BY.1.to_owned());
    selector.insert(key.to_owned(), owner.to_owned());
    selector
}

/// Pod selector for the brokers of a cluster.
pub fn selector(cluster: &str) -> BTreeMap<String, String> {
    select("rivven", cluster, "broker")
}

/// Labels of every object of a cluster.
pub fn labels(cluster: &str) -> BTreeMap<String, String> {
    owned(selector(cluster), CLUSTER, cluster)
}

/// Labels of the Job that writes a backup to the volume of a cluster, and of its pods.
pub fn restore_labels(cluster: &str) -> BTreeMap<String, String> {
    owned(
        select("rivven-backup", cluster, "restore"),
        CLUSTER,
        cluster,
    )
}

/// Labels of the image check Job and its pod. No Service or disruption budget selects them.
pub(crate) fn image_check_labels(cluster: &str) -> BTreeMap<String, String> {
    owned(
        select("rivven-image-check", cluster, "image-check"),
        CLUSTER,
        cluster,
    )
}

/// Service, `ServiceMonitor` and first worker of a connect, and the prefix of its other names.
pub fn connect(connect: &str) -> String {
    format!("rivven-connect-{connect}")
}

/// Deployment or Job of a worker, and the Secret of its variables.
pub fn worker(connect: &str, index: u32) -> String {
    if index == 0 {
        self::connect(connect)
    } else {
        format!("rivven-connect-{connect}-w{index}")
    }
}

/// Returns true if `name` names a worker of the connect.
pub fn is_worker(connect: &str, name: &str) -> bool {
    let rest = name.strip_prefix(&self::connect(connect));
    rest.is_some_and(|rest| {
        rest.is_empty()
            || rest
                .strip_prefix("-w")
                .is_some_and(|nth| nth.parse::<u32>().is_ok())
    })
}

/// Returns true if `object` names a watched object of the connect.
pub fn is_of_connect(connect: &str, object: &str) -> bool {
    let nth = object
        .strip_prefix(&self::connect(connect))
        .and_then(|rest| rest.strip_prefix("-w")?.parse().ok());
    object == self::connect(connect)
        || object == connect_config(connect)
        || object == connect_check(connect)
        || nth.is_some_and(|nth| nth > 0 && worker(connect, nth) == object)
}

/// ConfigMap with the workers' configuration files.
pub fn connect_config(connect: &str) -> String {
    format!("rivven-connect-{connect}-config")
}

/// Job that tries changed pod settings before the workers stop for them.
pub(crate) fn connect_check(connect: &str) -> String {
    format!("rivven-connect-{connect}-check")
}

/// Labels of that Job and its pod. No Service selects them.
pub(crate) fn connect_check_labels(connect: &str) -> BTreeMap<String, String> {
    owned(
        select("rivven-pod-check", connect, "pod-check"),
        CONNECT,
        connect,
    )
}

/// Secret that cert-manager puts the workers' client certificate into.
pub(crate) fn connect_certificate_secret(connect: &str) -> String {
    format!("rivven-connect-{connect}-tls")
}

/// Pod selector for the workers of a connect.
pub fn connect_selector(connect: &str) -> BTreeMap<String, String> {
    select("rivven-connect", connect, "worker")
}

/// Labels of every object of a connect.
pub fn connect_labels(connect: &str) -> BTreeMap<String, String> {
    owned(connect_selector(connect), CONNECT, connect)
}

/// CronJob of a backup, and the Job of its first run.
pub fn backup(backup: &str) -> String {
    format!("rivven-backup-{backup}")
}

/// Labels of every object of a backup.
pub fn backup_labels(backup: &str) -> BTreeMap<String, String> {
    owned(select("rivven-backup", backup, "backup"), BACKUP, backup)
}

/// Labels of the pod of a continuous backup.
pub(crate) fn follower_labels(backup: &str) -> BTreeMap<String, String> {
    owned(select("rivven-backup", backup, "follower"), BACKUP, backup)
}

/// Job of a restore into a running cluster.
pub fn publish(restore: &str) -> String {
    format!("rivven-restore-{restore}")
}

/// Labels of that Job and of its pods.
pub fn publish_labels(restore: &str) -> BTreeMap<String, String> {
    owned(
        select("rivven-backup", restore, "publish"),
        RESTORE,
        restore,
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_fqdn_gets_a_trailing_dot() {
        assert_eq!(
            dialled(&host("x", "ns", 0, "example.org")),
            "rivven-x-0.rivven-x-headless.ns.svc.example.org."
        );
        for other in [
            "rivven-x",
            "rivven-x.ns.svc",
            "10.0.0.1",
            "fd00::1",
            "x.ns.svc.cluster.local.",
        ] {
            assert_eq!(dialled(other), other);
        }
    }
}
