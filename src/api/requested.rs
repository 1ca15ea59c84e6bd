//! Validates specs and converts them to the plain values that the planners need.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::{EnvVar, ResourceRequirements};
use kube::ResourceExt;
use rivven_contract::versions::NEWEST;
use rivven_fsm::cluster;
use rivven_fsm::topic::Inherited;
use rivven_fsm::window::Window;
use rivven_fsm::{schedule, topic};
use serde_json::Value;

use super::backup::RivvenBackupSpec;
use super::cluster::{
    ExternalAccessSpec, ExternalAccessType, MaintenanceWindow, RivvenCluster, RivvenClusterSpec,
};
use super::common::release;
use super::connect::RivvenConnectSpec;
use super::metadata::{annotation_problems, is_label_value, is_own, label_problems};
use super::pod_template::PodTemplate;
use super::pods::{PodFields, resource_problems};
use super::quantity::bytes;
use super::restore::RivvenRestoreSpec;
use super::security::{AuthMechanism, named_ca};
use super::topic::{CleanupPolicy, RivvenTopic};
use crate::broker::topic_config;

/// Prefix of the variables that configure brokers. The operator's own set varies by version.
const RESERVED_ENV: [&str; 1] = ["RIVVEN_"];
/// Prefixes of the variables that pass connector secrets to workers.
const RESERVED_WORKER_ENV: [&str; 2] = ["SOURCE_KEY_", "SINK_KEY_"];
/// `rivven-{name}-{hash}` must fit in a label value of 63 characters.
const CLUSTER_NAME_LIMIT: usize = 45;
/// `rivven-connect-{name}-w99` must fit in a label value and in a Service name.
const CONNECT_NAME_LIMIT: usize = 42;
/// `rivven-backup-{name}` must fit in a CronJob name of 52 characters.
const BACKUP_NAME_LIMIT: usize = 38;
/// `rivven-restore-{name}` must leave room for the suffix of the Job's pods.
const RESTORE_NAME_LIMIT: usize = 42;

