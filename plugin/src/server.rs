//! The API server, as kubectl would reach it.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::api::{GetParams, ListParams, Patch, PatchParams};
use kube::core::{Request, Resource};
use kube::{Api, Client, ResourceExt};
use rivven_operator::api::{RivvenCluster, RivvenClusterSpec};
use rivven_operator::k8s::caches::shallow::Shallow;
use rivven_operator::names;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::{kubeconfig, name};

/// Longer than this nobody waits in front of a terminal for a connection.
const PATIENCE: Duration = Duration::from_secs(10);
/// How many clusters an error names.
const NAMED: usize = 10;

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
}

/// Why there is no answer.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The kubeconfig cannot be used.
    #[error("{0}")]
    Config(String),
    /// The custom resources are not there.
    #[error("the custom resource definitions of the Rivven operator are not installed")]
    NotInstalled,
    /// The API server refused, or did not answer.
    #[error("{}", in_words(.0))]
    Kubernetes(#[from] kube::Error),
    /// Nobody takes what is printed.
    #[error("{0}")]
    Output(#[from] std::io::Error),
    /// What the user gave cannot be used.
    #[error("{0}")]
    Usage(String),
}

fn in_words(error: &kube::Error) -> String {
    match error {
        kube::Error::Api(status) if !status.message.is_empty() => status.message.clone(),
        other => {
            // What matters is said by the innermost error.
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

/// The condition of an object that has this type and status.
pub fn condition<'a>(object: &'a Value, kind: &str, status: &str) -> Option<&'a Value> {
    let conditions = object["status"]["conditions"].as_array()?;
    conditions
        .iter()
        .find(|one| one["type"] == kind && one["status"] == status)
}

/// An object with those of the fields that are set.
pub fn pick(object: &Value, fields: &[&str]) -> Value {
    let all = fields.iter().map(|field| (*field, object[field].clone()));
    all.filter(|(_, value)| !value.is_null() && *value != json!({}))
        .collect()
}

/// That no cluster has this name, and which names there are.
fn no_such(name: &str, namespace: Option<&str>, others: &[Value]) -> String {
    let place = namespace.map_or_else(
        || "any namespace".to_owned(),
        |namespace| format!("namespace {namespace}"),
    );
    let names: Vec<&str> = others
        .iter()
        .filter_map(|other| other["metadata"]["name"].as_str())
        .collect();
    let more = names.len().saturating_sub(NAMED);
    let there = match names.as_slice() {
        [] if namespace.is_none() => "there is none at all".to_owned(),
        [] => "there is none; to list all namespaces: kubectl rivven status -A".to_owned(),
        _ if more > 0 => format!("there are {} and {more} more", names[..NAMED].join(", ")),
        [one] => format!("there is {one}"),
        names => format!("there are {}", names.join(", ")),
    };
    format!("no RivvenCluster {name} in {place}; {there}")
}

/// A cluster as its type, or which field cannot be read. What is in the field is not said: a
/// variable may hold a Secret.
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

/// The spec that an object of the cluster carries as the one in force. An object that only has the
/// name tells nothing.
pub fn accepted(object: &impl ResourceExt, cluster: &RivvenCluster) -> Option<RivvenClusterSpec> {
    let is_its = |owner: &OwnerReference| {
        owner.controller == Some(true) && Some(&owner.uid) == cluster.uid().as_ref()
    };
    let carried = object.annotations().get(names::ACCEPTED_SPEC)?;
    if object.owner_references().iter().any(is_its) {
        serde_json::from_str(carried).ok()
    } else {
        None
    }
}

/// The API server, and the namespace that is meant where none is said.
#[derive(Clone)]
pub struct Server {
    /// Its client.
    pub client: Client,
    /// The namespace.
    pub namespace: String,
}

#[derive(Deserialize)]
struct List {
    items: Vec<Shallow>,
}

impl Server {
    /// Reaches it.
    pub async fn connect(target: &Target) -> Result<Self, Error> {
        let config = kubeconfig::load(target.kubeconfig.as_deref(), target.context.as_deref());
        let mut config = config.await.map_err(Error::Config)?;
        config.connect_timeout = Some(PATIENCE);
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

    /// The objects of a kind in a namespace, or in all. Each as it is: one that cannot be read
    /// hides no other.
    pub async fn list<K: Resource<DynamicType = ()>>(
        &self,
        namespace: Option<&str>,
        params: &ListParams,
    ) -> Result<Vec<Value>, kube::Error> {
        self.list_at(&K::url_path(&(), namespace), params).await
    }

    /// The same by the path of the kind.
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

    /// One object, as it is, by the path of its kind.
    pub async fn get_at(&self, path: &str, name: &str) -> Result<Value, kube::Error> {
        let request = Request::new(path)
            .get(name, &GetParams::default())
            .map_err(kube::Error::BuildRequest)?;
        let Shallow(object) = self.client.request(request).await?;
        Ok(object)
    }

    /// The objects of a kind in the namespace.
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

    /// Creates an object in the namespace. Validation is strict, because the definitions of an
    /// older operator would silently drop a field such as `until`.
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
        let request = Request::new(self.path::<K>())
            .patch(
                name,
                &PatchParams::default().validation_strict(),
                &Patch::Merge(patch),
            )
            .map_err(kube::Error::BuildRequest)?;
        self.client.request::<Shallow>(request).await.map(drop)
    }

    /// The clusters of a namespace, or of all; with a name, those that are called so. Of a name
    /// that none has, the error tells which there are.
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

    /// A cluster of the namespace, as it is.
    pub async fn cluster(&self, name: &str) -> Result<Value, Error> {
        Ok(self
            .clusters(Some(&self.namespace), Some(name))
            .await?
            .swap_remove(0))
    }

    /// The spec of a cluster that is in force. `None`: none was accepted yet.
    pub async fn accepted(
        &self,
        cluster: &RivvenCluster,
    ) -> Result<Option<RivvenClusterSpec>, Error> {
        let name = cluster.name_any();
        let sets = self.api::<StatefulSet>();
        if let Some(set) = sets.get_opt(&names::stateful_set(&name)).await? {
            return Ok(accepted(&set, cluster));
        }
        // While the StatefulSet is replaced, as volumes grow, the ConfigMap tells it.
        let maps = self.api::<ConfigMap>();
        let map = maps.get_opt(&names::config_map(&name)).await?;
        Ok(map.and_then(|map| accepted(&map, cluster)))
    }
}
