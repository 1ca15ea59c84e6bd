//! A client for the API server, configured like kubectl.

use std::borrow::Borrow;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use futures::future::join_all;
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{ConfigMap, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::api::{GetParams, ListParams, Patch, PatchParams};
use kube::core::{DynamicObject, Request, Resource};
use kube::{Api, Client, ResourceExt};
use rivven_fsm::Kind;
use rivven_operator::api::{RivvenCluster, RivvenClusterSpec, resource};
use rivven_operator::k8s::caches::shallow::Shallow;
use rivven_operator::{accepted_spec, names};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::{duration, kubeconfig, lenient, name};

/// The connect timeout. It is short because a user waits at the terminal.
const PATIENCE: Duration = Duration::from_secs(10);
/// The field manager. Flux undoes the changes of each one whose name begins with `kubectl`.
pub const MANAGER: &str = "rivven-plugin";
/// The maximum number of names that an error message lists.
const NAMED: usize = 10;
/// The kinds that refer to a cluster, in the order in which they are shown.
pub const DEPENDENTS: [Kind; Kind::ALL.len() - 1] = [
    Kind::Topic,
    Kind::Connect,
    Kind::Backup,
    Kind::Restore,
    Kind::User,
];

/// Which API server, and which namespace. The flags are kubectl's.
#[derive(Clone, Debug, Default, Args)]
pub struct Target {
    /// Path of the kubeconfig file.
    #[arg(long, global = true, value_name = "FILE", help_heading = "Where")]
    pub kubeconfig: Option<PathBuf>,
    /// Context of the kubeconfig file.
    #[arg(long, global = true, value_name = "NAME", help_heading = "Where")]
    pub context: Option<String>,
    /// Namespace. Default: that of the context.
    #[arg(
        short,
        long,
        global = true,
        value_name = "NAME",
        help_heading = "Where"
    )]
    pub namespace: Option<String>,
    /// Kubernetes user to impersonate.
    #[arg(
        long = "as",
        global = true,
        value_name = "USER",
        help_heading = "Where"
    )]
    pub impersonate: Option<String>,
    /// Kubernetes group to impersonate.
    #[arg(
        long,
        global = true,
        value_name = "NAME",
        requires = "impersonate",
        help_heading = "Where"
    )]
    pub as_group: Vec<String>,
    /// How long the API server may be silent.
    #[arg(long, global = true, value_name = "TIME", value_parser = request_timeout, help_heading = "Where")]
    pub request_timeout: Option<Duration>,
}

/// As for kubectl, a number without a unit means seconds.
fn request_timeout(text: &str) -> Result<Duration, &'static str> {
    let seconds = text.parse::<u32>().map(|it| Duration::from_secs(it.into()));
    seconds.or_else(|_| duration::parse(text))
}

/// Why a command failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The kubeconfig cannot be used.
    #[error("{0}")]
    Config(String),
    /// The CRDs are not installed.
    #[error("the custom resource definitions of the Rivven operator are not installed")]
    NotInstalled,
    /// The API server refused, or did not answer.
    #[error("{}", in_words(.0))]
    Kubernetes(kube::Error),
    /// The output cannot be written.
    #[error("{0}")]
    Output(#[from] std::io::Error),
    /// The user's input is invalid.
    #[error("{0}")]
    Usage(String),
}

// Not `#[from]`: the message has the cause already, and a chain of errors would repeat it.
impl From<kube::Error> for Error {
    fn from(error: kube::Error) -> Self {
        Self::Kubernetes(error)
    }
}

impl From<anyhow::Error> for Error {
    fn from(error: anyhow::Error) -> Self {
        let message = format!("{error:#}");
        match error.downcast() {
            Ok(output @ Self::Output(_)) => output,
            _ => Self::Usage(message),
        }
    }
}

