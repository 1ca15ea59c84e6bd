//! Waits for conditions. A timeout error names the condition.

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

/// The default timeout, which allows for a slow shared machine.
const LIMIT: Duration = Duration::from_mins(3);
/// The timeout for values that update only every few minutes, and for a status that keeps changing.
const LONG_LIMIT: Duration = Duration::from_mins(8);
/// The polling interval.
const PACE: Duration = Duration::from_millis(200);

/// The polling interval for measurements of time.
const FINE_PACE: Duration = Duration::from_millis(20);

/// Watches an object until `look` returns a value. `look` gets `None` if the object does not exist.
///
/// A watch reacts sooner than polling, and puts less load on the API server.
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

/// Waits until `look` returns a value for one of an object's `updates`.
///
/// Each new status resets the timeout: one wait can span several restarts, each slow on a busy machine.
pub async fn while_changing<K: Serialize, T>(
    what: &str,
    updates: impl Stream<Item = watcher::Result<Option<K>>>,
    look: impl Fn(Option<K>) -> Option<T>,
) -> Result<T> {
    let (mut updates, began) = (pin!(updates), Instant::now());
    let (mut status, mut changed) = (Value::Null, began);
    loop {
        let deadline = (changed + LIMIT).min(began + LONG_LIMIT);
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

/// Polls until `look` returns a value.
pub async fn until<T, F>(what: &str, look: impl FnMut() -> F) -> Result<T>
where
    F: Future<Output = Result<Option<T>>>,
{
    looked(what, PACE, LIMIT, look).await
}

/// Like [`until`], with a longer timeout, for values that update only every few minutes. For
/// example, disk usage is read from the kubelet every minute and reported at the next check.
pub async fn patiently<T, F>(what: &str, look: impl FnMut() -> F) -> Result<T>
where
    F: Future<Output = Result<Option<T>>>,
{
    looked(what, PACE, LONG_LIMIT, look).await
}

/// Like [`until`], with a short polling interval, for measurements of time.
pub async fn closely<T, F>(what: &str, look: impl FnMut() -> F) -> Result<T>
where
    F: Future<Output = Result<Option<T>>>,
{
    looked(what, FINE_PACE, LIMIT, look).await
}

/// Whether the connection to the API server broke, which happens about once in thousands of polls.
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
            // A broken connection is unrelated to the condition, so poll again.
            Err(error) if is_broken_connection(&error) => eprintln!("looked for {what}: {error}"),
            Err(error) => return Err(error),
        }
        if began.elapsed() > limit {
            bail!("timed out after {} s: {what}", limit.as_secs());
        }
        tokio::time::sleep(pace).await;
    }
}

#[cfg(test)]
mod tests {
    use futures::stream;
    use serde_json::{Value, json};

    use super::*;

    /// Waits for the status 4, while the next of `statuses` arrives every 100 seconds. Returns the error.
    async fn failure(statuses: impl Iterator<Item = u32>) -> Option<String> {
        let updates = stream::iter(statuses).then(|status| async move {
            tokio::time::sleep(Duration::from_secs(100)).await;
            Ok(Some(json!({ "status": status })))
        });
        let look = |object: Option<Value>| (object?["status"] == 4).then_some(());
        let waited = while_changing("status 4", updates, look).await;
        waited.err().map(|error| error.to_string())
    }

    #[tokio::test(start_paused = true)]
    async fn a_wait_tolerates_slow_progress_and_times_out_with_the_last_status() {
        assert_eq!(failure(1..).await, None);
        assert_eq!(
            failure(std::iter::repeat(1)).await.as_deref(),
            Some("timed out after 280 s: status 4; status unchanged for 180 s: 1")
        );
        assert_eq!(
            failure([1, 2].into_iter().cycle()).await.as_deref(),
            Some("timed out after 480 s: status 4; status unchanged for 80 s: 2")
        );
    }
}
