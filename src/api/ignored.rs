//! Finds the settings that have no effect because of another setting of the same object. A kind adds those that
//! depend on what it observes.

use kube::ResourceExt;
use rivven_fsm::status::{Ignored, Reason};
use serde::Serialize;
use serde_json::json;

use super::backup::{self, RebuildMode};
use super::common::{reference, release};
use super::connect::{self, BUNDLED, ConnectSettings};
use super::security::AuthSpec;
use super::{
    AuthMechanism, RivvenBackup, RivvenCluster, RivvenClusterSpec, RivvenConnect, RivvenRestore,
    RivvenTopic, RivvenUser, SecurityContextSpec, TlsSpec, cluster,
};
use crate::annotations::{self, Annotations};

pub(crate) trait IgnoredSettings {
    /// Leaves out defaults, because the API server writes them into every object.
    fn ignored_settings(&self) -> Vec<Ignored>;
}

/// Returns the fields of a block that differ from their defaults, if it `is_off`. `switch` is the path of the
/// field that turns it off.
fn beside<T: Default + PartialEq + Serialize>(
    switch: &str,
    block: &T,
    is_off: bool,
) -> Vec<String> {
    if !is_off || *block == T::default() {
        return Vec::new();
    }
    let (path, switch) = switch.rsplit_once('.').unwrap_or_default();
    let (block, defaults) = (json!(block), json!(T::default()));
    let fields = block.as_object().into_iter().flatten();
    fields
        .filter(|(name, value)| *name != switch && **value != defaults[name])
        .map(|(name, _)| format!("{path}.{name}"))
        .collect()
}

fn protection_unless<T: Default + PartialEq + Serialize>(
    switch: &str,
    is_on: bool,
    block: &T,
) -> Option<Ignored> {
    Ignored::protection(beside(switch, block, !is_on), switch)
}

fn advice_unless<T: Default + PartialEq + Serialize>(
    switch: &str,
    is_on: bool,
    block: &T,
) -> Option<Ignored> {
    Ignored::advice(beside(switch, block, !is_on), switch)
}

pub(crate) fn advice_if(is_ignored: bool, name: &str, needs: &str) -> Option<Ignored> {
    Ignored::advice(is_ignored.then_some(name), needs)
}

fn user_and_group(context: &SecurityContextSpec) -> Option<Ignored> {
    let fields = beside(
        "securityContext.assignedByPlatform",
        context,
        context.assigned_by_platform,
    );
    Ignored::advice(fields, "securityContext.assignedByPlatform: false")
}

/// The port of the metrics also serves without a `ServiceMonitor`.
fn monitor_options<T: Default + PartialEq + Serialize>(
    switch: &str,
    metrics: &T,
    is_off: bool,
) -> Option<Ignored> {
    let mut fields = beside(switch, metrics, is_off);
    fields.retain(|it| it.rsplit('.').next() != Some("port"));
    Ignored::advice(fields, switch)
}

impl IgnoredSettings for RivvenCluster {
    fn ignored_settings(&self) -> Vec<Ignored> {
        let spec = &self.spec;
        let metrics = &spec.metrics;
        let budget = spec.pod_disruption_budget.unwrap_or_default();
        let has_unused_delay = spec.storage.rebuild.as_ref().is_some_and(|it| {
            it.chosen_delay(self.has_new_defaults()).is_some()
                && it.mode == RebuildMode::OnRequest
                && !it.on_node_loss
        });
        let of_spec = [
            advice_unless("metrics.enabled", metrics.enabled, metrics),
            monitor_options(
                "metrics.serviceMonitor",
                metrics,
                metrics.enabled && !metrics.service_monitor,
            ),
            advice_unless("podDisruptionBudget.enabled", budget.enabled, &budget),
            user_and_group(&spec.security_context),
            advice_if(
                spec.disables_proxy() && spec.proxy_resources().is_some(),
                "sidecars.tlsProxy",
                "sidecars.proxyDisabled: false",
            ),
            advice_if(
                has_unused_delay,
                "storage.rebuild.delaySeconds",
                "mode: Automatic, or onNodeLoss",
            ),
            advice_if(
                spec.version != cluster::version() && spec.release() != spec.version,
                "version",
                "an image without a tag",
            ),
        ];
        access(spec, &self.auth())
            .chain(of_spec.into_iter().flatten())
            .chain(requests(self))
            .collect()
    }
}

