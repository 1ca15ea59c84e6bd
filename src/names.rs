//! Names, labels and ports, in one place.

use std::collections::BTreeMap;

/// What the operator's own labels and annotations begin with.
pub const PREFIX: &str = "rivven.io/";
/// Label: the cluster an object belongs to.
pub const CLUSTER: &str = "rivven.io/cluster";
/// Label on claims and on the StatefulSet: the uid of the cluster, which proves whose they are.
pub const CLUSTER_UID: &str = "rivven.io/cluster-uid";
/// Label and value by which watches find the operator's objects.
pub const MANAGED_BY: (&str, &str) = ("app.kubernetes.io/managed-by", "rivven-operator");
/// Label and value of the operator's own pods, by which brokers let them in.
pub const OPERATOR: (&str, &str) = ("rivven.io/operator", "true");
/// Annotation of the StatefulSet: the spec that is in force, as JSON.
pub const ACCEPTED_SPEC: &str = "rivven.io/accepted-spec";
/// Annotation of the StatefulSet: the last spec that every broker ran well on, as JSON.
pub const PROVEN_SPEC: &str = "rivven.io/proven-spec";
/// Annotation of the StatefulSet: which template's rollout was halted, and why, as JSON.
pub const HALTED: &str = "rivven.io/halted";
/// Annotation of a cluster: another value restarts every broker, in order.
pub const RESTARTED_AT: &str = "rivven.io/restarted-at";
/// Annotation of a pod that asks for its restart, in order.
pub const RESTART: &str = "rivven.io/restart";
/// Annotation of a cluster: the version that may be taken although it is older or skips a minor
/// release.
pub const FORCE_VERSION: &str = "rivven.io/force-version";
/// Annotation of a cluster, with the value of [`RESTARTED_AT`], or of a pod beside [`RESTART`]: this
/// restart ignores maintenance windows.
pub const RESTART_NOW: &str = "rivven.io/restart-now";
/// Annotation of a cluster: the image that the broker may get without a check.
pub(crate) const SKIP_IMAGE_CHECK: &str = "rivven.io/skip-image-check";
/// Annotation of a cluster: what its canary topic shows, as JSON.
pub(crate) const CANARY: &str = "rivven.io/canary";
/// Annotation of the StatefulSet: the version before an upgrade, until a container of the new one
/// has started, as JSON.
pub(crate) const UPGRADE_FROM: &str = "rivven.io/upgrade-from";
/// Annotation of a claim: the size in bytes that the operator asked for last.
pub const ASKED: &str = "rivven.io/asked-bytes";
/// Annotation of a claim: when the operator asked for that.
pub const ASKED_AT: &str = "rivven.io/asked-at";
/// Annotation of a claim: how large, in bytes, the volumes of the cluster were to become when one
/// was too full.
pub const GROWS_TO: &str = "rivven.io/grows-to-bytes";
/// Finalizer of every kind.
pub const FINALIZER: &str = "rivven.io/finalizer";
/// Annotation of a cluster: its own uid, once its brokers were one cluster.
pub const FORMED: &str = "rivven.io/formed";
/// Annotation of a cluster: which replicas are on the move.
pub const MOVES: &str = "rivven.io/moves";
/// Annotation of a claim: since when its broker, which is to leave, has held no replica.
pub const EMPTY_SINCE: &str = "rivven.io/empty-since";
/// Annotation of a claim: for which backup the volume was made, until all of that is on it.
pub const RESTORING: &str = "rivven.io/restoring";
/// Annotation of a cluster that lets it take over the volumes of one that is gone.
pub const ADOPT_VOLUMES: &str = "rivven.io/adopt-volumes";
/// Annotation of a topic: the uid of the cluster on which this object made or adopted its topic.
pub const TOPIC_MARK: &str = "rivven.io/topic-cluster-uid";
/// Annotation of a topic: when its broker made it, in milliseconds since 1970 by the broker's
/// clock. What it holds from before is another topic's.
pub const TOPIC_MADE_AT: &str = "rivven.io/topic-made-at";
/// Annotation of a cluster whose client port is open to no other namespace that its spec does not
/// name. Of one that was made before that was so, clients may be anywhere.
pub const CLIENTS: &str = "rivven.io/clients";
/// Annotations of custom resources that must outlive whatever becomes of their metadata, which is
/// their users': the status has a copy (`observe::memory`).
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
/// Annotation of a topic that lets it take over a topic it did not make.
pub const ADOPT_TOPIC: &str = "rivven.io/adopt";
/// Annotation of a cluster: the only topics, separated by commas, that objects of other namespaces may
/// take over.
pub const ADOPTABLE_TOPICS: &str = "rivven.io/adoptable-topics";
/// Annotation of an object: which of its annotations are the spec's. One that is taken out there is
/// taken off here.
pub const ANNOTATIONS: &str = "rivven.io/annotations";
/// Annotation of an object: the same for its labels.
pub const LABELS: &str = "rivven.io/labels";
/// Annotation of a broker's pod: the hash of the rules of who may do what that it was started with.
pub const RULES: &str = "rivven.io/rules-hash";
/// Annotation of a broker's pod: up to which record of its write-ahead log everything is in the
/// segments.
pub const REPLAYED: &str = "rivven.io/replayed-lsn";
/// Annotation of a broker's pod: the hash of the file of users that it was started with.
pub const USERS: &str = "rivven.io/users-hash";
/// Key of a Secret with users: the file that brokers read.
pub const USERS_KEY: &str = "users.yaml";
/// Keys of the operator's own login, in that Secret and in `rivven-{name}-auth`: as in a Secret of
/// type `kubernetes.io/basic-auth`.
pub const USERNAME_KEY: &str = "username";
/// See [`USERNAME_KEY`].
pub const PASSWORD_KEY: &str = "password";
/// Key in the ConfigMap: the access rules of all topics.
pub const ACLS_KEY: &str = "acls.yaml";
/// Key of the admin token in Secret `rivven-{name}-auth`.
pub const TOKEN_KEY: &str = "token";
/// Annotation of the brokers' pods: which certificate they were started with.
pub const CERTIFICATE_HASH: &str = "rivven.io/certificate-hash";
/// Key in the ConfigMap: the certificate that brokers show, without its key.
pub const CERTIFICATE_KEY: &str = "tls.crt";
/// Key in the ConfigMap: whom brokers believe.
pub const AUTHORITIES_KEY: &str = "ca.crt";
/// Label of every namespace: its name.
pub const NAMESPACE: &str = "kubernetes.io/metadata.name";
/// Every namespace, in `spec.allowedNamespaces`.
pub const EVERY_NAMESPACE: &str = "*";
/// Name of the brokers' container.
pub const CONTAINER: &str = "rivven";

