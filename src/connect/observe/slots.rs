//! Identifies the PostgreSQL replication slots of sources, and compares them with those of other connects.

use kube::ResourceExt;
use rivven_contract::trim::trim;
use rivven_fsm::connect::{AbandonedSlots, Contender, Role, Slot, yields_to};
use rivven_fsm::status::{Cause, Reason};
use serde_json::Value;

use super::accepted::SLOTS;
use super::scope::Scope;
use super::workers::running;
use crate::annotations::{self, Annotations};
use crate::api::RivvenConnect;
use crate::api::connectors::{SnapshotMode, SourceConnector};
use crate::connect::render::translate::SecretData;
use crate::k8s::caches::Caches;
use crate::k8s::key::ObjectKey;
use crate::k8s::metadata::hash;
use crate::shared::accepted_connect::own_config_map;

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
        let contenders = sharing.map(|it| Contender {
            source: &it.source,
            is_holder: recorded.is_some_and(|holder| holder.source == it.source),
        });
        let keeper = yields_to(&own.source, contenders);
        let rival = self.rivals.iter().find(|it| {
            it.location == own.location && Slot::yields(recorded, it.connect.is_some(), it.is_older)
        });
        let holder = match (keeper, rival.map(|it| &it.connect)) {
            (Some(keeper), _) => format!("source {keeper}"),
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
        let slots = own_config_map(caches, key)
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

pub(super) struct Slots {
    pub in_use: Vec<Slot>,
    /// The next record.
    pub record: Vec<Slot>,
    /// Those that no source of any connect reads.
    pub abandoned: AbandonedSlots,
}

/// `wanted` is `None` if nothing is rendered, so that the deployed sources keep their slots.
pub(super) fn report(
    scope: &Scope<'_>,
    connect: &RivvenConnect,
    wanted: Option<Vec<Slot>>,
) -> Slots {
    let in_use = wanted.unwrap_or_else(|| deployed_slots(scope));
    let is_deleted = connect.metadata.deletion_timestamp.is_some();
    let read = if is_deleted || connect.spec.replicas == 0 {
        Vec::new()
    } else {
        in_use.clone()
    };
    let recorded = if is_unrecorded(scope) {
        &in_use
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
    let abandoned = AbandonedSlots {
        descriptions: unread.iter().map(|it| describe(it, &record)).collect(),
        ids: unread
            .iter()
            .filter(|_| !is_deleted)
            .map(|it| it.id())
            .collect(),
    };
    Slots {
        in_use,
        record,
        abandoned,
    }
}

fn deployed_slots(scope: &Scope<'_>) -> Vec<Slot> {
    let deployed = running(scope.existing);
    let sources = deployed
        .values()
        .flatten()
        .filter(|id| id.role == Role::Source);
    let is_deployed =
        |slot: &&Slot| slot.is_read && sources.clone().any(|id| id.name == slot.source);
    scope
        .accepted
        .slots
        .iter()
        .filter(is_deployed)
        .cloned()
        .collect()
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
        Some(trim(&value).to_owned())
    };
    let name = setting("slot_name").or_else(|| Some(trim(cdc?.slot_name.as_ref()?).to_owned()));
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
