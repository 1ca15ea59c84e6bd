//! Reads the Secrets of connectors and workers, and redacts their values from worker output.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::Secret;
use rivven_contract::trim::trim;
use rivven_fsm::connect::{self as fsm, Object};
use rivven_fsm::facts::Presence;
use serde_json::{Value, json};
use tokio::task::yield_now;

use super::matching::MAX_CONFIG_MAP_BYTES;
use super::unreadable;
use super::view::{Objects, WorkerSecret};
use crate::api::RivvenConnect;
use crate::connect::render::translate::SecretData;
use crate::connect::render::{self, File};
use crate::k8s::error::ObserveError;
use crate::k8s::key::ObjectKey;
use crate::k8s::ownership::{compare_object, is_controlled, ownership};
use crate::k8s::permits::Permit;
use crate::k8s::read::Reader;
use crate::k8s::read_cache::{Key, OVERHEAD, memory_of};
use crate::k8s::{object, redact};
use crate::names;
use crate::observer::Observer;

/// The Secrets that connectors refer to, by name.
#[derive(Default)]
pub(super) struct Secrets {
    /// The content of each. `None` if it does not exist.
    pub data: BTreeMap<String, Option<Arc<SecretData>>>,
    /// Why the operator cannot read the others.
    pub unreadable: BTreeMap<String, String>,
    /// Why the rest was not read: they exceed a size limit.
    pub problem: Option<String>,
    /// It is held for as long as large Secrets are.
    permit: Option<Permit>,
}

/// The content of a Secret, and its `resourceVersion`.
type Versioned = (Arc<SecretData>, String);

/// The limit for all Secrets of one connect, because they are cached.
const MAX_TOTAL_BYTES: usize = 4 * 1024 * 1024;
/// The limit with each Secret counted once per connector that uses it, because each gets a copy.
const MAX_COPIED_BYTES: usize = 16 * 1024 * 1024;
/// Connects whose copies exceed this size are observed one at a time per namespace.
const LARGE_BYTES: usize = 64 * 1024;
/// The minimum overhead of a Secret key in a worker's config file, in addition to its name.
const PLACEHOLDER_BYTES: usize = 32;

/// Less than the interval at which failing workers are asked.
const MAX_AGE_WHILE_FAILING: Duration = Duration::from_secs(25);

/// The size of the Secrets of a connect, in bytes.
#[derive(Default)]
struct Size {
    values: usize,
    copies: usize,
    placeholders: usize,
}

impl Size {
    fn add(&mut self, data: &SecretData, connectors: usize) {
        for (key, value) in data {
            self.values += value.len();
            self.copies += connectors * (key.len() + render::text::escaped_len(value) + OVERHEAD);
            self.placeholders += connectors * (key.len() + PLACEHOLDER_BYTES);
        }
    }

    fn problem(&self) -> Option<String> {
        let problem = if self.values > MAX_TOTAL_BYTES {
            format!("hold more than {} MiB together", MAX_TOTAL_BYTES >> 20)
        } else if self.placeholders > MAX_CONFIG_MAP_BYTES {
            "have more keys than the ConfigMap of the workers can list".to_owned()
        } else if self.copies > MAX_COPIED_BYTES {
            format!(
                "take more than {} MiB with a copy for each connector",
                MAX_COPIED_BYTES >> 20
            )
        } else {
            return None;
        };
        Some(format!(
            "configSecretRef: the Secrets of all connectors {problem}; keep only settings in them"
        ))
    }
}

