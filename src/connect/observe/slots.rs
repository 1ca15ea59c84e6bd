//! Identifies the PostgreSQL replication slots of sources, and compares them with those of other connects.

use kube::ResourceExt;
use rivven_fsm::connect::{Object, Role, Slot};
use rivven_fsm::{Cause, Reason};
use serde_json::Value;

use super::accepted::SLOTS;
use super::scope::Scope;
use super::view::ConnectView;
use super::workers::running;
use crate::annotations::{self, Annotations};
use crate::api::RivvenConnect;
use crate::api::connectors::{SnapshotMode, SourceConnector};
use crate::connect::render::text::trimmed;
use crate::connect::render::translate::SecretData;
use crate::k8s::caches::Caches;
use crate::k8s::key::ObjectKey;
use crate::k8s::metadata::hash;
use crate::k8s::ownership::is_controlled;
use crate::names;

const DEFAULT_SLOT: &str = "rivven_slot";
const DEFAULT_PORT: &str = "5432";
/// More would not fit into the message of a condition.
const MAX_REPORTED: usize = 10;

/// A slot that another connect reads.
struct Rival {
    location: String,
    /// `None`: it is in another namespace, whose names must not be revealed.
    connect: Option<String>,
    is_older: bool,
}

/// Who wants and who has the slots of a spec.
pub(super) struct Claims<'a> {
    pub wanted: Vec<Slot>,
    recorded: &'a [Slot],
    rivals: Vec<Rival>,
}

impl<'a> Claims<'a> {
    /// `secret` returns `None` for a source whose Secret is missing.
    pub(super) fn of(
        scope: &Scope<'a>,
        connect: &RivvenConnect,
        secret: impl Fn(&SourceConnector) -> Option<Option<&'a SecretData>>,
    ) -> Self {
        let sources = connect.spec.sources.iter();
        let wanted: Vec<_> = sources
            .filter_map(|it| slot_of(connect, it, secret(it)?))
            .collect();
        let mut claims = Self {
            wanted,
            recorded: &scope.accepted.slots,
            rivals: Vec::new(),
        };
        if !claims.wanted.is_empty() && connect.spec.replicas > 0 {
            claims.rivals = rivals(&scope.observer.caches, connect);
        }
        // The sources of such a connect read their slots, although none is recorded.
        if is_unrecorded(scope) {
            claims.rivals.clear();
        }
        claims
    }

    /// Refuses a second source on one slot: each would confirm changes that only the other captures.
    pub(super) fn check(&self, source: &SourceConnector) -> Result<(), Cause> {
        let Some(own) = self.wanted.iter().find(|it| it.source == source.name) else {
            return Ok(());
        };
        let recorded = self.recorded.iter().find(|it| it.location == own.location);
        let sharing = self.wanted.iter().filter(|it| it.location == own.location);
        let first =
            sharing.min_by_key(|it| recorded.is_none_or(|holder| holder.source != it.source));
        let rival = self.rivals.iter().find(|it| {
            it.location == own.location && Slot::yields(recorded, it.connect.is_some(), it.is_older)
        });
        let holder = match (first, rival.map(|it| &it.connect)) {
            (Some(first), _) if first.source != own.source => format!("source {}", first.source),
            (_, Some(Some(name))) => format!("RivvenConnect {name}"),
            (_, Some(None)) => "a RivvenConnect of another namespace".to_owned(),
            (_, None) => return Ok(()),
        };
        let message =
            format!("postgresCdc.slotName: {holder} uses the same slot; set another name");
        Err(Cause::new(Reason::ConnectorRefused, message))
    }
}

/// Whether the ConfigMap has neither `accepted.json` nor the annotation with the slots.
const fn is_unrecorded(scope: &Scope<'_>) -> bool {
    let accepted = scope.accepted;
    accepted.config_map.is_some() && accepted.spec.is_none() && accepted.slots.is_empty()
}

fn rivals(caches: &Caches, connect: &RivvenConnect) -> Vec<Rival> {
    let (own, mut rivals) = (ObjectKey::of(connect), Vec::new());
    let age = |it: &RivvenConnect| (it.creation_timestamp(), it.name_any());
    for found in caches.connects.select_all(|_| true) {
        let Ok(other) = &found.0 else { continue };
        let key = ObjectKey::of(other);
        if key.uid == own.uid
            || other.spec.replicas == 0
            || other.metadata.deletion_timestamp.is_some()
        {
            continue;
        }
        let map = caches
            .config_maps
            .get(key.namespace, &names::connect_config(key.name));
        let map = map.filter(|it| is_controlled(&it.metadata, key.uid));
        let slots = map
            .and_then(|it| it.metadata.load(SLOTS))
            .unwrap_or_default();
        rivals.extend(slots.into_iter().filter(|it| it.is_read).map(|slot| Rival {
            location: slot.location,
            connect: (key.namespace == own.namespace).then(|| key.name.to_owned()),
            is_older: age(other) < age(connect),
        }));
    }
    rivals
}

