//! Reads the objects that specs refer to. Brokers load them at startup, so a change restarts them.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{ConfigMap, Volume};
use rivven_fsm::facts::Prerequisite;
use serde_json::json;

use crate::annotations::{self, Annotation, Annotations, Text};
use crate::api::{RivvenClusterSpec, TlsSpec};
use crate::broker::Certificate;
use crate::k8s::error::ObserveError;
use crate::k8s::key::ObjectKey;
use crate::k8s::read::Reader;
use crate::k8s::read_cache::Key;
use crate::k8s::{compare, stateful_set};
use crate::names;
use crate::shared::certificate::{SecretError, cached_certificate};
use crate::shared::credentials::{Users, read_users};

type ReadCertificate = Result<Arc<Certificate>, SecretError>;

/// The referenced objects, or the errors from reading them.
#[derive(Default)]
pub(crate) struct References<'a> {
    /// Keyed by TLS settings. `None`: the brokers serve no certificate.
    certificates: Vec<(&'a TlsSpec, Option<ReadCertificate>)>,
    /// Keyed by Secret name.
    users: BTreeMap<&'a str, Result<Arc<Users>, SecretError>>,
    /// The hash of the RBAC rules, by ConfigMap name. `None`: the ConfigMap does not exist.
    rules: BTreeMap<&'a str, Result<Option<String>, ObserveError>>,
    /// The hashes of users and rules, for the pod template.
    pub(crate) hashes: BTreeMap<String, String>,
    /// Unreadable objects are assumed to exist.
    assume_present: bool,
}

pub(crate) async fn read_references<'a>(
    reader: &Reader,
    cluster: ObjectKey<'_>,
    specs: impl IntoIterator<Item = (&'a RivvenClusterSpec, bool)>,
    set: Option<&StatefulSet>,
) -> References<'a> {
    let mut read = References {
        assume_present: reader.plan_only,
        ..References::default()
    };
    for (spec, by_broker) in specs {
        if !read.certificates.iter().any(|(tls, _)| **tls == spec.tls) {
            read.certificates.push((
                &spec.tls,
                cached_certificate(reader, cluster, &spec.tls).await,
            ));
        }
        if !by_broker {
            continue;
        }
        if let Some(name) = spec.users().filter(|name| !read.users.contains_key(name)) {
            read.users
                .insert(name, read_users(reader, cluster.namespace, name).await);
        }
        if let Some(name) = spec.rules().filter(|name| !read.rules.contains_key(name)) {
            read.rules
                .insert(name, rules_hash(reader, cluster.namespace, name).await);
        }
    }
    read.hashes = read.hashes_or_those_of(set);
    read
}

/// Hashes a user's ConfigMap. It is not watched, so the hash is cached for some minutes.
async fn rules_hash(
    reader: &Reader,
    namespace: &str,
    name: &str,
) -> Result<Option<String>, ObserveError> {
    let key = Key::shared(namespace, format!("ConfigMap {name}"));
    let seen = reader.cache.get::<String>(&key);
    if seen.is_some() {
        return Ok(seen);
    }
    let Some(map) = reader.get::<ConfigMap>(namespace, name).await? else {
        return Ok(None);
    };
    let hash = compare::hash(&json!([map.data, map.binary_data]));
    reader.cache.insert(key, hash.clone(), 0);
    Ok(Some(hash))
}

impl References<'_> {
    /// The certificate that a spec names, if any.
    pub(crate) fn certificate(&self, spec: &RivvenClusterSpec) -> Option<&ReadCertificate> {
        self.certificates
            .iter()
            .find(|(tls, _)| **tls == spec.tls)?
            .1
            .as_ref()
    }

    /// The users that a spec names, if any.
    pub(crate) fn users(
        &self,
        spec: &RivvenClusterSpec,
    ) -> Option<&Result<Arc<Users>, SecretError>> {
        self.users.get(spec.users()?)
    }

    /// Returns the objects that must exist for a spec, among them its certificate if that is missing.
    pub(crate) fn prerequisites(
        &self,
        spec: &RivvenClusterSpec,
        certificate: Option<Prerequisite>,
    ) -> Vec<Prerequisite> {
        let users = self
            .users(spec)
            .and_then(|users| users.as_ref().err())
            .map(|it| it.prerequisite("auth.scramSecretName"));
        let rules = spec.rules().and_then(|name| {
            let present = self.rules.get(name)?.as_ref().ok().map(Option::is_some);
            Some(Prerequisite {
                what: format!("auth.rbac.configMapName: ConfigMap {name}"),
                present,
            })
        });
        let mut all: Vec<_> = certificate.into_iter().chain(users).chain(rules).collect();
        for prerequisite in all.iter_mut().filter(|_| self.assume_present) {
            prerequisite.present.get_or_insert(true);
        }
        all
    }

    /// Returns the hashes of users and rules for the pod template. A missing or unreadable object
    /// keeps its hash from the live template, so that a brief absence restarts no broker.
    fn hashes_or_those_of(&self, set: Option<&StatefulSet>) -> BTreeMap<String, String> {
        let rules = self.rules.iter().filter_map(|(name, rules)| {
            let hash = rules.as_ref().ok().cloned().flatten();
            let hash = hash.or_else(|| live_hash(set?, config_map_of, name, annotations::RULES))?;
            Some(((*name).to_owned(), hash))
        });
        let users = self.users.iter().filter_map(|(name, users)| {
            let hash = users.as_ref().ok().map(|users| users.hash.clone());
            let hash = hash.or_else(|| live_hash(set?, secret_of, name, annotations::USERS))?;
            Some((names::users_file(name), hash))
        });
        rules.chain(users).collect()
    }
}

