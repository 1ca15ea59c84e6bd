//! Finds how the requested spec differs from the accepted one.

use std::collections::BTreeSet;

use kube::ResourceExt;
use rivven_contract::secret_words::is_credential;
use rivven_fsm::connect::Connector;
use rivven_fsm::connect::choice::{Change, ConnectorFacts, Inputs};
use rivven_fsm::facts::Cluster;

use super::accepted::Entry;
use super::scope::Scope;
use super::secrets::{Secrets, secret_data};
use super::spec::Draft;
use super::view::enabled_connectors;
use super::workers::running;
use crate::annotations::{self, Annotations};
use crate::api::RivvenConnect;
use crate::api::connectors::{SourceConnector, Table};
use crate::connect::render::translate::SecretData;
use crate::connect::render::webhook;
use crate::k8s::key::ObjectKey;
use crate::observer::Observer;
use crate::shared::cluster_ref::resolve_cluster;
use crate::shared::pod_check;
use crate::shared::sinks::subscription;

/// The keys of a CDC source's `config` that hide no data. Any other selects tables, or may be a mistyped mask.
const HIDE_NOTHING: &[&str] = &[
    "auto_create_publication",
    "auto_create_slot",
    "channel_binding",
    "connect_timeout_secs",
    "database",
    "host",
    "include_types",
    "ordering",
    "pack_changes",
    "password",
    "port",
    "publication_name",
    "replay_window_bytes",
    "replay_window_secs",
    "server_id",
    "skip_failing_tables",
    "slot_name",
    "snapshot",
    "tls",
    "topic_routing",
    "user",
    "verify",
];

pub(super) async fn inputs<'a>(
    scope: Scope<'a>,
    connect: &'a RivvenConnect,
    requested: &Draft<'_>,
) -> Inputs<'a> {
    let (spec, namespace) = (&connect.spec, ObjectKey::of(connect).namespace);
    let mut inputs = Inputs {
        replicas: spec.replicas,
        generation: connect.metadata.generation.unwrap_or_default(),
        confirmed_move: connect.annotations().load(annotations::CONFIRM_MOVE),
        can_validate: requested.has_own_worker() && !pod_check::is_skipped(connect),
        ..Inputs::default()
    };
    for sink in spec.sinks.iter().filter(|it| !it.enabled) {
        inputs.disabled_groups.insert(&sink.consumer_group);
    }
    let mut ids: BTreeSet<_> = running(scope.existing).into_values().flatten().collect();
    ids.extend(enabled_connectors(spec));
    if let Some(accepted) = &scope.accepted.spec {
        ids.extend(enabled_connectors(accepted));
        inputs.accepted_replicas = Some(accepted.replicas);
        inputs.changes_tls = spec.tls != accepted.tls;
        let previous = &accepted.cluster_ref;
        // A deleted cluster has no records left to deliver.
        inputs.moves = previous.target(namespace) != spec.cluster_ref.target(namespace)
            && resolve_cluster(&scope.observer.caches, namespace, previous) != Cluster::Missing;
    }
    for id in ids {
        tokio::task::yield_now().await;
        let entry = Entry::of(spec, &id);
        let connector = ConnectorFacts {
            change: change(&scope, connect, &id, &requested.secrets).await,
            may_lack_mask: scope.accepted.outdated.contains(&id)
                && matches!(entry, Some(Entry::Source(source)) if can_mask(source)),
            accepted: scope
                .accepted
                .entry(&id)
                .and_then(Entry::sink)
                .map(subscription),
            requested: entry.and_then(Entry::sink).map(subscription),
        };
        inputs.connectors.insert(id, connector);
    }
    inputs
}

async fn change(
    scope: &Scope<'_>,
    connect: &RivvenConnect,
    id: &Connector,
    secrets: &Secrets,
) -> Change {
    let (before, after) = match (scope.accepted.entry(id), Entry::of(&connect.spec, id)) {
        (_, None) => return Change::Removed,
        (None, _) => return Change::Added,
        (Some(before), Some(after)) => (before, after),
    };
    let values = scope.accepted.values(id);
    let data = after
        .secret()
        .and_then(|name| secrets.data.get(name)?.as_deref());
    let is_edited = before != after || values.as_ref().is_some_and(|it| Some(it) != data);
    let is_restricted = match (before, after) {
        (Entry::Source(before), Entry::Source(after)) if before.connector == webhook::CONNECTOR => {
            let namespace = ObjectKey::of(connect).namespace;
            changed_keys(before, after).any(authenticates)
                || has_other_secret(scope.observer, namespace, [before, after], values).await
        }
        (Entry::Source(before), Entry::Source(after)) => {
            can_mask(before) && may_hide_more(before, after)
        }
        _ => false,
    };
    if is_restricted {
        Change::Restricted
    } else if is_edited {
        Change::Edited
    } else {
        Change::Unchanged
    }
}

fn can_mask(source: &SourceConnector) -> bool {
    source.connector.ends_with("-cdc")
}

fn may_hide_more(before: &SourceConnector, after: &SourceConnector) -> bool {
    after.unknown_field().is_some()
        || !shows_as_much(before.captured_tables(), after.captured_tables())
        || changed_keys(before, after).any(|key| !HIDE_NOTHING.contains(&key))
}

/// Whether the tables are the same, apart from added ones that hide no column.
fn shows_as_much(before: &[Table], after: &[Table]) -> bool {
    // A source that names no table captures all, so its first name hides the others.
    let names_tables = before.iter().any(|it| it.table != "*");
    let is_plain_addition = |it: &Table| {
        names_tables && it.columns.is_empty() && it.column_masks.is_empty() && !before.contains(it)
    };
    after.iter().filter(|it| !is_plain_addition(it)).eq(before)
}

fn changed_keys<'a>(
    before: &'a SourceConnector,
    after: &'a SourceConnector,
) -> impl Iterator<Item = &'a str> {
    let keys = before
        .config
        .keys()
        .chain(after.config.keys())
        .map(String::as_str);
    keys.filter(|key| before.config.get(*key) != after.config.get(*key))
}

fn authenticates(key: &str) -> bool {
    is_credential(key) || key == "allow_unauthenticated"
}

/// Whether the credentials in a webhook's Secret differ from the accepted `values`. A name that does not
/// exist is taken for a typing error, and the accepted Secret counts instead.
async fn has_other_secret(
    observer: &Observer,
    namespace: &str,
    [before, after]: [&SourceConnector; 2],
    values: Option<SecretData>,
) -> bool {
    let (Some(accepted), Some(requested)) = (&before.config_secret_ref, &after.config_secret_ref)
    else {
        return before.config_secret_ref != after.config_secret_ref;
    };
    for name in [requested, accepted] {
        match secret_data(observer, namespace, name).await {
            Ok(Some(data)) => {
                let Some(values) = values else {
                    return name != accepted;
                };
                let mut keys = values.keys().chain(data.keys());
                return keys.any(|key| authenticates(key) && values.get(key) != data.get(key));
            }
            Ok(None) => {}
            // Unknown is not deleted.
            Err(_) => return false,
        }
    }
    true
}