/// Reports the slots that no source of any connect reads, and returns the next record.
pub(super) fn report(
    scope: &Scope<'_>,
    connect: &RivvenConnect,
    view: &mut ConnectView,
) -> Vec<Slot> {
    if !view.desired.contains_key(&Object::ConfigMap) {
        let deployed = running(scope.existing);
        let sources = || {
            deployed
                .values()
                .flatten()
                .filter(|id| id.role == Role::Source)
        };
        view.slots.clone_from(&scope.accepted.slots);
        view.slots
            .retain(|it| it.is_read && sources().any(|id| id.name == it.source));
    }
    let is_deleted = view.observation.deletion.is_some();
    let read = if is_deleted || connect.spec.replicas == 0 {
        Vec::new()
    } else {
        view.slots.clone()
    };
    let recorded = if is_unrecorded(scope) {
        &view.slots
    } else {
        &scope.accepted.slots
    };
    let confirmed = connect.annotations().load(annotations::CONFIRM_SLOTS);
    let record = Slot::record(recorded, read, confirmed.map_or("", String::as_str));

    let mut unread: Vec<&Slot> = record.iter().filter(|it| !it.is_read).collect();
    // While the connect is paused, its workers read what they read before.
    let is_frozen = connect.spec.paused && !is_deleted;
    unread.retain(|slot| {
        !(is_frozen
            && recorded
                .iter()
                .any(|it| it.is_read && it.location == slot.location))
    });
    if !unread.is_empty() {
        let rivals = rivals(&scope.observer.caches, connect);
        unread.retain(|slot| rivals.iter().all(|it| it.location != slot.location));
    }
    unread.truncate(MAX_REPORTED);
    view.findings.abandoned_slots = unread.iter().map(|it| describe(it, &record)).collect();
    if !is_deleted {
        view.findings.slot_ids = unread.iter().map(|it| it.id()).collect();
    }
    record
}

fn describe(Slot { source, name, .. }: &Slot, all: &[Slot]) -> String {
    let place = if all.iter().any(|it| it.is_read && it.name == *name) {
        "at its previous address (if a source reads the same server under another address, only confirm this)"
    } else {
        "in PostgreSQL"
    };
    format!("source {source} leaves its replication slot {name} {place}")
}

fn slot_of(
    connect: &RivvenConnect,
    source: &SourceConnector,
    secret: Option<&SecretData>,
) -> Option<Slot> {
    let cdc = source.postgres_cdc.as_ref();
    let ends = match source.config.get("snapshot").and_then(|it| it.get("mode")) {
        Some(mode) => mode == "initial_only",
        None => cdc.is_some_and(|cdc| cdc.snapshot_mode == Some(SnapshotMode::InitialOnly)),
    };
    if source.connector != "postgres-cdc" || ends {
        return None;
    }
    let in_secret = |key: &str| Some(String::from_utf8_lossy(secret?.get(key)?).into_owned());
    let setting = |key: &str| {
        let text = |it: &Value| it.as_str().map_or_else(|| it.to_string(), str::to_owned);
        let value = in_secret(key).or_else(|| source.config.get(key).map(text))?;
        Some(trimmed(&value).to_owned())
    };
    let name = setting("slot_name").or_else(|| Some(trimmed(cdc?.slot_name.as_ref()?).to_owned()));
    let name = name.unwrap_or_else(|| DEFAULT_SLOT.to_owned());
    let [host, port, database] = ["host", "port", "database"].map(setting);
    let database = address(
        ObjectKey::of(connect),
        &host?,
        port.as_deref(),
        database.as_deref(),
    );
    let location = format!("{:.10}", hash(&[database.as_bytes(), name.as_bytes()]));
    let shown = in_secret("slot_name").map_or(format!("{name:.63}"), |_| {
        "(named in its Secret)".to_owned()
    });
    let generation = connect.metadata.generation.unwrap_or_default();
    Some(Slot::new(location, shown, source.name.clone(), generation))
}

/// Returns one text for the usual spellings of a database's address, without a login. `host` may be a URL.
/// The database is a part of it, because a pooler chooses the server by that.
fn address(
    connect: ObjectKey<'_>,
    host: &str,
    port: Option<&str>,
    database: Option<&str>,
) -> String {
    let rest = host.split_once("://").map_or(host, |(_, rest)| rest);
    let rest = rest.rsplit('@').next().unwrap_or_default();
    let rest = rest.split('?').next().unwrap_or_default();
    let (server, path) = rest.split_once('/').unwrap_or((rest, ""));
    let (host, own_port) = server.rsplit_once(':').unwrap_or((server, DEFAULT_PORT));
    let host = host.trim_end_matches('.').to_lowercase();
    let host = match host.split('.').collect::<Vec<_>>()[..] {
        // A sidecar or a socket leads to another server in each connect.
        ["" | "localhost"] | ["127", ..] => connect.uid.to_owned(),
        [service] => format!("{service}.{}", connect.namespace),
        [service, namespace, "svc", ..] => format!("{service}.{namespace}"),
        _ => host.clone(),
    };
    format!(
        "{host}:{}/{}",
        port.unwrap_or(own_port),
        database.unwrap_or(path)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_spellings_of_a_server_have_one_address() {
        let key = ObjectKey {
            namespace: "shop",
            name: "p",
            uid: "u",
        };
        for (host, port, database) in [
            ("db", None, Some("d")),
            ("DB.shop", Some("5432"), Some("d")),
            ("db.shop.svc.cluster.local.", None, Some("d")),
            (
                "postgres://app:p@ss/w@db.shop.svc:5432/d?sslmode=require",
                None,
                None,
            ),
        ] {
            assert_eq!(address(key, host, port, database), "db.shop:5432/d");
        }
        assert_eq!(address(key, "127.0.0.1", Some("1"), Some("d")), "u:1/d");
    }
}