fn access(spec: &RivvenClusterSpec, auth: &AuthSpec) -> impl Iterator<Item = Ignored> + use<> {
    let policy = &spec.network_policy;
    let is_open = spec
        .external_access
        .as_ref()
        .is_some_and(|it| it.without_login);
    [
        protection_unless("tls.enabled", spec.tls.enabled, &spec.tls),
        protection_unless("auth.enabled", auth.enabled, auth),
        protection_unless("auth.rbac.enabled", auth.has_rules(), &auth.rbac)
            .filter(|_| auth.enabled),
        protection_unless("networkPolicy.enabled", policy.enabled, policy),
        broad_wildcards(&spec.tls),
        advice_if(
            auth.enabled
                && auth.token_secret_name.is_some()
                && auth.mechanism != Some(AuthMechanism::Token),
            "auth.tokenSecretName",
            "a Rivven that accepts tokens",
        ),
        advice_if(
            auth.enabled && auth.scram_secret_name.is_some() && !auth.needs_logins(),
            "auth.scramSecretName",
            "auth.mechanism: scram",
        ),
        advice_if(
            is_open && spec.authenticates_clients(),
            "externalAccess.withoutLogin",
            "a cluster that requires neither logins nor certificates",
        ),
    ]
    .into_iter()
    .flatten()
}

/// The certificate has these names, but clients that use OpenSSL or rustls skip them.
fn broad_wildcards(tls: &TlsSpec) -> Option<Ignored> {
    let is_broad = |name: &&String| {
        tls.enabled
            && name
                .strip_prefix("*.")
                .is_some_and(|domain| !domain.contains('.'))
    };
    let names = tls.dns_names.iter().filter(is_broad);
    Ignored::advice(
        names.map(|name| format!("{name} in tls.dnsNames")),
        "two labels after the wildcard, because many clients reject a name with one",
    )
}

fn requests(cluster: &RivvenCluster) -> impl Iterator<Item = Ignored> {
    let (spec, all) = (&cluster.spec, cluster.annotations());
    let image = reference(&spec.image, &spec.version);
    [
        advice_if(
            all.has(annotations::RESTART_NOW)
                && all.load(annotations::RESTART_NOW) != all.load(annotations::RESTARTED_AT),
            annotations::RESTART_NOW.key,
            &format!("the same value as {}", annotations::RESTARTED_AT),
        )
        .map(|it| it.while_held_by(&[Reason::OutsideMaintenanceWindow])),
        advice_if(
            all.has(annotations::ADOPTABLE_TOPICS) && spec.allowed_namespaces.is_empty(),
            annotations::ADOPTABLE_TOPICS.key,
            "allowedNamespaces",
        ),
        advice_if(
            all.load(annotations::FORCE_VERSION)
                .is_some_and(|it| it != spec.release()),
            annotations::FORCE_VERSION.key,
            "the requested version as its value",
        )
        .map(|it| {
            it.while_held_by(&[
                Reason::DowngradeRefused,
                Reason::VersionSkipRefused,
                Reason::VersionUntested,
            ])
        }),
        // Only tag or digest are compared, because the operator may replace the default repository.
        advice_if(
            all.load(annotations::SKIP_IMAGE_CHECK).is_some_and(|it| {
                !it.contains(':') || it.rsplit(':').next() != image.rsplit(':').next()
            }),
            annotations::SKIP_IMAGE_CHECK.key,
            "the requested image with its tag as its value",
        )
        .map(|it| it.while_held_by(&[Reason::CheckingImage, Reason::ImageCheckFailed])),
    ]
    .into_iter()
    .flatten()
}