fn in_words(error: &kube::Error) -> String {
    match error {
        kube::Error::Api(status) if !status.message.is_empty() => status.message.clone(),
        other => {
            // The innermost error has the cause.
            let (mut words, mut inner) = (other.to_string(), std::error::Error::source(other));
            while let Some(error) = inner {
                let more = error.to_string();
                if !words.contains(&more) {
                    words = format!("{words}: {more}");
                }
                inner = error.source();
            }
            words
        }
    }
}

/// The error for a name that [`name`] refuses.
pub fn invalid(field: &str, name: &str, why: &str) -> Error {
    Error::Usage(format!("invalid {field} {name:?}: {why}"))
}

/// The name of an object.
pub fn name_of(object: &Value) -> &str {
    object["metadata"]["name"].as_str().unwrap_or_default()
}

/// The namespace of an object.
pub fn namespace_of(object: &Value) -> &str {
    object["metadata"]["namespace"].as_str().unwrap_or_default()
}

/// The condition of an object that has this type and status.
pub fn condition<'a>(object: &'a Value, kind: &str, status: &str) -> Option<&'a Value> {
    let conditions = object["status"]["conditions"].as_array()?;
    conditions
        .iter()
        .find(|one| one["type"] == kind && one["status"] == status)
}

/// Copies `fields` from an object, except those that are null or an empty object.
pub fn pick(object: &Value, fields: &[&str]) -> Value {
    let all = fields.iter().map(|field| (*field, object[field].clone()));
    all.filter(|(_, value)| !value.is_null() && *value != json!({}))
        .collect()
}

/// Lists the names that exist, for the error about one that does not.
pub fn existing(names: &[impl Borrow<str>]) -> String {
    let more = names.len().saturating_sub(NAMED);
    match names {
        [] => "there is none".to_owned(),
        [one] => format!("there is {}", one.borrow()),
        _ if more > 0 => format!("there are {} and {more} more", names[..NAMED].join(", ")),
        _ => format!("there are {}", names.join(", ")),
    }
}

/// The message for an unknown cluster name, which lists the existing clusters.
fn no_such(name: &str, namespace: Option<&str>, others: &[Value]) -> String {
    let place = namespace.map_or_else(
        || "any namespace".to_owned(),
        |namespace| format!("namespace {namespace}"),
    );
    let names: Vec<&str> = others.iter().map(name_of).collect();
    let there = match names.as_slice() {
        [] if namespace.is_none() => "there is none at all".to_owned(),
        [] => "there is none; to list all namespaces: kubectl rivven status -A".to_owned(),
        names => existing(names),
    };
    format!("no RivvenCluster {name} in {place}; {there}")
}

/// Deserializes a cluster. The error names the invalid field but not its value, because a variable
/// may hold a secret.
pub fn typed(cluster: &Value) -> Result<RivvenCluster, Error> {
    Shallow(cluster.clone()).read().map_err(|error| {
        let why = match error.rsplit_once(", expected ") {
            Some((found, wanted)) => format!(
                "{}: expected {wanted}",
                found.split(": ").next().unwrap_or_default()
            ),
            None => error,
        };
        Error::Usage(format!("{}: {why}", name_of(cluster)))
    })
}

/// Reads the last spec that the operator accepted from an object's annotation. `None` if the cluster does
/// not control the object, even if its name matches.
pub fn accepted(object: &impl ResourceExt, cluster: &RivvenCluster) -> Option<RivvenClusterSpec> {
    let is_its = |owner: &OwnerReference| {
        owner.controller == Some(true) && Some(&owner.uid) == cluster.uid().as_ref()
    };
    accepted_spec::read(object.annotations())
        .filter(|_| object.owner_references().iter().any(is_its))
}

/// A client and its default namespace.
#[derive(Clone)]
pub struct Server {
    /// The Kubernetes client.
    pub client: Client,
    /// The namespace.
    pub namespace: String,
}

#[derive(Deserialize)]
struct List {
    items: Vec<Shallow>,
}