/// Label: the connect an object belongs to.
pub const CONNECT: &str = "rivven.io/connect";
/// Label: the number of a worker.
pub const WORKER: &str = "rivven.io/worker";
/// Annotation of a worker's pod: which connectors it runs.
pub const CONNECTORS: &str = "rivven.io/connectors";
/// Annotation of a worker's pod: hash of the template that it was made from. Annotation of an
/// object that makes pods: hash of their template as it was desired when the object was last
/// written.
pub const TEMPLATE: &str = "rivven.io/template";
/// Annotation of an object that makes pods: which labels and annotations of their template are the
/// spec's.
pub const POD_METADATA: &str = "rivven.io/pod-metadata";
/// Annotation of a worker's pod: salted hash of the secrets that it takes from the environment.
pub const SECRETS: &str = "rivven.io/secrets";
/// Annotation of a connect's ConfigMap, the ledger: which worker may run which connectors, as JSON.
pub const PLACEMENT: &str = "rivven.io/placement";
/// Annotation of the ConfigMap of a cluster or a connect: which of the other objects that no watch
/// shows were made. So they are found when they are not wanted any more.
pub const UNWATCHED: &str = "rivven.io/unwatched";
/// Annotation of the ConfigMap of a cluster: what others wrote on the StatefulSet, from when it is to
/// be replaced until it has been, as JSON.
pub const REPLACED: &str = "rivven.io/replaced";
/// Annotation of a worker's Job: hash of what the spec said of its source.
pub const SOURCE: &str = "rivven.io/source";
/// Key of a worker's Secret that is no variable: what the hash of the variables is salted with.
pub const SALT_KEY: &str = "salt";

