//! Watches one key of a user's ConfigMap. The caches lack it, because it has no label of ours.

use std::time::Duration;

use futures::StreamExt;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::runtime::watcher;
use kube::{Api, Client};
use tokio::sync::watch;

use super::backoff::WatchBackoff;
use super::caches::progress::is_refused;
use super::error::ObserveError;
use super::failed_read;
use crate::errors::cause;
use crate::memory::{Followed, NoText};

const FIRST_ANSWER: Duration = Duration::from_secs(10);

/// Starts a watch and waits for its first result. It ends when all clones of the result are dropped.
pub(crate) async fn follow(
    client: Client,
    namespace: &str,
    name: &str,
    key: &'static str,
    on_change: impl Fn() + Send + 'static,
) -> Followed {
    let unanswered = NoText::FailedRead("the API server has not answered".to_owned());
    let (sender, mut receiver) = watch::channel(Err(unanswered));
    let backoff = WatchBackoff::default();
    let api: Api<ConfigMap> = Api::namespaced(backoff.client(client, || {}), namespace);
    let maps = backoff.delay(watcher::watch_object(api, name).boxed());
    tokio::spawn(async move {
        let mut maps = std::pin::pin!(maps.take_until(sender.closed()));
        while let Some(map) = maps.next().await {
            let text = match map {
                Ok(Some(map)) => (map.data.and_then(|mut data| data.remove(key)))
                    .ok_or_else(|| NoText::Unavailable(format!("it has no key {key}"))),
                Ok(None) => Err(NoText::Unavailable("it does not exist".to_owned())),
                // A watch that recovers sends no event, so the error would stay.
                Err(_) if sender.borrow().is_ok() => continue,
                Err(error) if is_refused(&error) => Err(NoText::Unavailable(cause(&error))),
                Err(error) => Err(NoText::FailedRead(cause(&error))),
            };
            sender.send_modify(|current| *current = text);
            on_change();
        }
    });
    let _ = tokio::time::timeout(FIRST_ANSWER, receiver.changed()).await;
    receiver
}

/// Returns the current text, or why there is none.
pub(crate) fn text_of(followed: &Followed, namespace: &str, name: &str) -> Result<String, String> {
    followed.borrow().clone().map_err(|error| match error {
        NoText::Unavailable(why) => why,
        NoText::FailedRead(why) => {
            let source = kube::Error::Service(why.clone().into());
            failed_read::record(&ObserveError::reading("ConfigMap", namespace, name)(source));
            why
        }
    })
}