impl Server {
    /// Creates a client for `target`.
    pub async fn connect(target: &Target) -> Result<Self, Error> {
        let config = kubeconfig::load(target.kubeconfig.as_deref(), target.context.as_deref());
        let mut config = config.await.map_err(Error::Config)?;
        config.connect_timeout = Some(PATIENCE);
        // As for kubectl, zero sets no limit.
        if let Some(limit) = target.request_timeout.filter(|it| !it.is_zero()) {
            config.connect_timeout = Some(limit.min(PATIENCE));
            (config.read_timeout, config.write_timeout) = (Some(limit), Some(limit));
        }
        if let Some(user) = &target.impersonate {
            config.auth_info.impersonate = Some(user.clone());
            config.auth_info.impersonate_groups = Some(target.as_group.clone());
        }
        let namespace = target
            .namespace
            .clone()
            .or_else(|| Some(config.default_namespace.clone()).filter(|name| !name.is_empty()))
            .unwrap_or_else(|| "default".to_owned());
        name::label(&namespace).map_err(|why| invalid("namespace", &namespace, &why))?;
        Ok(Self {
            client: Client::try_from(config)?,
            namespace,
        })
    }

    /// Lists the objects of a kind in one namespace or in all. Returns raw JSON, so that a
    /// malformed object does not hide the others.
    pub async fn list<K: Resource<DynamicType = ()>>(
        &self,
        namespace: Option<&str>,
        params: &ListParams,
    ) -> Result<Vec<Value>, kube::Error> {
        self.list_at(&K::url_path(&(), namespace), params).await
    }

    /// Lists the pods of all operators.
    pub async fn operator_pods(&self) -> Result<Vec<Value>, kube::Error> {
        let (key, value) = names::OPERATOR;
        let params = ListParams::default().labels(&format!("{key}={value}"));
        self.list::<Pod>(None, &params).await
    }

    /// Lists each of [`DEPENDENTS`].
    pub async fn dependents(
        &self,
        namespace: Option<&str>,
    ) -> Vec<(Kind, Result<Vec<Value>, kube::Error>)> {
        let lists = DEPENDENTS.map(|kind| async move {
            let path = DynamicObject::url_path(&resource(kind), namespace);
            (kind, self.list_at(&path, &ListParams::default()).await)
        });
        join_all(lists).await
    }

    /// Like [`Self::list`], with the URL path of the kind.
    pub async fn list_at(
        &self,
        path: &str,
        params: &ListParams,
    ) -> Result<Vec<Value>, kube::Error> {
        let request = Request::new(path)
            .list(params)
            .map_err(kube::Error::BuildRequest)?;
        let list: List = self.client.request(request).await?;
        Ok(list
            .items
            .into_iter()
            .map(|Shallow(object)| object)
            .collect())
    }

    /// Gets one object as raw JSON, by the URL path of its kind.
    pub async fn get_at(&self, path: &str, name: &str) -> Result<Value, kube::Error> {
        let request = Request::new(path)
            .get(name, &GetParams::default())
            .map_err(kube::Error::BuildRequest)?;
        let Shallow(object) = self.client.request(request).await?;
        Ok(object)
    }

    /// The typed API for a kind in the namespace.
    pub fn api<K: Resource<DynamicType = (), Scope = NamespaceResourceScope>>(&self) -> Api<K> {
        Api::namespaced(self.client.clone(), &self.namespace)
    }

    fn path<K: Resource<DynamicType = ()>>(&self) -> String {
        K::url_path(&(), Some(&self.namespace))
    }

    /// An object of the namespace, if it exists.
    pub async fn get<K: Resource<DynamicType = ()>>(
        &self,
        name: &str,
    ) -> Result<Option<Value>, kube::Error> {
        match self.get_at(&self.path::<K>(), name).await {
            Err(kube::Error::Api(status)) if status.code == 404 => Ok(None),
            found => found.map(Some),
        }
    }

    /// The same as a typed object.
    pub async fn read<K>(&self, name: &str) -> Result<Option<K>, kube::Error>
    where
        K: Resource<DynamicType = ()> + DeserializeOwned,
    {
        self.get::<K>(name).await?.map(lenient::read).transpose()
    }

