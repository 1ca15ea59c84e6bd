//! Broadcasts changes of clusters to the controllers that depend on them.

use std::collections::HashMap;
use std::sync::Arc;

use futures::StreamExt;
use futures::stream::{self, BoxStream};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use parking_lot::Mutex;
use tokio::sync::broadcast;

use super::key::ObjectKey;

/// A subscriber that falls this many changes behind reconciles all its objects.
pub(crate) const BACKLOG: usize = 1024;

/// A namespace and a name.
pub(crate) type Name = (String, String);
/// A stream of objects to reconcile.
pub(crate) type Trigger = BoxStream<'static, Name>;

pub(crate) fn name_of(meta: &ObjectMeta) -> Name {
    let key = ObjectKey::of_meta(meta);
    (key.namespace.to_owned(), key.name.to_owned())
}

#[derive(Clone)]
pub(crate) struct Changes {
    sender: broadcast::Sender<Name>,
    /// The last fingerprint of each part of each cluster.
    last: Arc<Mutex<HashMap<Name, HashMap<String, String>>>>,
}

impl Changes {
    pub(crate) fn new() -> Self {
        Self {
            sender: broadcast::channel(BACKLOG).0,
            last: Arc::default(),
        }
    }

    pub(crate) fn send(&self, cluster: Name) {
        // It fails without subscribers, but a controller that starts reconciles every object.
        let _ = self.sender.send(cluster);
    }

    pub(crate) fn send_if_changed(&self, cluster: Name, part: &str, fingerprint: &str) {
        let mut last = self.last.lock();
        let parts = last.entry(cluster.clone()).or_default();
        let before = parts.insert(part.to_owned(), fingerprint.to_owned());
        if before.as_deref() != Some(fingerprint) {
            self.send(cluster);
        }
    }

    pub(crate) fn send_deleted(&self, cluster: Name) {
        self.last.lock().remove(&cluster);
        self.send(cluster);
    }

    /// Maps each changed cluster to the objects that `find` returns. `None` stands for any cluster.
    pub(crate) fn subscribe(
        &self,
        find: impl Fn(Option<(&str, &str)>) -> Vec<Name> + Send + 'static,
    ) -> Trigger {
        let changes = stream::unfold(self.sender.subscribe(), |mut changes| async move {
            match changes.recv().await {
                Err(broadcast::error::RecvError::Closed) => None,
                received => Some((received.ok(), changes)),
            }
        });
        let objects = changes.flat_map(move |changed| {
            stream::iter(find(changed.as_ref().map(|(ns, name)| (&**ns, &**name))))
        });
        objects.boxed()
    }
}