/// Reads the Secrets of the enabled connectors.
pub(super) async fn connector_secrets(
    observer: &Observer,
    connect: &RivvenConnect,
) -> Result<Secrets, ObserveError> {
    let namespace = ObjectKey::of(connect).namespace;
    let sources = connect
        .spec
        .enabled_sources()
        .filter_map(|s| s.config_secret_ref.as_ref());
    let sinks = connect
        .spec
        .enabled_sinks()
        .filter_map(|s| s.config_secret_ref.as_ref());
    let mut uses = BTreeMap::<&String, usize>::new();
    for name in sources.chain(sinks) {
        *uses.entry(name).or_default() += 1;
    }
    let (mut secrets, mut size) = (Secrets::default(), Size::default());
    for (name, connectors) in uses {
        let mut secret = match secret_data(observer, namespace, name).await {
            Err(error @ ObserveError::Kubernetes { .. }) => {
                secrets
                    .unreadable
                    .insert(name.clone(), unreadable::describe(&error));
                continue;
            }
            read => read?,
        };
        if let Some(data) = &secret {
            size.add(data, connectors);
        }
        secrets.problem = size.problem();
        if secrets.problem.is_some() {
            break;
        }
        if size.copies > LARGE_BYTES && secrets.permit.is_none() {
            // Many connects may wait here, and none may hold a large Secret meanwhile.
            drop(secret);
            secrets.permit = Some(observer.limits.large_secrets.acquire(namespace).await);
            secret = secret_data(observer, namespace, name).await?;
        }
        secrets.data.insert(name.clone(), secret);
    }
    Ok(secrets)
}

/// Has the Secrets of a connect that fails read again soon, because somebody may be correcting one.
pub(super) fn expire_secrets(reader: &Reader, connect: &RivvenConnect) {
    let spec = &connect.spec;
    let sources = spec.sources.iter().map(|source| &source.config_secret_ref);
    let sinks = spec.sinks.iter().map(|sink| &sink.config_secret_ref);
    for name in sources
        .chain(sinks)
        .chain([&spec.tls.cert_secret_name])
        .flatten()
    {
        let key = data_key(ObjectKey::of(connect).namespace, name);
        let recent: Option<Versioned> = reader.cache.newer_than(&key, MAX_AGE_WHILE_FAILING);
        if recent.is_none() {
            reader.cache.remove(&key);
        }
    }
}

fn data_key(namespace: &str, secret: &str) -> Key {
    Key::shared(namespace, format!("data of {secret}"))
}

/// Returns the content of a Secret. The cache entry expires, so that changes are observed.
pub(super) async fn secret_data(
    observer: &Observer,
    namespace: &str,
    name: &str,
) -> Result<Option<Arc<SecretData>>, ObserveError> {
    let found = versioned_secret(observer, namespace, name).await?;
    Ok(found.map(|(data, _)| data))
}

pub(super) async fn versioned_secret(
    observer: &Observer,
    namespace: &str,
    name: &str,
) -> Result<Option<Versioned>, ObserveError> {
    // The API server answers a request for such a name with an error, which would end the whole reconcile.
    if name.starts_with('.')
        || !name
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '.'))
    {
        return Ok(None);
    }
    let (reader, key) = (&observer.reader, data_key(namespace, name));
    if let Some(data) = reader.cache.get(&key) {
        return Ok(Some(data));
    }
    // The size is not known before the Secret is in memory.
    let _reading = observer.limits.secret_reads.acquire(namespace).await;
    let Some(secret) = reader.get::<Secret>(namespace, name).await? else {
        return Ok(None);
    };
    let data: SecretData = secret
        .data
        .unwrap_or_default()
        .into_iter()
        .map(|(key, value)| (key, value.0))
        .collect();
    let data = Arc::new(data);
    let bytes = data
        .iter()
        .map(|(key, value)| key.len() + value.len() + OVERHEAD);
    let found = (
        Arc::clone(&data),
        secret.metadata.resource_version.unwrap_or_default(),
    );
    reader.cache.insert(key, found.clone(), bytes.sum());
    Ok(Some(found))
}

