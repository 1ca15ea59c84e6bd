//! Names, labels and ports, in one place. Annotations are in `crate::annotations`.

use std::collections::BTreeMap;

use crate::annotations::RESTARTED_AT;

/// Prefix of the operator's labels and annotations.
pub const PREFIX: &str = "rivven.io/";
/// Label: the cluster an object belongs to.
pub const CLUSTER: &str = "rivven.io/cluster";
/// Label on claims and on the StatefulSet: the uid of the cluster, which proves ownership.
pub const CLUSTER_UID: &str = "rivven.io/cluster-uid";
/// Label on the temporary cluster of a rehearsal: the name of the live cluster.
pub const REHEARSAL_OF: &str = "rivven.io/rehearsal-of";
/// Label and value by which watches find the operator's objects.
pub const MANAGED_BY: (&str, &str) = ("app.kubernetes.io/managed-by", "rivven-operator");
/// Label and value of the operator's pods, which the brokers' network policy admits.
pub const OPERATOR: (&str, &str) = ("rivven.io/operator", "true");
/// Finalizer of every kind.
pub const FINALIZER: &str = "rivven.io/finalizer";
/// Key of a Secret with users: the file that brokers read.
pub const USERS_KEY: &str = "users.yaml";
/// Key of the operator's username in the users Secret and in `rivven-{name}-auth`, named as in
/// `kubernetes.io/basic-auth`.
pub const USERNAME_KEY: &str = "username";
/// See [`USERNAME_KEY`].
pub const PASSWORD_KEY: &str = "password";
/// Key in the ConfigMap: the access rules of all topics.
pub(crate) const ACLS_KEY: &str = "acls.yaml";
/// Key in the ConfigMap: `true` if no broker may start on a blank volume.
pub(crate) const EXPECTS_RECORDS_KEY: &str = "expects-records";
/// Key of the admin token in Secret `rivven-{name}-auth`.
pub const TOKEN_KEY: &str = "token";
/// Key in the ConfigMap: the brokers' certificate, without the private key.
pub const CERTIFICATE_KEY: &str = "tls.crt";
/// Key in the ConfigMap: the CA certificates that brokers trust.
pub const AUTHORITIES_KEY: &str = "ca.crt";
/// Key in the ConfigMap and in a user's Secret: the name to verify, if the certificate lacks the usual one.
pub const SERVER_NAME_KEY: &str = "server-name";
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
/// The container that logs in for the released worker.
pub(crate) const FORWARDER_CONTAINER: &str = "forwarder";
/// Every container of the operator, in any pod.
pub(crate) const CONTAINERS: [&str; 5] = [
    CONTAINER,
    PROXY_CONTAINER,
    TRIMMER_CONTAINER,
    CHECK_CONTAINER,
    FORWARDER_CONTAINER,
];
/// Every volume of the operator, in any pod.
pub(crate) const VOLUMES: [&str; 15] = [
    "access",
    "archives",
    "client-ca",
    "config",
    "data",
    "launcher",
    "login",
    "rbac",
    "replayed",
    "rivven-limits",
    "rivven-voucher",
    "store",
    "tls",
    "tls-state",
    "users",
];
/// Key of the access Secret: the policy that the proxy enforces.
pub(crate) const ACCESS_KEY: &str = "access.json";
/// Label: the connect an object belongs to.
pub const CONNECT: &str = "rivven.io/connect";
/// Label: the number of a worker.
pub const WORKER: &str = "rivven.io/worker";
/// Key in a worker's Secret: the salt for the hash of the variables. Not a variable itself.
pub(crate) const SALT_KEY: &str = "salt";

/// Label: the backup an object belongs to.
pub const BACKUP: &str = "rivven.io/backup";
/// Label of a follower's pod: the hash of the name of its archive's claim.
pub(crate) const ARCHIVE_CLAIM: &str = "rivven.io/archive-claim";
/// The end of the value of the annotation `rivven.io/restored` if the backup had no records.
pub(crate) const NO_RECORDS: &str = " (no records)";
/// In the value of the annotation `rivven.io/restored`, before the description of what the backup lacked.
pub(crate) const WITHOUT: &str = " without ";
/// Label: the restore an object belongs to.
pub const RESTORE: &str = "rivven.io/restore";

