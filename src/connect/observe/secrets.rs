//! The Secrets of connects: what connectors name, what workers are given, and what is kept out of
//! words.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use k8s_openapi::api::core::v1::Secret;
use rivven_fsm::cluster::{Prerequisite, Presence};
use rivven_fsm::connect::{self as fsm, Object};
use serde_json::{Value, json};
use tokio::task::yield_now;

use super::matching::CONFIG_MAP;
use super::view::{ConnectView, WorkerSecret};
use crate::api::RivvenConnect;
use crate::connect::render::translate::SecretData;
use crate::connect::render::{self, File};
use crate::k8s::error::ObserveError;
use crate::k8s::key::ObjectKey;
use crate::k8s::ownership::{compare_object, is_foreign, ownership, presence};
use crate::k8s::permits::Permit;
use crate::k8s::read::Reader;
use crate::k8s::read_cache::{Key, OVERHEAD, memory_of};
use crate::k8s::redact;
use crate::memory::Memory;
use crate::names;
use crate::observer::Limits;

/// The content of the Secrets that connectors name. `None`: there is no such Secret.
pub(super) type Secrets = BTreeMap<String, Option<Arc<SecretData>>>;

/// How much the Secrets of one connect may hold together, in bytes: they are kept for a while.
const TOGETHER: usize = 4 * 1024 * 1024;
/// The same if a Secret counts once for each connector that names it: each gets a copy.
const COPIES: usize = 16 * 1024 * 1024;
/// From this size of the copies on, the connects of a namespace are observed one at a time.
const LARGE: usize = 64 * 1024;
/// What a key of a Secret takes at least in a worker's file beside its name, in bytes.
const PLACEHOLDER: usize = 32;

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
            self.placeholders += connectors * (key.len() + PLACEHOLDER);
        }
    }

    fn problem(&self) -> Option<String> {
        let problem = if self.values > TOGETHER {
            format!("hold more than {} MiB together", TOGETHER >> 20)
        } else if self.placeholders > CONFIG_MAP {
            "have more keys than the ConfigMap of the workers can list".to_owned()
        } else if self.copies > COPIES {
            format!(
                "take more than {} MiB with a copy for each connector",
                COPIES >> 20
            )
        } else {
            return None;
        };
        Some(format!(
            "configSecretRef: the Secrets of all connectors {problem}; keep only settings in them"
        ))
    }
}

/// Which keys the Secret with the certificates has. `None`: TLS is not asked for, or there is
/// none.
pub(super) async fn tls_secret_keys(
    reader: &Reader,
    limits: &Limits,
    connect: &RivvenConnect,
    prerequisites: &mut Vec<Prerequisite>,
) -> Result<Option<BTreeSet<String>>, ObserveError> {
    let tls = &connect.spec.tls;
    let Some(name) = tls.cert_secret_name.as_ref().filter(|_| tls.enabled) else {
        return Ok(None);
    };
    let secret = secret_data(reader, limits, ObjectKey::of(connect).namespace, name).await?;
    prerequisites.push(Prerequisite {
        what: format!("Secret {name}"),
        present: Some(secret.is_some()),
    });
    Ok(secret.map(|data| data.keys().cloned().collect()))
}