    /// Lists the typed objects of a kind in one namespace or in all.
    pub async fn read_all<K>(&self, namespace: Option<&str>) -> Result<Vec<K>, kube::Error>
    where
        K: Resource<DynamicType = ()> + DeserializeOwned,
    {
        let all = self.list::<K>(namespace, &ListParams::default()).await?;
        all.into_iter().map(lenient::read).collect()
    }

    /// A cluster of the namespace, as a typed object.
    pub async fn read_cluster(&self, name: &str) -> Result<RivvenCluster, Error> {
        Ok(lenient::read(self.cluster(name).await?)?)
    }

    /// Creates an object in the namespace. Validation is strict, because the CRDs of an older operator
    /// would silently drop a field such as `until`.
    pub async fn create<K: Resource<DynamicType = ()>>(
        &self,
        object: &Value,
    ) -> Result<Value, kube::Error> {
        let request = http::Request::post(format!("{}?fieldValidation=Strict", self.path::<K>()))
            .header(http::header::CONTENT_TYPE, "application/json")
            .body(object.to_string().into_bytes())
            .map_err(kube::Error::HttpError)?;
        let Shallow(created) = self.client.request(request).await?;
        Ok(created)
    }

    /// Merges a patch into an object of the namespace, as strictly as [`Self::create`].
    pub async fn merge<K: Resource<DynamicType = ()>>(
        &self,
        name: &str,
        patch: &Value,
    ) -> Result<(), kube::Error> {
        self.merge_at(&self.path::<K>(), name, patch).await
    }

    /// Like [`Self::merge`], with the URL path of the kind.
    pub async fn merge_at(&self, url: &str, name: &str, patch: &Value) -> Result<(), kube::Error> {
        let params = PatchParams {
            field_manager: Some(MANAGER.to_owned()),
            ..PatchParams::default()
        };
        let request = Request::new(url)
            .patch(name, &params.validation_strict(), &Patch::Merge(patch))
            .map_err(kube::Error::BuildRequest)?;
        self.client.request::<Shallow>(request).await.map(drop)
    }

    /// Lists the clusters of one namespace or of all, optionally by name. If none has that name,
    /// the error lists the existing names.
    pub async fn clusters(
        &self,
        namespace: Option<&str>,
        name: Option<&str>,
    ) -> Result<Vec<Value>, Error> {
        let all = ListParams::default();
        let by_name = name.map(|name| all.clone().fields(&format!("metadata.name={name}")));
        let found = self
            .list::<RivvenCluster>(namespace, by_name.as_ref().unwrap_or(&all))
            .await;
        let found = found.map_err(|error| match error {
            kube::Error::Api(status) if status.code == 404 => Error::NotInstalled,
            other => Error::from(other),
        })?;
        match name {
            Some(name) if found.is_empty() => Err(Error::Usage(no_such(
                name,
                namespace,
                &self.list::<RivvenCluster>(namespace, &all).await?,
            ))),
            _ => Ok(found),
        }
    }

    /// A cluster of the namespace, as raw JSON.
    pub async fn cluster(&self, name: &str) -> Result<Value, Error> {
        Ok(self
            .clusters(Some(&self.namespace), Some(name))
            .await?
            .swap_remove(0))
    }

    /// The last spec of a cluster that the operator accepted, if any.
    pub async fn accepted(
        &self,
        cluster: &RivvenCluster,
    ) -> Result<Option<RivvenClusterSpec>, Error> {
        let name = cluster.name_any();
        let sets = self.api::<StatefulSet>();
        if let Some(set) = sets.get_opt(&names::stateful_set(&name)).await? {
            return Ok(accepted(&set, cluster));
        }
        // While the StatefulSet is recreated for a volume expansion, read the spec from the ConfigMap.
        let maps = self.api::<ConfigMap>();
        let map = maps.get_opt(&names::config_map(&name)).await?;
        Ok(map.and_then(|map| accepted(&map, cluster)))
    }
}