/// Adds the workers' Secrets to the `objects`, and returns the salted hashes of their desired content.
pub(super) async fn worker_secrets(
    reader: &Reader,
    connect: ObjectKey<'_>,
    files: &BTreeMap<u32, File>,
    objects: &mut Objects,
) -> Result<BTreeMap<u32, String>, ObserveError> {
    let mut hashes = BTreeMap::new();
    for (index, file) in files.iter().filter(|(_, file)| !file.variables.is_empty()) {
        yield_now().await;
        let found = worker_secret(reader, connect, *index, &file.variables).await?;
        let salt = found
            .as_deref()
            .filter(|live| is_controlled(&live.metadata, connect.uid))
            .and_then(salt);
        if let Some(salt) = &salt {
            hashes.insert(*index, render::secret_hash(salt, &file.variables));
        }
        if let Some(found) = found {
            objects.live.insert(Object::Secret(*index), json!(*found));
        }
        objects.secrets.insert(
            *index,
            WorkerSecret {
                variables: file.variables.clone(),
                salt,
            },
        );
    }
    Ok(hashes)
}

/// Returns the workers that no longer need variables, but whose `recorded` Secret still has some.
/// Such Secrets are emptied, because deleting them needs permission to delete every Secret.
pub(super) async fn emptied_secrets(
    reader: &Reader,
    connect: ObjectKey<'_>,
    files: &BTreeMap<u32, File>,
    recorded: &BTreeSet<Object>,
    objects: &mut Objects,
) -> Result<BTreeSet<u32>, ObserveError> {
    let (none, mut emptied) = (BTreeMap::new(), BTreeSet::new());
    for object in recorded {
        let Object::Secret(index) = *object else {
            continue;
        };
        if files
            .get(&index)
            .is_some_and(|file| !file.variables.is_empty())
        {
            continue;
        }
        let Some(live) = worker_secret(reader, connect, index, &none).await? else {
            continue;
        };
        let content = WorkerSecret {
            variables: BTreeMap::new(),
            salt: salt(&live),
        };
        if secret_presence(Some(&live), Some(&content), connect.uid) == Presence::Drifted {
            objects.secrets.insert(index, content);
            objects.live.insert(*object, json!(*live));
            emptied.insert(index);
        }
    }
    Ok(emptied)
}

/// Returns a worker's Secret with any content. Its cache entry is removed before each write.
pub(super) async fn stored_secret(
    reader: &Reader,
    connect: ObjectKey<'_>,
    index: u32,
) -> Result<Option<Arc<Secret>>, ObserveError> {
    let key = worker_key(connect, index);
    if let Some(live) = reader.cache.get(&key) {
        return Ok(Some(live));
    }
    let name = names::worker(connect.name, index);
    let live = reader
        .get::<Secret>(connect.namespace, &name)
        .await?
        .map(Arc::new);
    if let Some(live) = live
        .as_ref()
        .filter(|it| ownership(&it.metadata, connect.uid) == Presence::Current)
    {
        reader
            .cache
            .insert(key, Arc::clone(live), memory_of(&json!(**live)));
    }
    Ok(live)
}

/// Returns a worker's Secret. One without the desired content is read again, because a write follows.
async fn worker_secret(
    reader: &Reader,
    connect: ObjectKey<'_>,
    index: u32,
    variables: &BTreeMap<String, String>,
) -> Result<Option<Arc<Secret>>, ObserveError> {
    let key = worker_key(connect, index);
    if reader
        .cache
        .get::<Arc<Secret>>(&key)
        .is_some_and(|live| !holds(&live, variables))
    {
        reader.cache.remove(&key);
    }
    stored_secret(reader, connect, index).await
}

/// Compares the content and then the metadata, which may still be that of an earlier spec.
pub(super) fn compare_worker_secret(
    observer: &Observer,
    connect: ObjectKey<'_>,
    index: u32,
    desired: &Value,
    live: Option<&Value>,
    content: Option<&WorkerSecret>,
) -> Presence {
    let presence = match secret_presence(live.map(object::typed).as_ref(), content, connect.uid) {
        Presence::Current => compare_object(&observer.memory, desired, live, connect.uid),
        other => other,
    };
    if presence != Presence::Current {
        // The Secret is about to be written, which makes the cache entry stale.
        observer.reader.cache.remove(&worker_key(connect, index));
    }
    presence
}

/// Returns the key of a worker's Secret in the read cache.
fn worker_key(connect: ObjectKey<'_>, index: u32) -> Key {
    connect.cache_key(format!("variables of worker {index}"))
}

