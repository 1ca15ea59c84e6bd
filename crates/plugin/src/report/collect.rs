//! Collects the objects, Events and logs of a report from the API server. Reads no Secret.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;
use futures::{StreamExt, stream};
use k8s_openapi::api::core::v1::{Event, Pod};
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::Resource;
use kube::api::{Api, ListParams, LogParams};
use rivven_fsm::Kind;
use rivven_operator::api::resource;
use rivven_operator::names;
use serde_json::Value;

use crate::logs;
use crate::server::{Error, Server};

/// The kinds that the operator creates, and those that Kubernetes derives from them.
const MADE: [(&str, &str); 16] = [
    ("api/v1", "configmaps"),
    ("api/v1", "persistentvolumeclaims"),
    ("api/v1", PODS),
    ("api/v1", "services"),
    ("apis/apps/v1", "controllerrevisions"),
    ("apis/apps/v1", "deployments"),
    ("apis/apps/v1", "replicasets"),
    ("apis/apps/v1", "statefulsets"),
    ("apis/batch/v1", "cronjobs"),
    ("apis/batch/v1", "jobs"),
    ("apis/cert-manager.io/v1", "certificates"),
    ("apis/discovery.k8s.io/v1", "endpointslices"),
    ("apis/monitoring.coreos.com/v1", "servicemonitors"),
    ("apis/networking.k8s.io/v1", "ingresses"),
    ("apis/networking.k8s.io/v1", "networkpolicies"),
    ("apis/policy/v1", "poddisruptionbudgets"),
];
const PODS: &str = "pods";
/// The operator's own pods.
const OPERATOR: &str = "operator-pods";
/// How many logs are read at a time.
const AT_ONCE: usize = 8;

/// What was read, and what could not be.
#[derive(Debug, Default)]
pub struct Found {
    /// The objects, by kind.
    pub objects: BTreeMap<String, Vec<Value>>,
    /// The Events of these objects.
    pub events: Vec<Value>,
    /// The logs, by pod and container.
    pub logs: Vec<(String, String)>,
    /// The version of Kubernetes.
    pub kubernetes: Option<String>,
    /// What could not be read, and why.
    pub unread: Vec<String>,
}

struct Log {
    namespace: String,
    pod: String,
    container: String,
    /// Whether this is the log from before the last restart.
    previous: bool,
}

/// Collects the data of one cluster, or of all in the namespace. `tail`: the number of lines per log.
pub async fn collect(server: &Server, name: Option<&str>, tail: i64) -> Result<Found, Error> {
    let mut found = Found::default();
    let namespace = server.namespace.as_str();
    let clusters = server.clusters(Some(namespace), name).await?;
    let names = names_of(&clusters);
    found.objects.insert("rivvenclusters".to_owned(), clusters);
    let all = ListParams::default();
    let refers = |object: &Value| {
        let to = &object["spec"]["clusterRef"];
        to["namespace"].as_str().is_none_or(|to| to == namespace) && is_one(&to["name"], &names)
    };
    for (kind, list) in server.dependents(Some(namespace)).await {
        found.keep(&resource(kind).plural, list, refers);
    }
    let [connects, backups, restores] =
        ["rivvenconnects", "rivvenbackups", "rivvenrestores"].map(|kind| names_of(found.of(kind)));

    let made =
        ListParams::default().labels(&format!("{}={}", names::MANAGED_BY.0, names::MANAGED_BY.1));
    let paths = MADE.map(|(api, kind)| format!("/{api}/namespaces/{namespace}/{kind}"));
    let belongs = |object: &Value| {
        let labels = &object["metadata"]["labels"];
        is_one(&labels[names::CLUSTER], &names)
            || is_one(&labels[names::CONNECT], &connects)
            || is_one(&labels[names::BACKUP], &backups)
            || is_one(&labels[names::RESTORE], &restores)
    };
    for ((_, kind), read) in MADE
        .into_iter()
        .zip(join_all(paths.iter().map(|path| server.list_at(path, &made))).await)
    {
        found.keep(kind, read, belongs);
    }
    let operator =
        ListParams::default().labels(&format!("{}={}", names::OPERATOR.0, names::OPERATOR.1));
    found.keep(OPERATOR, server.list::<Pod>(None, &operator).await, |_| {
        true
    });
    found.keep_named(server).await;

    let events = server.list::<Event>(Some(namespace), &all).await;
    found.keep("events", events, |_| true);
    let about = names_of(found.objects.values().flatten());
    let events = found.objects.remove("events").unwrap_or_default();
    let is_about = |event: &Value| {
        let object = &event["involvedObject"]["name"];
        is_one(object, &about)
            || object
                .as_str()
                .is_some_and(|object| was_of(object, &names, &connects))
    };
    found.events = events.into_iter().filter(is_about).collect();

    match server.client.apiserver_version().await {
        Ok(version) => found.kubernetes = Some(version.git_version),
        Err(error) => found
            .unread
            .push(format!("the version of Kubernetes: {}", Error::from(error))),
    }
    found.read_logs(server, tail).await;
    Ok(found)
}

