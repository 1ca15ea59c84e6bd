//! Changes of one kind of object that wake objects of another: topics and connects look again when
//! their cluster changed, and a cluster when the access rules of its topics did.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use futures::stream::BoxStream;
use futures::{Stream, StreamExt};
use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, ObjectMeta};
use kube::core::DeserializeGuard;
use kube::runtime::reflector::ObjectRef;
use kube::{Resource, ResourceExt};
use parking_lot::Mutex;
use rivven_fsm::Reason;
use tokio::sync::broadcast;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use crate::api::{RivvenBackup, RivvenCluster, RivvenConnect, RivvenRestore, RivvenTopic};
use crate::cluster::observe::acls::{GATHERED_FOR, is_accepted};
use crate::k8s::caches::Caches;
use crate::k8s::caches::packed::Packed;
use crate::k8s::compare;
use crate::k8s::pod::incarnation;
use crate::names;
use crate::shared::canary;
use crate::shared::cluster_ref::serves;

/// How many changes of clusters a slow reader may be behind before it looks at everything.
const BACKLOG: usize = 1024;

/// The custom resources as the caches keep them.
pub(crate) type Cluster = DeserializeGuard<RivvenCluster>;
pub(crate) type Topic = Packed<RivvenTopic>;
pub(crate) type Connect = DeserializeGuard<RivvenConnect>;
pub(crate) type Backup = DeserializeGuard<RivvenBackup>;
pub(crate) type Restore = DeserializeGuard<RivvenRestore>;

/// Objects that are to look again.
pub(crate) type Woken<K> = BoxStream<'static, ObjectRef<K>>;

/// Objects are woken through the sender. The receiver lives as long as its controller, so sending
/// to it cannot fail before.
pub(crate) fn wake<K>() -> (UnboundedSender<ObjectRef<K>>, Woken<K>)
where
    K: Resource<DynamicType = ()> + Clone + 'static,
{
    let (sender, receiver) = unbounded_channel();
    let next =
        async |mut woken: UnboundedReceiver<_>| woken.recv().await.map(|object| (object, woken));
    (sender, futures::stream::unfold(receiver, next).boxed())
}

/// Wakes the owners of objects that the operator made, by their labels. A forged label only makes
/// an object look once more.
#[derive(Clone)]
pub(crate) struct Owners {
    clusters: UnboundedSender<ObjectRef<Cluster>>,
    connects: UnboundedSender<ObjectRef<Connect>>,
    backups: UnboundedSender<ObjectRef<Backup>>,
    restores: UnboundedSender<ObjectRef<Restore>>,
}

/// The owners that are woken.
pub(crate) struct WokenOwners {
    pub(crate) clusters: Woken<Cluster>,
    pub(crate) connects: Woken<Connect>,
    pub(crate) backups: Woken<Backup>,
    pub(crate) restores: Woken<Restore>,
}

impl Owners {
    pub(crate) fn new() -> (Self, WokenOwners) {
        let ((clusters, woken_clusters), (connects, woken_connects)) = (wake(), wake());
        let ((backups, woken_backups), (restores, woken_restores)) = (wake(), wake());
        let woken = WokenOwners {
            clusters: woken_clusters,
            connects: woken_connects,
            backups: woken_backups,
            restores: woken_restores,
        };
        let owners = Self {
            clusters,
            connects,
            backups,
            restores,
        };
        (owners, woken)
    }

    pub(crate) fn wake<K: Resource<DynamicType = ()>>(&self, object: &K) {
        let (labels, namespace) = (object.labels(), object.namespace().unwrap_or_default());
        if let Some(cluster) = labels.get(names::CLUSTER) {
            let _ = self
                .clusters
                .send(ObjectRef::new(cluster).within(&namespace));
        }
        if let Some(connect) = labels.get(names::CONNECT) {
            let _ = self
                .connects
                .send(ObjectRef::new(connect).within(&namespace));
        }
        if let Some(backup) = labels.get(names::BACKUP) {
            let _ = self.backups.send(ObjectRef::new(backup).within(&namespace));
        }
        if let Some(restore) = labels.get(names::RESTORE) {
            let _ = self
                .restores
                .send(ObjectRef::new(restore).within(&namespace));
        }
    }
}