/// Returns the values to redact. Skips those under four characters, which would match common words.
///
/// A database or its user is often named like the product, the cluster or the namespace. Redacting such a name would
/// garble the broker's address and our commands, and the gaps would reveal it anyway.
pub(super) fn secret_values<'a>(
    connect: &RivvenConnect,
    secrets: impl Iterator<Item = &'a Arc<SecretData>>,
) -> Vec<String> {
    let (namespace, cluster) = connect.target();
    let broker = format!("{}.{namespace}", names::client_service(cluster));
    let is_public = |key: &str, value: &str| {
        matches!(key, "user" | "username" | "database") && broker.contains(value)
    };
    let data = secrets.flat_map(|data| data.iter());
    let mut values: Vec<String> = data
        .filter_map(|(key, value)| Some((key, trim(std::str::from_utf8(value).ok()?))))
        .filter(|(key, value)| !is_public(key, value))
        .map(|(_, value)| value.to_owned())
        .filter(|value| value.chars().count() >= 4)
        .collect();
    values.sort_unstable();
    values.dedup();
    values
}

/// Redacts the values from a worker's output, which ends up in the status, Events and the log.
pub(super) async fn redact_output(worker: &mut fsm::Worker, values: &[String]) {
    let mut texts: Vec<&mut String> = match &mut worker.answer {
        fsm::Answer::NotAsked => Vec::new(),
        fsm::Answer::Missing { why } => vec![why],
        fsm::Answer::Reported(reports) => reports
            .values_mut()
            .filter_map(|report| report.last_error.as_mut())
            .collect(),
    };
    let pods = worker.pods.iter_mut();
    texts.extend(pods.filter_map(|pod| Some(&mut pod.pod.last_exit.as_mut()?.log)));
    for text in texts {
        *text = redact::sanitize(text, values);
        yield_now().await;
    }
}

/// Drops the connector errors and termination logs of a worker.
pub(super) fn clear_output(worker: &mut fsm::Worker) {
    if let fsm::Answer::Reported(reports) = &mut worker.answer {
        for report in reports.values_mut() {
            report.last_error = None;
        }
    }
    worker
        .pods
        .iter_mut()
        .filter_map(|pod| pod.pod.last_exit.as_mut())
        .for_each(|exit| exit.log.clear());
}

fn salt(live: &Secret) -> Option<Vec<u8>> {
    Some(live.data.as_ref()?.get(names::SALT_KEY)?.0.clone())
}

/// Returns true if a worker's Secret holds these variables, a salt, and nothing else.
fn holds(live: &Secret, variables: &BTreeMap<String, String>) -> bool {
    let Some(data) = &live.data else { return false };
    data.len() == variables.len() + 1
        && data.contains_key(names::SALT_KEY)
        && variables
            .iter()
            .all(|(name, value)| data.get(name).is_some_and(|it| it.0 == value.as_bytes()))
}

/// Compares a Secret by its content, which is not part of the rendered object.
fn secret_presence(live: Option<&Secret>, content: Option<&WorkerSecret>, uid: &str) -> Presence {
    let (Some(live), Some(content)) = (live, content) else {
        return Presence::Missing;
    };
    match ownership(&live.metadata, uid) {
        Presence::Current if !holds(live, &content.variables) => Presence::Drifted,
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_name_that_the_brokers_address_shows_is_not_redacted() {
        let connect = json!({
            "metadata": { "name": "p", "namespace": "shop" }, "spec": { "clusterRef": { "name": "main" } },
        });
        let connect = serde_json::from_value(connect).unwrap();
        let data = [
            ("user", "rivven\n"),
            ("database", "shop"),
            ("username", "reader"),
            ("password", "main"),
        ];
        let data = Arc::new(SecretData::from(
            data.map(|(key, value)| (key.into(), value.into())),
        ));
        assert_eq!(
            secret_values(&connect, [&data].into_iter()),
            ["main", "reader"]
        );
    }
}
