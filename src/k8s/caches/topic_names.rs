//! Finds the `RivvenTopic` objects of a cluster or a topic.

use std::collections::BTreeSet;
use std::sync::Arc;

use kube::ResourceExt;
use parking_lot::Mutex;

use crate::api::RivvenTopic;
use crate::k8s::changes::Name;

/// An index of `RivvenTopic` objects by cluster and topic, which avoids scanning thousands. Callers
/// check the objects themselves, so a stale entry is harmless.
///
/// Each entry is `cluster-namespace/cluster/topic/namespace/name`. No part contains a slash.
#[derive(Clone, Default)]
pub struct TopicNames {
    entries: Arc<Mutex<BTreeSet<String>>>,
    /// During a live read: the clusters whose topics were queried. `None` stands for all.
    pub(super) queried: Option<Arc<Mutex<BTreeSet<Option<Name>>>>>,
}

impl TopicNames {
    /// Adds an object. Must be called before the object is reconciled.
    pub fn insert(&self, topic: &RivvenTopic) {
        self.entries.lock().insert(path(topic));
    }

    /// Removes a deleted object, and returns the others that name its topic.
    pub fn remove(&self, topic: &RivvenTopic) -> Vec<(String, String)> {
        self.entries.lock().remove(&path(topic));
        self.duplicates(topic)
    }

    /// Returns the namespace and name of the other objects that name the same topic.
    pub fn duplicates(&self, topic: &RivvenTopic) -> Vec<(String, String)> {
        let own = (topic.namespace().unwrap_or_default(), topic.name_any());
        let (cluster_ns, cluster) = topic.spec.cluster_ref.target(&own.0);
        let mut others = self.of_topic(cluster_ns, cluster, &topic.topic_name());
        others.retain(|other| *other != own);
        others
    }

    /// Returns the namespace and name of the objects that name a topic of a cluster.
    pub fn of_topic(&self, cluster_ns: &str, cluster: &str, topic: &str) -> Vec<(String, String)> {
        self.note_query(Some((cluster_ns, cluster)));
        self.under(&format!("{cluster_ns}/{cluster}/{topic}/"))
    }

    /// Returns the namespace and name of the objects that refer to a cluster, or to any if `None`.
    pub fn of(&self, cluster: Option<(&str, &str)>) -> Vec<(String, String)> {
        self.note_query(cluster);
        self.under(&cluster.map_or_else(String::new, |(cluster_ns, cluster)| {
            format!("{cluster_ns}/{cluster}/")
        }))
    }

    /// Returns the topics that the objects of a cluster name.
    pub(crate) fn topics(&self, cluster_ns: &str, cluster: &str) -> Vec<String> {
        let (all, prefix) = (self.entries.lock(), format!("{cluster_ns}/{cluster}/"));
        let paths = all
            .range(prefix.clone()..)
            .map_while(|path| path.strip_prefix(&prefix));
        paths
            .filter_map(|path| Some(path.split_once('/')?.0.to_owned()))
            .collect()
    }

    /// Returns a view of this index for one live read.
    pub(super) fn noting_queries(&self) -> Self {
        Self {
            entries: Arc::clone(&self.entries),
            queried: Some(Arc::default()),
        }
    }

    /// Returns a view of this index whose queries no live read confirms.
    pub(crate) fn unconfirmed(&self) -> Self {
        Self {
            entries: Arc::clone(&self.entries),
            queried: None,
        }
    }

    fn note_query(&self, cluster: Option<(&str, &str)>) {
        if let Some(queried) = &self.queried {
            let cluster = cluster.map(|(namespace, name)| (namespace.to_owned(), name.to_owned()));
            queried.lock().insert(cluster);
        }
    }

    fn under(&self, prefix: &str) -> Vec<(String, String)> {
        let all = self.entries.lock();
        let found = all
            .range(prefix.to_owned()..)
            .take_while(|path| path.starts_with(prefix));
        let object = |path: &String| {
            let (path, name) = path.rsplit_once('/')?;
            Some((path.rsplit_once('/')?.1.to_owned(), name.to_owned()))
        };
        found.filter_map(object).collect()
    }
}

fn path(topic: &RivvenTopic) -> String {
    let own = topic.namespace().unwrap_or_default();
    let (cluster_ns, cluster) = topic.spec.cluster_ref.target(&own);
    format!(
        "{cluster_ns}/{cluster}/{}/{own}/{}",
        topic.topic_name(),
        topic.name_any()
    )
}
