//! Watches one key of a user's ConfigMap. The caches lack it, because it has no label of ours.

use std::time::Duration;

use futures::StreamExt;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::Api;
use kube::runtime::{WatchStreamExt, watcher};
use tokio::sync::watch;

use crate::errors::cause;
use crate::memory::Followed;

const FIRST_ANSWER: Duration = Duration::from_secs(10);

/// Starts a watch and waits for its first result. It ends when all clones of the result are dropped.
pub(crate) async fn follow(
    api: Api<ConfigMap>,
    name: &str,
    key: &'static str,
    on_change: impl Fn() + Send + 'static,
) -> Followed {
    let (sender, mut receiver) = watch::channel(Err("the API server has not answered".to_owned()));
    let maps = watcher::watch_object(api, name).default_backoff();
    tokio::spawn(async move {
        let mut maps = std::pin::pin!(maps.take_until(sender.closed()));
        while let Some(map) = maps.next().await {
            let text = match map {
                Ok(Some(map)) => (map.data.and_then(|mut data| data.remove(key)))
                    .ok_or_else(|| format!("it has no key {key}")),
                Ok(None) => Err("it does not exist".to_owned()),
                // A watch that recovers sends no event, so the error would stay.
                Err(_) if sender.borrow().is_ok() => continue,
                Err(error) => Err(cause(&error)),
            };
            sender.send_modify(|current| *current = text);
            on_change();
        }
    });
    let _ = tokio::time::timeout(FIRST_ANSWER, receiver.changed()).await;
    receiver
}