/// Returns a hash annotation of the live pod template, if the template mounts the object `name`.
fn live_hash(
    set: &StatefulSet,
    source: fn(&Volume) -> Option<&str>,
    name: &str,
    annotation: Annotation<Text>,
) -> Option<String> {
    let volumes = stateful_set::pod_spec(set)?.volumes.as_ref()?;
    volumes.iter().find(|volume| source(volume) == Some(name))?;
    stateful_set::pod_annotations(set).load(annotation).cloned()
}

fn config_map_of(volume: &Volume) -> Option<&str> {
    Some(&volume.config_map.as_ref()?.name)
}

fn secret_of(volume: &Volume) -> Option<&str> {
    volume.secret.as_ref()?.secret_name.as_deref()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use std::sync::{Arc, Mutex};

    use kube::client::Body;

    use super::*;
    use crate::broker::{Access, Brokers};
    use crate::k8s::caches::Caches;
    use crate::k8s::read_cache::MAX_AGE;
    use crate::observer::Observer;

    #[tokio::test(start_paused = true)]
    async fn rbac_hash_follows_changes_and_survives_missing_config_map() {
        // The ConfigMap content that the API server returns. `None`: 404.
        let content = Arc::new(Mutex::new(Some("a")));
        let served = content.clone();
        let service = tower::service_fn(move |_: http::Request<Body>| {
            let (code, body) = match *served.lock().unwrap() {
                Some(rule) => (
                    200,
                    json!({ "metadata": { "name": "rules" }, "data": { "rules.yaml": rule } }),
                ),
                None => (
                    404,
                    json!({ "kind": "Status", "status": "Failure", "reason": "NotFound", "message": "", "code": 404 }),
                ),
            };
            let body = Body::from(body.to_string().into_bytes());
            async move {
                Ok::<_, std::convert::Infallible>(
                    http::Response::builder().status(code).body(body).unwrap(),
                )
            }
        });
        let client = kube::Client::new(service, "ns");
        let observer = Observer::new(
            client,
            Caches::default(),
            Brokers::new(Access::Direct),
            "cluster.local".to_owned(),
        );
        let auth = json!({ "enabled": true, "mechanism": "mtls", "rbac": { "enabled": true, "configMapName": "rules" } });
        let spec: RivvenClusterSpec = serde_json::from_value(json!({ "auth": auth })).unwrap();
        let cluster = ObjectKey {
            namespace: "ns",
            name: "x",
            uid: "u",
        };
        let rules = async |set: Option<&StatefulSet>| {
            read_references(&observer.reader, cluster, [(&spec, true)], set)
                .await
                .hashes
        };
        let first = rules(None).await;
        assert_eq!(first.len(), 1);
        *content.lock().unwrap() = Some("b");
        assert_eq!(rules(None).await, first, "read a moment ago");
        tokio::time::advance(MAX_AGE).await;
        let second = rules(None).await;
        assert_ne!(second, first);
        *content.lock().unwrap() = None;
        tokio::time::advance(MAX_AGE).await;
        let live = |name: &str| {
            let annotations = annotations::RULES.patch(Some(&second["rules"]));
            let volumes = json!([{ "name": "rbac", "configMap": { "name": name } }]);
            let set = json!({ "spec": { "template": { "metadata": { "annotations": annotations }, "spec": { "volumes": volumes } } } });
            serde_json::from_value::<StatefulSet>(set).unwrap()
        };
        let (ours, others) = (live("rules"), live("others"));
        assert_eq!(rules(Some(&ours)).await, second, "away for a moment");
        assert_eq!(
            rules(Some(&others)).await,
            BTreeMap::new(),
            "the hash of others is none of these"
        );
    }
}