/// The Secrets that the enabled connectors name. `None`: there is none of the name. If they hold
/// too much, the rest is not read, and `problems` has one more. The caller holds `permit` while it
/// holds large ones.
pub(super) async fn connector_secrets(
    reader: &Reader,
    limits: &Limits,
    connect: &RivvenConnect,
    problems: &mut Vec<String>,
    permit: &mut Option<Permit>,
) -> Result<Secrets, ObserveError> {
    let namespace = ObjectKey::of(connect).namespace;
    let sources = connect
        .spec
        .sources
        .iter()
        .filter(|s| s.enabled)
        .filter_map(|s| s.config_secret_ref.as_ref());
    let sinks = connect
        .spec
        .sinks
        .iter()
        .filter(|s| s.enabled)
        .filter_map(|s| s.config_secret_ref.as_ref());
    let mut uses = BTreeMap::<&String, usize>::new();
    for name in sources.chain(sinks) {
        *uses.entry(name).or_default() += 1;
    }
    let (mut secrets, mut size) = (Secrets::new(), Size::default());
    for (name, connectors) in uses {
        let mut secret = secret_data(reader, limits, namespace, name).await?;
        if let Some(data) = &secret {
            size.add(data, connectors);
        }
        if let Some(problem) = size.problem() {
            problems.push(problem);
            break;
        }
        if size.copies > LARGE && permit.is_none() {
            // Many connects may wait here, and none may hold a large Secret meanwhile.
            drop(secret);
            *permit = Some(limits.large_secrets.acquire(namespace).await);
            secret = secret_data(reader, limits, namespace, name).await?;
        }
        secrets.insert(name.clone(), secret);
    }
    Ok(secrets)
}

/// The content of a Secret. The Secret is read again after a while, so that a change of it is
/// seen.
async fn secret_data(
    reader: &Reader,
    limits: &Limits,
    namespace: &str,
    name: &str,
) -> Result<Option<Arc<SecretData>>, ObserveError> {
    let key = Key::shared(namespace, format!("data of {name}"));
    if let Some(data) = reader.cache.get(&key) {
        return Ok(Some(data));
    }
    // The size is not known before the Secret is in memory.
    let _reading = limits.secret_reads.acquire(namespace).await;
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
    reader.cache.insert(key, Arc::clone(&data), bytes.sum());
    Ok(Some(data))
}

/// Adds the workers' own Secrets to the view, and gives the salted hash of what each is to
/// hold.
pub(super) async fn worker_secrets(
    reader: &Reader,
    connect: ObjectKey<'_>,
    files: &BTreeMap<u32, File>,
    view: &mut ConnectView,
) -> Result<BTreeMap<u32, String>, ObserveError> {
    let mut hashes = BTreeMap::new();
    for (index, file) in files.iter().filter(|(_, file)| !file.variables.is_empty()) {
        yield_now().await;
        let found = worker_secret(reader, connect, *index, &file.variables).await?;
        let salt = found
            .as_ref()
            .filter(|live| !is_foreign(live, connect.uid))
            .and_then(salt);
        if let Some(salt) = &salt {
            hashes.insert(*index, render::secret_hash(salt, &file.variables));
        }
        if let Some(found) = found {
            view.live.insert(Object::Secret(*index), found);
        }
        view.secrets.insert(
            *index,
            WorkerSecret {
                variables: file.variables.clone(),
                salt,
            },
        );
    }
    Ok(hashes)
}

/// The workers that need no variables any more and whose Secret, which is `noted` as made,
/// still holds some. Such Secrets are emptied: deleting them would need a right over every
/// Secret.
pub(super) async fn emptied_secrets(
    reader: &Reader,
    connect: ObjectKey<'_>,
    files: &BTreeMap<u32, File>,
    noted: &BTreeSet<Object>,
    view: &mut ConnectView,
) -> Result<BTreeSet<u32>, ObserveError> {
    let (none, mut emptied) = (BTreeMap::new(), BTreeSet::new());
    for object in noted {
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
        let wanted = WorkerSecret {
            variables: BTreeMap::new(),
            salt: salt(&live),
        };
        if secret_presence(Some(&live), Some(&wanted), connect.uid) == Presence::Drifted {
            view.secrets.insert(index, wanted);
            view.live.insert(*object, live);
            emptied.insert(index);
        }
    }
    Ok(emptied)
}