impl RivvenClusterSpec {
    /// Returns the requested values and the validation problems.
    #[allow(
        clippy::too_many_lines,
        reason = "a list of what can be wrong with a spec"
    )]
    pub fn requested(&self, name: &str) -> cluster::RequestedSpec {
        let mut problems = name_problems("cluster", name, CLUSTER_NAME_LIMIT);
        problems.extend(named_ca(self));
        if !is_tag(&self.version) {
            problems.push(format!(
                "version: {:?} is not a valid image tag; use a value such as {NEWEST}",
                self.version
            ));
        }
        if !(1..=99).contains(&self.replicas) {
            problems.push(format!(
                "replicas: {} is not between 1 and 99",
                self.replicas
            ));
        }
        if !(30..=3600).contains(&self.termination_grace_period_seconds) {
            problems.push(format!(
                "terminationGracePeriodSeconds: {} is not between 30 and 3600",
                self.termination_grace_period_seconds
            ));
        }
        let storage_bytes = match bytes(&self.storage.size) {
            Some(0) | None => {
                problems.push(format!(
                    "storage.size: {:?} is not a valid volume size; use a value such as 10Gi",
                    self.storage.size
                ));
                0
            }
            Some(bytes) => bytes,
        };
        problems.extend(self.auto_expand_problems(storage_bytes));
        if self.config.default_replication_factor > self.replicas {
            problems.push(format!(
                "config.defaultReplicationFactor: {} is more than the {} brokers; lower it or add brokers",
                self.config.default_replication_factor, self.replicas
            ));
        }
        if self.config.min_insync_replicas > self.config.default_replication_factor {
            problems.push(format!(
                "config.minInsyncReplicas: {} is more than config.defaultReplicationFactor {}, so no write could succeed; lower it",
                self.config.min_insync_replicas, self.config.default_replication_factor
            ));
        }
        problems.extend(self.tls.problems(self.replicas));
        problems.extend(self.auth_problems());
        problems.extend(
            self.windows()
                .iter()
                .enumerate()
                .filter_map(|(index, window)| {
                    window
                        .problem()
                        .map(|problem| format!("maintenanceWindows[{index}]: {problem}"))
                }),
        );
        problems.extend(self.inherited_metadata.problems());
        problems.extend(self.pod_template.iter().flat_map(PodTemplate::problems));
        problems.extend(label_problems(
            "metrics.serviceMonitorLabels",
            &self.metrics.service_monitor_labels,
        ));
        problems.extend(self.pods().problems());
        for (sidecar, resources) in [
            ("tlsProxy", self.proxy_resources()),
            ("walTrimmer", self.trimmer_resources()),
        ] {
            let own = resource_problems(resources).into_iter();
            problems.extend(own.map(|problem| format!("sidecars.{sidecar}.{problem}")));
        }
        problems.extend(self.external_problems());
        if let Some(from) = &self.restore_from {
            let own = from
                .inherited_metadata
                .problems()
                .into_iter()
                .chain(from.pod_template.iter().flat_map(PodTemplate::problems))
                .chain(until_problem(from.until.as_deref(), from.point.as_deref()));
            problems.extend(own.map(|problem| format!("restoreFrom.{problem}")));
        }
        problems.extend(reserved_variables(&self.env, &RESERVED_ENV));
        if self.metrics.port != crate::names::API_PORT {
            problems.push(
                "metrics.port: the brokers serve metrics, health and admin on 9090 only; set it to 9090".to_owned(),
            );
        }
        cluster::RequestedSpec {
            replicas: self.replicas,
            version: self.release().to_owned(),
            storage_bytes,
            storage_class: self.storage.storage_class_name.clone(),
            tls: self.tls.enabled,
            auth: self.auth.enabled,
            token: self.auth.mechanism == Some(AuthMechanism::Token),
            problems,
            unsupported: Vec::new(),
        }
    }

    /// Returns the effective Rivven version.
    pub fn release(&self) -> &str {
        release(&self.image, &self.version)
    }

    /// Returns the maintenance windows.
    pub fn windows(&self) -> Vec<Window> {
        let window = |window: &MaintenanceWindow| Window {
            schedule: window.schedule.clone(),
            time_zone: window.time_zone.clone(),
            minutes: window.duration_minutes,
            frees_disk: window.free_disk,
        };
        self.maintenance_windows.iter().map(window).collect()
    }

    /// Returns the settings that must change together with `replicas: 1`.
    pub(crate) fn factors_of_one_broker(&self) -> Vec<&'static str> {
        let factors = [
            (
                self.config.default_replication_factor,
                "config.defaultReplicationFactor: 1",
            ),
            (
                self.config.min_insync_replicas,
                "config.minInsyncReplicas: 1",
            ),
        ];
        let higher = factors.into_iter().filter(|(value, _)| *value > 1);
        higher.map(|(_, edit)| edit).collect()
    }

    /// Compares quantities by value, which CEL rules cannot do on every supported Kubernetes.
    fn auto_expand_problems(&self, storage_bytes: u64) -> Option<String> {
        let auto = self.storage.auto_expand.as_ref()?;
        if !(50..=95).contains(&auto.at_percent) {
            return Some(format!(
                "storage.autoExpand.atPercent: {} is not between 50 and 95",
                auto.at_percent
            ));
        }
        match bytes(&auto.max) {
            None => Some(format!(
                "storage.autoExpand.max: {:?} is not a valid size; use a value such as 100Gi",
                auto.max
            )),
            Some(max) if max < storage_bytes => Some(format!(
                "storage.autoExpand.max: {} is less than storage.size {}; raise it",
                auto.max, self.storage.size
            )),
            Some(_) => None,
        }
    }

    /// Returns the settings for automatic volume expansion.
    pub fn auto_expand(&self) -> Option<cluster::AutoExpand> {
        let auto = self.storage.auto_expand.as_ref()?;
        Some(cluster::AutoExpand {
            at_percent: auto.at_percent,
            max_bytes: bytes(&auto.max)?,
        })
    }

    /// Repeats the CEL rules for `auth`, because those treat a null as set.
    fn auth_problems(&self) -> Vec<String> {
        let auth = &self.auth;
        let missing = [
            (
                auth.mechanism == Some(AuthMechanism::Token) && auth.token_secret_name.is_none(),
                "auth.mechanism: token needs auth.tokenSecretName",
            ),
            (
                auth.enabled
                    && auth.mechanism == Some(AuthMechanism::Mtls)
                    && !(self.tls.enabled && self.tls.client_ca_secret_name.is_some()),
                "auth.mechanism: mtls needs tls.enabled and tls.clientCaSecretName, to verify client certificates",
            ),
            (
                auth.has_rules() && !auth.enabled,
                "auth.rbac: needs auth.enabled, because rules apply to authenticated clients",
            ),
        ];
        missing
            .into_iter()
            .filter(|(missing, _)| *missing)
            .map(|(_, problem)| problem.to_owned())
            .collect()
    }

    fn pods(&self) -> PodFields<'_> {
        PodFields {
            labels: &self.pod_labels,
            annotations: &self.pod_annotations,
            node_selector: &self.node_selector,
            env: &self.env,
            resources: self.resources.as_ref(),
            tolerations: &self.tolerations,
            spread: &self.topology_spread_constraints,
        }
    }

    /// Validates the external Services and the Ingress beyond what the schema can express.
    fn external_problems(&self) -> Vec<String> {
        let mut problems = Vec::new();
        let services = self
            .external_access
            .as_ref()
            .map(|access| ("externalAccess.annotations", &access.annotations));
        let ingress = self
            .ingress
            .as_ref()
            .map(|ingress| ("ingress.annotations", &ingress.annotations));
        for (field, annotations) in [services, ingress].into_iter().flatten() {
            problems.extend(annotation_problems(field, annotations, is_own));
        }
        problems.extend(self.external_access.iter().filter_map(source_range_problem));
        let host = self.ingress.as_ref().map_or("", |ingress| &ingress.host);
        if host.parse::<std::net::IpAddr>().is_ok() {
            problems.push(format!(
                "ingress.host: {host} is an address; an Ingress needs a host name"
            ));
        }
        problems
    }

    pub(crate) fn proxy_resources(&self) -> Option<&ResourceRequirements> {
        self.sidecars
            .as_ref()?
            .tls_proxy
            .as_ref()?
            .resources
            .as_ref()
    }

    pub(crate) fn trimmer_resources(&self) -> Option<&ResourceRequirements> {
        self.sidecars
            .as_ref()?
            .wal_trimmer
            .as_ref()?
            .resources
            .as_ref()
    }

    /// Reports a `storage.size` whose unit was forgotten. It is not refused, because some storage
    /// rounds it up or ignores it.
    pub(crate) fn size_without_unit(&self) -> Option<String> {
        let size = &self.storage.size;
        let is_tiny = size
            .parse::<f64>()
            .is_ok_and(|bytes| bytes > 0.0 && bytes < 1e6);
        is_tiny
            .then(|| format!("storage.size: {size} is {size} bytes; you probably meant {size}Gi"))
    }

    /// Returns true if the brokers need a `ServiceMonitor`.
    pub const fn is_monitored(&self) -> bool {
        self.metrics.enabled && self.metrics.service_monitor
    }

    /// Returns the Secret with the users and the operator's credentials, if SCRAM is enabled.
    pub fn users(&self) -> Option<&str> {
        let scram = self.auth.enabled && self.auth.mechanism == Some(AuthMechanism::Scram);
        self.auth.scram_secret_name.as_deref().filter(|_| scram)
    }

    /// Returns the ConfigMap with the RBAC rules, if RBAC is enabled.
    pub fn rules(&self) -> Option<&str> {
        self.auth
            .rbac
            .config_map_name
            .as_deref()
            .filter(|_| self.auth.enabled && self.auth.has_rules())
    }
}

