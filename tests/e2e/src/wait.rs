//! Waiting for a condition, with a limit and the condition's name in the failure.

use std::fmt::Debug;
use std::pin::pin;
use std::time::Duration;

use anyhow::{Result, bail};
use futures::{Stream, StreamExt};
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Api, Resource};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::time::{Instant, timeout_at};

/// How long anything may take on a slow shared machine.
const LIMIT: Duration = Duration::from_mins(3);
/// The limit for values that update only every few minutes, and for a status that keeps changing.
const PATIENCE: Duration = Duration::from_mins(8);
/// How often the condition is looked at.
const PACE: Duration = Duration::from_millis(200);

/// The same where the time is measured.
const FINE_PACE: Duration = Duration::from_millis(20);

/// Watches an object until `look` finds something in it; `None` is one that is not there. This sees
/// it sooner than looking again and again, and leaves the API server alone.
pub async fn watched<K, T>(
    what: &str,
    api: &Api<K>,
    name: &str,
    look: impl Fn(Option<K>) -> Option<T>,
) -> Result<T>
where
    K: Resource<DynamicType = ()> + Clone + Debug + Serialize + DeserializeOwned + Send + 'static,
{
    let updates = watcher::watch_object(api.clone(), name).default_backoff();
    while_changing(what, updates.boxed(), look).await
}

/// Waits until `look` finds something in one of the `updates` of an object. The limit starts again with
/// each new status, because one wait can span several restarts, and a busy machine is slow at each.
pub async fn while_changing<K: Serialize, T>(
    what: &str,
    updates: impl Stream<Item = watcher::Result<Option<K>>>,
    look: impl Fn(Option<K>) -> Option<T>,
) -> Result<T> {
    let (mut updates, began) = (pin!(updates), Instant::now());
    let (mut status, mut changed) = (Value::Null, began);
    loop {
        let deadline = (changed + LIMIT).min(began + PATIENCE);
        match timeout_at(deadline, updates.next()).await {
            Ok(Some(Ok(object))) => {
                let latest = json!(object)["status"].clone();
                if latest != status {
                    (status, changed) = (latest, Instant::now());
                }
                if let Some(found) = look(object) {
                    return Ok(found);
                }
            }
            Ok(Some(Err(error))) => eprintln!("looked for {what}: {error}"),
            Ok(None) | Err(_) => {
                let (waited, unchanged) = (began.elapsed().as_secs(), changed.elapsed().as_secs());
                bail!(
                    "timed out after {waited} s: {what}; status unchanged for {unchanged} s: {status}"
                )
            }
        }
    }
}

/// Looks until there is something.
pub async fn until<T, F>(what: &str, look: impl FnMut() -> F) -> Result<T>
where
    F: Future<Output = Result<Option<T>>>,
{
    looked(what, PACE, LIMIT, look).await
}

/// The same for what is told only every few minutes, such as how full a disk is: the kubelet is asked
/// every minute, and its answer is seen at the next look.
pub async fn patiently<T, F>(what: &str, look: impl FnMut() -> F) -> Result<T>
where
    F: Future<Output = Result<Option<T>>>,
{
    looked(what, PACE, PATIENCE, look).await
}

/// Looks often until there is something: the time that it takes is measured.
pub async fn closely<T, F>(what: &str, look: impl FnMut() -> F) -> Result<T>
where
    F: Future<Output = Result<Option<T>>>,
{
    looked(what, FINE_PACE, LIMIT, look).await
}

/// The connection to the API server broke under a request: of thousands in a row one may meet its
/// end.
fn is_broken_connection(error: &anyhow::Error) -> bool {
    matches!(
        error.downcast_ref::<kube::Error>(),
        Some(kube::Error::Service(_) | kube::Error::HyperError(_))
    )
}

async fn looked<T, F>(
    what: &str,
    pace: Duration,
    limit: Duration,
    mut look: impl FnMut() -> F,
) -> Result<T>
where
    F: Future<Output = Result<Option<T>>>,
{
    let began = Instant::now();
    loop {
        match look().await {
            Ok(Some(found)) => return Ok(found),
            Ok(None) => {}
            // It says nothing of what is looked at.
            Err(error) if is_broken_connection(&error) => eprintln!("looked for {what}: {error}"),
            Err(error) => return Err(error),
        }
        if began.elapsed() > limit {
            bail!("timed out after {} s: {what}", limit.as_secs());
        }
        tokio::time::sleep(pace).await;
    }
}
