//! Finds the connectors that may not go on with their accepted settings, even if the edit is refused: their
//! owner has removed them, or may want to hide a column or to lock a sender out.

use std::collections::BTreeSet;

use rivven_fsm::connect::Connector;

use super::accepted::{Accepted, Entry};
use super::secrets::secret_data;
use super::view::enabled_connectors;
use super::workers::{Existing, running};
use crate::api::RivvenConnect;
use crate::api::connectors::SourceConnector;
use crate::connect::render::translate::{SecretData, is_credential};
use crate::connect::render::webhook;
use crate::k8s::key::ObjectKey;
use crate::observer::Observer;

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

pub(super) async fn must_stop(
    observer: &Observer,
    connect: &RivvenConnect,
    accepted: &Accepted,
    existing: &Existing,
) -> BTreeSet<Connector> {
    let mut known: BTreeSet<_> = running(existing).into_values().flatten().collect();
    known.extend(accepted.spec.iter().flat_map(|it| enabled_connectors(it)));
    let mut stopping = BTreeSet::new();
    for id in known {
        let stops = match (accepted.entry(&id), Entry::of(&connect.spec, &id)) {
            (_, None) => true,
            (Some(Entry::Source(before)), Some(Entry::Source(after))) => {
                if before.connector == webhook::CONNECTOR {
                    let (namespace, values) =
                        (ObjectKey::of(connect).namespace, accepted.values(&id));
                    changed_keys(before, after).any(authenticates)
                        || has_other_secret(observer, namespace, [before, after], values).await
                } else {
                    before.connector.ends_with("-cdc") && may_hide_more(before, after)
                }
            }
            _ => false,
        };
        stopping.extend(stops.then_some(id));
    }
    stopping
}

fn may_hide_more(before: &SourceConnector, after: &SourceConnector) -> bool {
    before.captured_tables() != after.captured_tables()
        || changed_keys(before, after).any(|key| !HIDE_NOTHING.contains(&key))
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
        match secret_data(&observer.reader, &observer.limits, namespace, name).await {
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