impl IgnoredSettings for RivvenConnect {
    fn ignored_settings(&self) -> Vec<Ignored> {
        let spec = &self.spec;
        let ConnectSettings {
            health,
            metrics,
            topic,
            ..
        } = &spec.settings;
        let has_own_version =
            spec.image == BUNDLED || release(&spec.image, &spec.version) != spec.version;
        let restricts_webhooks = spec
            .network_policy
            .as_ref()
            .is_some_and(|it| !it.webhook_from.is_empty());
        // The defaults also complete a `topicConfig`.
        let creates_topics =
            topic.auto_create || spec.sources.iter().any(|it| it.topic_config.is_some());
        let mut all = vec![
            protection_unless("tls.enabled", spec.tls.enabled, &spec.tls),
            advice_unless("settings.health.enabled", health.enabled, health),
            advice_unless("settings.metrics.enabled", metrics.enabled, metrics),
            monitor_options(
                "settings.metrics.serviceMonitor",
                metrics,
                metrics.enabled && !metrics.service_monitor,
            ),
            advice_unless("settings.topic.autoCreate", creates_topics, topic),
            user_and_group(&spec.security_context),
            advice_if(
                has_own_version && spec.version != connect::version(),
                "version",
                "an image that is not bundled and has no tag",
            ),
            advice_if(
                restricts_webhooks && spec.sources.iter().all(|it| it.connector != "webhook"),
                "networkPolicy.webhookFrom",
                "a webhook source",
            ),
        ];
        for source in &spec.sources {
            let replaced = source.mysql_cdc.iter().flat_map(|it| &it.tables);
            let replaced: Vec<_> = replaced
                .filter(|it| !source.captured_tables().contains(it))
                .collect();
            let name = replaced
                .first()
                .map(|_| format!("mysqlCdc.tables of source {}", source.name));
            let hides_columns = replaced
                .iter()
                .any(|it| !it.columns.is_empty() || !it.column_masks.is_empty());
            let report = if hides_columns {
                Ignored::protection
            } else {
                Ignored::advice
            };
            all.push(report(
                name,
                "a source without the field tables, which replaces it",
            ));
        }
        for sink in &spec.sinks {
            let unlimited = sink
                .rate_limit
                .as_ref()
                .filter(|it| it.events_per_second == 0);
            let burst = unlimited.and_then(|it| it.burst_capacity);
            let name = burst.map(|_| format!("rateLimit.burstCapacity of sink {}", sink.name));
            all.push(Ignored::advice(name, "rateLimit.eventsPerSecond"));
        }
        all.into_iter().flatten().collect()
    }
}

impl IgnoredSettings for RivvenBackup {
    fn ignored_settings(&self) -> Vec<Ignored> {
        let spec = &self.spec;
        let has_unused_zone = spec.schedule.is_none() && spec.time_zone != backup::time_zone();
        let all = [
            advice_if(has_unused_zone, "timeZone", "schedule"),
            user_and_group(&spec.security_context),
        ];
        all.into_iter().flatten().collect()
    }
}

impl IgnoredSettings for RivvenRestore {
    fn ignored_settings(&self) -> Vec<Ignored> {
        Vec::from_iter(user_and_group(&self.spec.security_context))
    }
}

impl IgnoredSettings for RivvenUser {
    fn ignored_settings(&self) -> Vec<Ignored> {
        Vec::from_iter(advice_if(
            self.annotations().load(annotations::ROTATE).is_some()
                && self.spec.password_secret_ref.is_some(),
            annotations::ROTATE.key,
            "a generated password, so change the Secret in passwordSecretRef instead",
        ))
    }
}

impl IgnoredSettings for RivvenTopic {
    /// The effect of each setting depends on the topic's cluster.
    fn ignored_settings(&self) -> Vec<Ignored> {
        Vec::new()
    }
}