/// Wakes the objects that refer to a cluster when something changed that matters to them: its
/// phase, its identity, or the start of a broker. Anything else, such as a message of its status,
/// would wake thousands of topics for nothing.
#[derive(Clone)]
pub(crate) struct ClusterChanges {
    sender: broadcast::Sender<(String, String)>,
    last: Arc<Mutex<HashMap<(String, String), String>>>,
}

impl ClusterChanges {
    pub(crate) fn new() -> Self {
        Self {
            sender: broadcast::channel(BACKLOG).0,
            last: Arc::default(),
        }
    }

    pub(crate) fn cluster(&self, cluster: &Cluster) {
        let Ok(found) = &cluster.0 else { return };
        let status = found.status.as_ref();
        let print = format!(
            "{:?} {:?} {:?} {:?} {:?} {:?}",
            found.metadata.uid,
            found.metadata.deletion_timestamp,
            status.and_then(|s| s.phase),
            (
                status.map(serves),
                canary::are_records_gone(found),
                canary::has_reason(found, &[Reason::RecordsGone, Reason::WritesRefused])
            ),
            found.spec.allowed_namespaces,
            found.annotations().get(names::ADOPTABLE_TOPICS)
        );
        self.changed(
            (found.namespace().unwrap_or_default(), found.name_any()),
            "cluster",
            &print,
        );
    }

    /// A cluster is gone, whatever was said of it last.
    pub(crate) fn gone(&self, cluster: &ObjectMeta) {
        let (namespace, name) = (
            cluster.namespace.clone().unwrap_or_default(),
            cluster.name.clone().unwrap_or_default(),
        );
        let key = format!("{namespace}/{name}");
        self.last.lock().retain(|(of, _), _| *of != key);
        // As in `changed`.
        let _ = self.sender.send((namespace, name));
    }

    /// Reports a change that no object shows.
    pub(crate) fn wake(&self, cluster: &ObjectMeta) {
        let [namespace, name] =
            [&cluster.namespace, &cluster.name].map(|part| part.clone().unwrap_or_default());
        // As in `changed`.
        let _ = self.sender.send((namespace, name));
    }

    pub(crate) fn pod(&self, pod: &k8s_openapi::api::core::v1::Pod) {
        let Some(cluster) = pod.labels().get(names::CLUSTER) else {
            return;
        };
        let print = incarnation(pod).unwrap_or_default();
        self.changed(
            (pod.namespace().unwrap_or_default(), cluster.clone()),
            &pod.name_any(),
            print,
        );
    }

    fn changed(&self, cluster: (String, String), part: &str, print: &str) {
        let key = (format!("{}/{}", cluster.0, cluster.1), part.to_owned());
        let before = self.last.lock().insert(key, print.to_owned());
        if before.as_deref() != Some(print) {
            // That nobody listens is no fault: a controller that starts looks at every object.
            let _ = self.sender.send(cluster);
        }
    }

    /// The objects that refer to a cluster that changed, as `find` knows them; for `None` it finds
    /// all.
    pub(crate) fn dependents<K>(
        &self,
        find: impl Fn(Option<(&str, &str)>) -> Vec<ObjectRef<K>> + Send + 'static,
    ) -> impl Stream<Item = ObjectRef<K>> + Send + 'static
    where
        K: Resource<DynamicType = ()> + Clone + Send + Sync + 'static,
    {
        let changes = self.sender.subscribe();
        futures::stream::unfold(changes, |mut changes| async move {
            match changes.recv().await {
                Ok(cluster) => Some((Some(cluster), changes)),
                // Too far behind to know which cluster: all objects look again.
                Err(broadcast::error::RecvError::Lagged(_)) => Some((None, changes)),
                Err(broadcast::error::RecvError::Closed) => None,
            }
        })
        .flat_map(move |changed| {
            let cluster = changed
                .as_ref()
                .map(|(namespace, name)| (namespace.as_str(), name.as_str()));
            futures::stream::iter(find(cluster))
        })
    }
}