fn source_range_problem(access: &ExternalAccessSpec) -> Option<String> {
    const FIELD: &str = "externalAccess.loadBalancerSourceRanges";
    let ranges = &access.load_balancer_source_ranges;
    if !ranges.is_empty() && access.type_ != ExternalAccessType::LoadBalancer {
        return Some(format!(
            "{FIELD}: only a load balancer enforces them; set type: LoadBalancer, or remove them"
        ));
    }
    let wrong = ranges
        .iter()
        .find(|range| range.parse::<ipnet::IpNet>().is_err())?;
    Some(format!(
        "{FIELD}: {wrong:?} is not a CIDR range; use a value such as 203.0.113.0/24"
    ))
}

fn reserved_variables<'a>(env: &'a [EnvVar], reserved: &'a [&str]) -> impl Iterator<Item = String> {
    env.iter().filter_map(|EnvVar { name, .. }| {
        let prefix = reserved.iter().find(|prefix| name.starts_with(**prefix))?;
        Some(format!(
            "env: {name} begins with {prefix}, which is reserved for the operator; remove it"
        ))
    })
}

/// Validates an object name from which other names are derived.
fn name_problems(what: &str, name: &str, limit: usize) -> Vec<String> {
    let mut problems = Vec::new();
    if name.len() > limit {
        problems.push(format!(
            "metadata.name: has {} characters and may have {limit}; create the {what} under a shorter name",
            name.len()
        ));
    }
    if name.contains('.') {
        problems.push(format!(
            "metadata.name: has a dot, which no Service name may have; create the {what} under another name"
        ));
    }
    problems
}

/// Returns true for a valid image tag.
fn is_tag(text: &str) -> bool {
    let starts = |c: char| c.is_ascii_alphanumeric() || c == '_';
    text.len() <= 128
        && text.starts_with(starts)
        && text.chars().all(|c| starts(c) || matches!(c, '.' | '-'))
}