/// Client protocol.
pub const CLIENT_PORT: u16 = 9292;
/// Broker to broker.
pub const CLUSTER_PORT: u16 = 9393;
/// Health, metrics and admin over HTTP.
pub const API_PORT: u16 = 9090;
/// Progress of a backup or a restore, over HTTP.
pub const PROGRESS_PORT: u16 = 9191;
/// The tunnel of an Istio ambient mesh.
pub(crate) const ISTIO_TUNNEL_PORT: u16 = 15008;

/// Whether a text has only the characters of a DNS label, and no `-` at either end.
pub fn is_dns_label(text: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    !text.is_empty() && text.chars().all(is_allowed) && text.trim_matches('-') == text
}

/// Whether a Kubernetes object can have this name.
pub fn is_valid(name: &str) -> bool {
    name.len() <= 253 && name.split('.').all(is_dns_label)
}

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
pub(crate) fn client_service(cluster: &str) -> String {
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
pub(crate) fn disruption_budget(cluster: &str) -> String {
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
pub fn user_secret(user: &str) -> String {
    format!("rivven-{user}-user")
}

/// Where clients inside Kubernetes connect, as `HOST:PORT`.
pub(crate) fn client_address(cluster: &str, namespace: &str, domain: &str) -> String {
    format!(
        "{}.{namespace}.svc.{domain}:{CLIENT_PORT}",
        client_service(cluster)
    )
}

/// The command that restarts the brokers of a cluster.
pub(crate) fn restart_command(namespace: &str, cluster: &str) -> String {
    let when = r#""$(date)""#;
    format!(
        "kubectl annotate rivvencluster {cluster} --namespace {namespace} --overwrite {RESTARTED_AT}={when}"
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

/// How the name of [`generated_ca`] ends.
pub(crate) const GENERATED_CA_SUFFIX: &str = "-generated-ca";

/// Secret with the CA that the operator creates for a cluster, and its key.
pub(crate) fn generated_ca(cluster: &str) -> String {
    format!("rivven-{cluster}{GENERATED_CA_SUFFIX}")
}

/// Secret with the brokers' certificate from that CA.
pub(crate) fn generated_certificate(cluster: &str) -> String {
    format!("rivven-{cluster}-generated-tls")
}

/// Labels of these two Secrets. They lack the label by which the manual deletes objects after a restore.
pub(crate) fn generated_labels(cluster: &str) -> BTreeMap<String, String> {
    owned(BTreeMap::new(), CLUSTER, cluster)
}

/// Secret that cert-manager puts the certificate into.
pub fn certificate_secret(cluster: &str) -> String {
    format!("rivven-{cluster}-tls")
}

/// Returns true if `object` names a watched object of the cluster, which has at most 99 brokers.
pub(crate) fn is_of_cluster(cluster: &str, object: &str) -> bool {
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
pub(crate) fn ordinal_at(cluster: &str, namespace: &str, url: &str, domain: &str) -> Option<u32> {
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
pub(crate) fn restore_labels(cluster: &str) -> BTreeMap<String, String> {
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
pub(crate) fn is_of_connect(connect: &str, object: &str) -> bool {
    let nth = object
        .strip_prefix(&self::connect(connect))
        .and_then(|rest| rest.strip_prefix("-w")?.parse().ok());
    object == self::connect(connect)
        || object == connect_config(connect)
        || object == connect_check(connect)
        || object == connect_validation(connect)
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

/// Job in which the bundled worker validates changed connectors.
pub(crate) fn connect_validation(connect: &str) -> String {
    format!("rivven-connect-{connect}-valid")
}

/// Key of the accepted spec in the ConfigMap of a connect.
pub(crate) const ACCEPTED_KEY: &str = "accepted.json";

/// Secret that cert-manager puts the workers' client certificate into.
pub(crate) fn connect_certificate_secret(connect: &str) -> String {
    format!("rivven-connect-{connect}-tls")
}

/// Pod selector for the workers of a connect.
pub fn connect_selector(connect: &str) -> BTreeMap<String, String> {
    select("rivven-connect", connect, "worker")
}

/// Labels of every object of a connect.
pub(crate) fn connect_labels(connect: &str) -> BTreeMap<String, String> {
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
pub(crate) fn publish_labels(restore: &str) -> BTreeMap<String, String> {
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