/// A worker's Secret. One that was seen to be as wanted is not read again for a while.
pub(super) async fn worker_secret(
    reader: &Reader,
    connect: ObjectKey<'_>,
    index: u32,
    variables: &BTreeMap<String, String>,
) -> Result<Option<Value>, ObserveError> {
    let key = worker_key(connect, index);
    if let Some(live) = reader.cache.get::<Arc<Value>>(&key)
        && data(&live).is_some_and(|data| holds(&data, variables))
    {
        return Ok(Some(live.as_ref().clone()));
    }
    let secret = reader
        .get::<Secret>(connect.namespace, &names::worker(connect.name, index))
        .await?;
    let Some(live) = secret.map(|secret| json!(secret)) else {
        return Ok(None);
    };
    let is_ours = ownership(&live, connect.uid) == Presence::Current;
    if is_ours && data(&live).is_some_and(|data| holds(&data, variables)) {
        reader
            .cache
            .insert(key, Arc::new(live.clone()), memory_of(&live));
    }
    Ok(Some(live))
}

/// A Secret that holds what it should may still have the metadata of an earlier spec.
pub(super) fn compare_worker_secret(
    reader: &Reader,
    memory: &Memory,
    connect: ObjectKey<'_>,
    index: u32,
    desired: &Value,
    live: Option<&Value>,
    wanted: Option<&WorkerSecret>,
) -> Presence {
    let presence = match secret_presence(live, wanted, connect.uid) {
        Presence::Current => compare_object(memory, desired, live, connect.uid),
        other => other,
    };
    if presence != Presence::Current {
        // It is about to be written, and what is remembered of it will be outdated.
        reader.cache.remove(&worker_key(connect, index));
    }
    presence
}

/// What an observer remembers the Secret of a worker by.
fn worker_key(connect: ObjectKey<'_>, index: u32) -> Key {
    connect.cache_key(format!("variables of worker {index}"))
}

/// The content of a Secret.
fn data(live: &Value) -> Option<SecretData> {
    let data = serde_json::from_value::<Secret>(live.clone()).ok()?.data?;
    Some(
        data.into_iter()
            .map(|(key, value)| (key, value.0))
            .collect(),
    )
}

/// The values that the Secrets of connectors hold.
/// What is shorter than four characters is hidden nowhere, or common words would be.
pub(super) fn hidden(secrets: &Secrets) -> Vec<String> {
    let data = secrets.values().flatten().flat_map(|data| data.values());
    let mut values: Vec<String> = data
        .filter_map(|value| std::str::from_utf8(value).ok())
        .map(|value| value.trim().to_owned())
        .filter(|value| value.chars().count() >= 4)
        .collect();
    values.sort_unstable();
    values.dedup();
    values
}

/// Takes the values out of all that a worker says of itself, which goes into a status, Events and
/// the log.
pub(super) async fn hide(worker: &mut fsm::Worker, values: &[String]) {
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

/// Leaves out all that a worker says in words of its own.
pub(super) fn silence(worker: &mut fsm::Worker) {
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

fn salt(live: &Value) -> Option<Vec<u8>> {
    data(live)?.remove(names::SALT_KEY)
}

/// Whether a worker's Secret holds these variables, a salt, and nothing else.
fn holds(data: &SecretData, variables: &BTreeMap<String, String>) -> bool {
    data.len() == variables.len() + 1
        && data.contains_key(names::SALT_KEY)
        && variables
            .iter()
            .all(|(name, value)| data.get(name).map(Vec::as_slice) == Some(value.as_bytes()))
}

/// How it stands by what it holds, which is not rendered.
fn secret_presence(live: Option<&Value>, wanted: Option<&WorkerSecret>, uid: &str) -> Presence {
    let (Some(live), Some(wanted)) = (live, wanted) else {
        return Presence::Missing;
    };
    match presence(&Value::Null, Some(live), uid) {
        Presence::Current | Presence::Drifted => {
            if data(live).is_some_and(|data| holds(&data, &wanted.variables)) {
                Presence::Current
            } else {
                Presence::Drifted
            }
        }
        other => other,
    }
}