/// Annotation of a Service: its `loadBalancerSourceRanges` come from the spec. Ranges that somebody
/// else set are never removed.
pub(crate) const SOURCE_RANGES: &str = "rivven.io/source-ranges";

/// Label: the backup an object belongs to.
pub const BACKUP: &str = "rivven.io/backup";
/// Annotation of a backup: what became of the last one that succeeded, as JSON.
pub const LAST_BACKUP: &str = "rivven.io/last-backup";
/// Annotation of a backup: the protected restore points that may expire, separated by commas.
pub(crate) const CONFIRM_LOSS: &str = "rivven.io/confirm-loss";
/// Label: the restore an object belongs to.
pub const RESTORE: &str = "rivven.io/restore";
/// Annotation of a restore: what was done, as JSON.
pub const LAST_RESTORE: &str = "rivven.io/last-restore";
/// Annotation of a backup's CronJob: since when it has had its schedule.
pub const SINCE: &str = "rivven.io/since";

/// Client protocol.
pub const CLIENT_PORT: u16 = 9292;
/// Broker to broker.
pub const CLUSTER_PORT: u16 = 9393;
/// Health, metrics and admin over HTTP.
pub const API_PORT: u16 = 9090;
/// How far a backup or a restore is, over HTTP.
pub const PROGRESS_PORT: u16 = 9191;
/// The tunnel of an Istio ambient mesh.
pub const ISTIO_TUNNEL_PORT: u16 = 15008;

/// StatefulSet, and the stem of every name.
pub fn stateful_set(cluster: &str) -> String {
    format!("rivven-{cluster}")
}

/// Pod of a broker; also its node id.
pub fn pod(cluster: &str, ordinal: u32) -> String {
    format!("rivven-{cluster}-{ordinal}")
}

/// A bound for numbers of brokers that are read back from names, annotations and statuses: the
/// operator loops over them. It is above the 99 of a spec, because people can scale a StatefulSet.
pub(crate) const MOST_ORDINALS: u32 = 1000;

/// The ordinal of a broker, by its pod's name.
pub fn ordinal(cluster: &str, pod: &str) -> Option<u32> {
    pod.strip_prefix("rivven-")?
        .strip_prefix(cluster)?
        .strip_prefix('-')?
        .parse()
        .ok()
        .filter(|ordinal| *ordinal < MOST_ORDINALS)
}

/// Volume claim of a broker.
pub fn claim(cluster: &str, ordinal: u32) -> String {
    format!("data-rivven-{cluster}-{ordinal}")
}

/// Job that writes a backup to the volume of a new cluster.
pub fn restore(cluster: &str) -> String {
    format!("rivven-{cluster}-restore")
}

/// Job that runs a new image before the only broker stops for it.
pub(crate) fn image_check(cluster: &str) -> String {
    format!("rivven-{cluster}-image")
}

/// Service for clients.
pub fn client_service(cluster: &str) -> String {
    stateful_set(cluster)
}

/// Service of a broker for clients from outside. With the longest name of a cluster and two digits
/// it has 59 of the 63 characters that the name of a Service may have.
pub fn external_service(cluster: &str, ordinal: u32) -> String {
    format!("{}-ext", pod(cluster, ordinal))
}

/// The ordinal of the broker that such a Service is of.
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

/// What Prometheus finds the brokers by.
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

/// The file of users in a Secret, as its hash is found by.
pub fn users_file(secret: &str) -> String {
    format!("{secret}/{USERS_KEY}")
}

/// Certificate that is asked of cert-manager.
pub fn certificate(cluster: &str) -> String {
    stateful_set(cluster)
}

/// Secret that cert-manager puts the certificate into.
pub fn certificate_secret(cluster: &str) -> String {
    format!("rivven-{cluster}-tls")
}

/// Whether the operator makes a watched object of this name for a cluster. A cluster has at most 99
/// brokers.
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