impl RivvenConnectSpec {
    /// Validates the spec as a whole. Each connector is validated when it is translated.
    pub fn problems(&self, name: &str) -> Vec<String> {
        let mut problems = name_problems("connect", name, CONNECT_NAME_LIMIT);
        problems.extend(named_ca(self));
        if self.replicas > 99 {
            problems.push(format!("replicas: {} is more than 99", self.replicas));
        }
        let sources = self
            .sources
            .iter()
            .map(|source| ("sources", source.name.as_str()));
        let mut seen = BTreeSet::new();
        for (field, name) in
            sources.chain(self.sinks.iter().map(|sink| ("sinks", sink.name.as_str())))
        {
            if !seen.insert((field, name)) {
                problems.push(format!("{field}: the name {name} is used twice"));
            }
            if !is_connector_name(name) {
                problems.push(format!("{field}: {name:?} is not a valid connector name"));
            }
        }
        if !self.tls.dns_names.is_empty() || self.tls.only_dns_names {
            problems.push(
                "tls.dnsNames and tls.onlyDnsNames: only a cluster has them; remove them"
                    .to_owned(),
            );
        }
        let (health, metrics) = (&self.settings.health, &self.settings.metrics);
        if health.enabled && metrics.enabled && health.port == metrics.port {
            problems.push(format!(
                "settings.metrics.port: {} is the health port too; set another",
                metrics.port
            ));
        }
        if self.settings.retry.initial_backoff_ms > self.settings.retry.max_backoff_ms {
            problems.push(
                "settings.retry.initialBackoffMs: is more than maxBackoffMs; lower it".to_owned(),
            );
        }
        problems.extend(reserved_variables(&self.env, &RESERVED_WORKER_ENV));
        problems.extend(self.inherited_metadata.problems());
        problems.extend(self.pod_template.iter().flat_map(PodTemplate::problems));
        problems.extend(label_problems(
            "settings.metrics.serviceMonitorLabels",
            &metrics.service_monitor_labels,
        ));
        problems.extend(self.pods().problems());
        problems
    }

    fn pods(&self) -> PodFields<'_> {
        PodFields {
            labels: &self.pod_labels,
            annotations: &self.pod_annotations,
            node_selector: &self.node_selector,
            env: &self.env,
            resources: self.resources.as_ref(),
            tolerations: &self.tolerations,
            spread: &self.topology_spread_constraints,
        }
    }

    /// Returns a message for each setting that this operator release does not support.
    pub fn unsupported(&self) -> Vec<String> {
        let why =
            "tls.clientCaSecretName: not supported by this release of the operator; remove it";
        self.tls
            .client_ca_secret_name
            .iter()
            .map(|_| why.to_owned())
            .collect()
    }
}

impl RivvenBackupSpec {
    /// Returns the validation problems that the schema cannot express.
    pub fn problems(&self, name: &str) -> Vec<String> {
        let mut problems = name_problems("backup", name, BACKUP_NAME_LIMIT);
        problems.extend(named_ca(self));
        let schedule = self.schedule.as_ref();
        problems.extend(schedule.and_then(|cron| {
            schedule::problem(cron, &self.time_zone).or_else(|| schedule::for_cron_job(cron).err())
        }));
        if self.continuous.is_some() && schedule.is_none() {
            problems.push(
                "continuous: needs a schedule, whose runs merge its files and apply the retention"
                    .to_owned(),
            );
        }
        problems.extend(self.scheduling.problems());
        problems.extend(self.inherited_metadata.problems());
        problems.extend(self.pod_template.iter().flat_map(PodTemplate::problems));
        problems.extend(resource_problems(self.resources.as_ref()));
        problems
    }
}

impl RivvenRestoreSpec {
    /// Returns the validation problems that the schema cannot express.
    pub fn problems(&self, name: &str) -> Vec<String> {
        let mut problems = name_problems("restore", name, RESTORE_NAME_LIMIT);
        problems.extend(named_ca(self));
        problems.extend(self.inherited_metadata.problems());
        problems.extend(self.pod_template.iter().flat_map(PodTemplate::problems));
        problems.extend(resource_problems(self.resources.as_ref()));
        problems.extend(self.scheduling.problems());
        problems.extend(until_problem(self.until.as_deref(), self.point.as_deref()));
        for (old, new) in &self.rename {
            for name in [old, new] {
                if let Err(problem) = topic_config::check_name(name) {
                    problems.push(format!("rename: {problem}"));
                }
            }
        }
        problems
    }
}