impl Found {
    /// The objects of a kind.
    pub fn of(&self, kind: &str) -> &[Value] {
        self.objects.get(kind).map_or(&[], Vec::as_slice)
    }

    /// The operator's own pods.
    pub fn operator(&self) -> &[Value] {
        self.of(OPERATOR)
    }

    /// Stores the objects that belong in the report, or records why they could not be listed.
    fn keep(
        &mut self,
        kind: &str,
        read: Result<Vec<Value>, kube::Error>,
        belongs: impl Fn(&Value) -> bool,
    ) {
        match read {
            Ok(objects) => {
                let objects: Vec<Value> = objects.into_iter().filter(belongs).collect();
                if !objects.is_empty() {
                    self.objects.insert(kind.to_owned(), objects);
                }
            }
            // This Kubernetes has no such kind.
            Err(kube::Error::Api(status)) if status.code == 404 => {}
            Err(error) => self.unread.push(format!("{kind}: {}", Error::from(error))),
        }
    }

    /// Reads the cluster-scoped objects that the collected objects refer to.
    async fn keep_named(&mut self, server: &Server) {
        let named = |kind: &str, field: &str| -> BTreeSet<String> {
            self.of(kind)
                .iter()
                .filter_map(|object| Some(object.pointer(field)?.as_str()?.to_owned()))
                .filter(|name| names::is_valid(name))
                .collect()
        };
        let definitions = Kind::ALL
            .map(resource)
            .map(|it| format!("{}.{}", it.plural, it.group));
        let all = [
            (
                "nodes",
                "/api/v1/nodes".to_owned(),
                named(PODS, "/spec/nodeName"),
            ),
            (
                "storageclasses",
                "/apis/storage.k8s.io/v1/storageclasses".to_owned(),
                named("persistentvolumeclaims", "/spec/storageClassName"),
            ),
            (
                "customresourcedefinitions",
                CustomResourceDefinition::url_path(&(), None),
                definitions.into(),
            ),
        ];
        for (kind, path, names) in all {
            let read = join_all(names.iter().map(|name| server.get_at(&path, name))).await;
            let is_there = |read: &Result<Value, kube::Error>| !matches!(read, Err(kube::Error::Api(status)) if status.code == 404);
            self.keep(kind, read.into_iter().filter(is_there).collect(), |_| true);
        }
    }

    async fn read_logs(&mut self, server: &Server, tail: i64) {
        let logs: Vec<Log> = self
            .of(PODS)
            .iter()
            .chain(self.operator())
            .flat_map(logs_of)
            .collect();
        let read = stream::iter(logs.into_iter().map(|log| async move {
            let pods = Api::<Pod>::namespaced(server.client.clone(), &log.namespace);
            let params = LogParams {
                container: Some(log.container.clone()),
                previous: log.previous,
                tail_lines: Some(tail),
                timestamps: true,
                ..LogParams::default()
            };
            let text = logs::read(&pods, log.pod.clone(), &params).await;
            (log, text)
        }))
        .buffered(AT_ONCE);
        for (log, text) in read.collect::<Vec<_>>().await {
            let name = format!(
                "{}/{}{}",
                log.pod,
                log.container,
                if log.previous { ".previous" } else { "" }
            );
            match text {
                Ok(text) if text.is_empty() => {}
                Ok(text) => self.logs.push((name, text)),
                Err(why) => self.unread.push(format!("the log of {name}: {why}")),
            }
        }
    }
}

fn names_of<'a>(objects: impl IntoIterator<Item = &'a Value>) -> BTreeSet<String> {
    objects
        .into_iter()
        .filter_map(|object| Some(object["metadata"]["name"].as_str()?.to_owned()))
        .collect()
}

fn is_one(name: &Value, names: &BTreeSet<String>) -> bool {
    name.as_str().is_some_and(|name| names.contains(name))
}

/// Whether `object` is named like a pod or volume claim of these owners. It may have been deleted.
fn was_of(object: &str, clusters: &BTreeSet<String>, connects: &BTreeSet<String>) -> bool {
    let pod = object.strip_prefix("data-").unwrap_or(object);
    clusters
        .iter()
        .any(|cluster| names::ordinal(cluster, pod).is_some())
        || connects
            .iter()
            .any(|connect| object.starts_with(&names::connect(connect)))
}

/// The log of each container of a pod, and the previous log of each restarted container.
fn logs_of(pod: &Value) -> Vec<Log> {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let all = |part: &str, fields: [&str; 2]| -> Vec<Value> {
        fields
            .iter()
            .filter_map(|field| pod[part][field].as_array())
            .flatten()
            .cloned()
            .collect()
    };
    let containers = all("spec", ["initContainers", "containers"]);
    let statuses = all("status", ["initContainerStatuses", "containerStatuses"]);
    let restarted = statuses
        .into_iter()
        .filter(|status| status["restartCount"].as_i64() > Some(0));
    let log = |container: &Value, previous: bool| Log {
        namespace: text(&pod["metadata"]["namespace"]),
        pod: text(&pod["metadata"]["name"]),
        container: text(&container["name"]),
        previous,
    };
    let now = containers.iter().map(|container| log(container, false));
    now.chain(restarted.map(|container| log(&container, true)))
        .collect()
}