/// A host as it is dialled: the full name of a Service or pod ends with a dot, so that no resolver
/// looks for it in other domains when it is missing for a moment. Their owner might answer, and
/// would be told the brokers' token.
pub fn dialled(host: &str) -> String {
    let is_full = host.contains(".svc.") && !host.ends_with('.');
    if is_full {
        format!("{host}.")
    } else {
        host.to_owned()
    }
}

/// Where the other brokers reach the HTTP API of a broker.
pub fn api_url(cluster: &str, namespace: &str, ordinal: u32, domain: &str, tls: bool) -> String {
    let scheme = if tls { "https" } else { "http" };
    format!(
        "{scheme}://{}:{API_PORT}",
        host(cluster, namespace, ordinal, domain)
    )
}

/// The broker of the cluster that is reached at a URL, if any.
pub fn ordinal_at(cluster: &str, namespace: &str, url: &str, domain: &str) -> Option<u32> {
    let (scheme, rest) = url.split_once("://")?;
    let found = ordinal(cluster, rest.split(['.', ':']).next()?)?;
    (api_url(cluster, namespace, found, domain, scheme == "https") == url).then_some(found)
}

/// What selects pods: the program, whose it is, and its part.
fn select(program: &str, instance: &str, component: &str) -> BTreeMap<String, String> {
    [
        ("app.kubernetes.io/name", program),
        ("app.kubernetes.io/instance", instance),
        ("app.kubernetes.io/component", component),
    ]
    .into_iter()
    .map(|(key, value)| (key.to_owned(), value.to_owned()))
    .collect()
}

/// The labels of an object that the operator makes: what selects pods, and whose it is.
fn owned(
    mut selector: BTreeMap<String, String>,
    key: &str,
    owner: &str,
) -> BTreeMap<String, String> {
    selector.insert(MANAGED_BY.0.to_owned(), MANAGED_BY.1.to_owned());
    selector.insert(key.to_owned(), owner.to_owned());
    selector
}

/// What selects the brokers of a cluster.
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

/// Labels of the Job that checks an image, and of its pod. No Service or disruption budget selects them.
pub(crate) fn image_check_labels(cluster: &str) -> BTreeMap<String, String> {
    owned(
        select("rivven-image-check", cluster, "image-check"),
        CLUSTER,
        cluster,
    )
}

/// The stem of the names of a connect, its Service, its `ServiceMonitor` and its first worker.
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

/// Whether this is the name of a worker of the connect.
pub fn is_worker(connect: &str, name: &str) -> bool {
    let rest = name.strip_prefix(&self::connect(connect));
    rest.is_some_and(|rest| {
        rest.is_empty()
            || rest
                .strip_prefix("-w")
                .is_some_and(|nth| nth.parse::<u32>().is_ok())
    })
}

/// Whether the operator makes a watched object of this name for a connect.
pub fn is_of_connect(connect: &str, object: &str) -> bool {
    let nth = object
        .strip_prefix(&self::connect(connect))
        .and_then(|rest| rest.strip_prefix("-w")?.parse().ok());
    object == self::connect(connect)
        || object == connect_config(connect)
        || nth.is_some_and(|nth| nth > 0 && worker(connect, nth) == object)
}

/// The workers' files.
pub fn connect_config(connect: &str) -> String {
    format!("rivven-connect-{connect}-config")
}

/// What selects the workers of a connect.
pub fn connect_selector(connect: &str) -> BTreeMap<String, String> {
    select("rivven-connect", connect, "worker")
}

/// Labels of every object of a connect.
pub fn connect_labels(connect: &str) -> BTreeMap<String, String> {
    owned(connect_selector(connect), CONNECT, connect)
}

/// CronJob of a backup, and the Job of its first one.
pub fn backup(backup: &str) -> String {
    format!("rivven-backup-{backup}")
}

/// Labels of every object of a backup.
pub fn backup_labels(backup: &str) -> BTreeMap<String, String> {
    owned(select("rivven-backup", backup, "backup"), BACKUP, backup)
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
    fn only_full_names_are_dialled_with_a_dot_at_the_end() {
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