/// Wakes clusters when the access rules of their topics changed, and those topics when the rules
/// are written. A cluster needs no other change of its topics, and there may be thousands.
#[derive(Clone)]
pub(crate) struct AclChanges {
    written: ClusterChanges,
    sender: broadcast::Sender<(String, String)>,
    /// The rules of each topic that has any, with the cluster that they are for.
    last: Arc<Mutex<HashMap<(String, String), String>>>,
}

impl AclChanges {
    pub(crate) fn new() -> Self {
        Self {
            written: ClusterChanges::new(),
            sender: broadcast::channel(BACKLOG).0,
            last: Arc::default(),
        }
    }

    /// A ConfigMap was seen.
    pub(crate) fn written(&self, map: &ConfigMap) {
        let Some(cluster) = map.labels().get(names::CLUSTER) else {
            return;
        };
        // That of somebody else has none in the cache, and nothing is to be remembered of it.
        let Some(data) = &map.data else { return };
        let file = data.get(names::ACLS_KEY);
        let print = compare::hash(&serde_json::json!(file));
        self.written.changed(
            (map.namespace().unwrap_or_default(), cluster.clone()),
            "acls",
            &print,
        );
    }

    /// The topics whose rules were not written, whenever some were.
    pub(crate) fn topics(
        &self,
        caches: Caches,
    ) -> impl Stream<Item = ObjectRef<Topic>> + Send + 'static {
        self.written.dependents(move |cluster| {
            let waits = |(namespace, name): &(String, String)| {
                let topic = caches
                    .topics
                    .get(namespace, name)
                    .and_then(|topic| topic.unpack().ok());
                let conditions = topic
                    .and_then(|topic| topic.status)
                    .map(|status| status.conditions);
                let is_told =
                    |told: &Condition| told.type_ == "AclsApplied" && told.status == "False";
                conditions.is_some_and(|conditions| conditions.iter().any(is_told))
            };
            let about = caches.topic_names.of(cluster).into_iter().filter(waits);
            about
                .map(|(namespace, name)| ObjectRef::new(&name).within(&namespace))
                .collect()
        })
    }

    /// A topic was seen, or is gone.
    pub(crate) fn topic(&self, topic: &RivvenTopic, is_gone: bool) {
        let key = (topic.namespace().unwrap_or_default(), topic.name_any());
        let made_on = topic
            .annotations()
            .get(names::TOPIC_MARK)
            .filter(|_| !topic.spec.acls.is_empty() && !is_gone);
        let print =
            made_on.map(|uid| format!("{uid} {} {:?}", is_accepted(topic), topic.spec.acls));
        let mut last = self.last.lock();
        let before = match &print {
            Some(print) => last.insert(key.clone(), print.clone()),
            None => last.remove(&key),
        };
        if before != print {
            let (home, cluster) = topic.spec.cluster_ref.target(&key.0);
            // As in `changed`.
            let _ = self.sender.send((home.to_owned(), cluster.to_owned()));
        }
    }

    /// The clusters concerned. Each change is told when what was gathered before it does not count
    /// any more.
    pub(crate) fn clusters(&self) -> impl Stream<Item = ObjectRef<Cluster>> + Send + 'static {
        let gather = async |mut changes: broadcast::Receiver<(String, String)>| {
            let mut changed = BTreeSet::new();
            while changed.is_empty() {
                match changes.recv().await {
                    Ok(cluster) => drop(changed.insert(cluster)),
                    // The next change of that cluster, or its resync, makes up for it.
                    Err(broadcast::error::RecvError::Lagged(_)) => {}
                    Err(broadcast::error::RecvError::Closed) => return None,
                }
            }
            tokio::time::sleep(GATHERED_FOR).await;
            changed.extend(std::iter::from_fn(|| changes.try_recv().ok()));
            tokio::time::sleep(GATHERED_FOR).await;
            Some((futures::stream::iter(changed), changes))
        };
        let clusters = futures::stream::unfold(self.sender.subscribe(), gather).flatten();
        clusters.map(|(namespace, name)| ObjectRef::new(&name).within(&namespace))
    }
}