fn until_problem(until: Option<&str>, point: Option<&str>) -> Option<String> {
    let until = until?;
    if point.is_some() {
        return Some("until: excludes point; remove one of them".to_owned());
    }
    chrono::DateTime::parse_from_rfc3339(until).err().map(|_| {
        format!(
            "until: {until:?} is not a time with a zone; use a value such as 2026-12-18T09:41:07Z"
        )
    })
}

/// The schema's rule for the name of a connector.
fn is_connector_name(name: &str) -> bool {
    !name.is_empty() && is_label_value(name)
}

impl RivvenTopic {
    /// The topic's name at the broker.
    pub fn topic_name(&self) -> String {
        self.spec
            .topic_name
            .clone()
            .unwrap_or_else(|| self.name_any())
    }

    /// Returns the partitions and the replicas that the topic last had on this cluster.
    pub(crate) fn last_shape(&self, cluster: &RivvenCluster) -> (Option<u32>, Option<u32>) {
        let status = self
            .status
            .as_ref()
            .filter(|it| it.cluster_uid == cluster.metadata.uid);
        status.map_or((None, None), |it| (it.partitions, it.replication_factor))
    }

    /// Returns the values that the spec sets, and its validation problems.
    pub fn requested(&self) -> topic::RequestedSpec {
        self.requested_with(&Inherited::default())
    }

    /// Like [`Self::requested`], with values for the fields that are unset.
    pub(crate) fn requested_with(&self, inherited: &Inherited) -> topic::RequestedSpec {
        let spec = &self.spec;
        let topic = self.topic_name();
        let mut problems = Vec::new();
        if let Err(problem) = topic_config::check_name(&topic) {
            problems.push(format!("topicName: {problem}"));
        }
        let partitions = spec.partitions.or(inherited.partitions).unwrap_or(1);
        if spec.partitions.is_some() && !(1..=1000).contains(&partitions) {
            problems.push(format!(
                "partitions: {partitions} is not between 1 and 1000"
            ));
        }
        let replication = spec.replication_factor.or(inherited.replication);
        if let Some(replication) = replication.filter(|it| !(1..=99).contains(it)) {
            problems.push(format!(
                "replicationFactor: {replication} is not between 1 and 99"
            ));
        }
        if let Some((min, replication)) = spec.config.min_insync_replicas.zip(replication)
            && i64::from(min) > replication.into()
        {
            problems.push(format!(
                "config.minInsyncReplicas: {min} is more than replicationFactor {replication}, so no write could succeed; lower it"
            ));
        }
        let replication = replication.unwrap_or(1);
        let mut config = BTreeMap::new();
        for (field, key, value) in spec.config.entries(inherited, replication) {
            let Some(value) = value else { continue };
            match topic_config::check(key, &value) {
                Ok(value) => {
                    config.insert(key.to_owned(), value);
                }
                Err(problem) => problems.push(format!("config.{field}: {problem}")),
            }
        }
        topic::RequestedSpec {
            topic,
            partitions,
            replication,
            config,
            problems,
        }
    }
}

impl super::topic::TopicConfig {
    /// Returns the spec field, the broker's config key and the value of each setting, if it has one.
    fn entries(
        &self,
        inherited: &Inherited,
        replication: u32,
    ) -> [(&'static str, &'static str, Option<String>); 7] {
        let word = |value: Value| value.as_str().map(str::to_owned);
        let number = |value: i64| Some(value.to_string());
        let policy = self
            .cleanup_policy
            .or((!inherited.keeps_policy).then_some(CleanupPolicy::Delete));
        let in_sync = self
            .min_insync_replicas
            .map(i64::from)
            .or(inherited.min_insync_replicas(replication).map(i64::from));
        [
            (
                "retentionMs",
                "retention.ms",
                self.retention_ms
                    .or(inherited.retention_ms)
                    .and_then(number),
            ),
            (
                "retentionBytes",
                "retention.bytes",
                number(self.retention_bytes),
            ),
            ("segmentBytes", "segment.bytes", number(self.segment_bytes)),
            (
                "cleanupPolicy",
                "cleanup.policy",
                word(serde_json::json!(policy)),
            ),
            (
                "compressionType",
                "compression.type",
                word(serde_json::json!(self.compression_type)),
            ),
            (
                "minInsyncReplicas",
                "min.insync.replicas",
                in_sync.and_then(number),
            ),
            (
                "maxMessageBytes",
                "max.message.bytes",
                number(self.max_message_bytes),
            ),
        ]
    }
}
