//! Reads the two Secrets of the operator's CA. No private key is kept.

use std::collections::BTreeSet;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt;
use rivven_fsm::cluster::{Ca, Issued, OwnCa, OwnSecret};
use rivven_fsm::facts::Presence;
use serde_json::Value;

use super::cluster::LiveCluster;
use crate::annotations::{self, Annotations};
use crate::cluster::{ca, render};
use crate::k8s::error::ObserveError;
use crate::k8s::key::ObjectKey;
use crate::k8s::object;
use crate::k8s::ownership::{compare_object, has_label};
use crate::k8s::read::Reader;
use crate::k8s::read_cache::memory_of;
use crate::k8s::secret::{texts, without_data};
use crate::memory::Memory;
use crate::names;
use crate::shared::certificate::{SECRET_MAX_AGE, proxy_tls};

/// What one of the Secrets holds.
struct Content {
    version: Option<String>,
    /// The Secret without its data.
    object: Value,
    cas: Vec<Ca>,
    certificate: Option<Issued>,
    names: BTreeSet<String>,
}

type Read = Result<Option<Arc<Content>>, ObserveError>;

pub(crate) struct LiveCa {
    ca: Read,
    certificate: Read,
    /// The names of the served certificate, if it is from this CA. The ConfigMap has it even without its Secret.
    served_names: Option<BTreeSet<String>>,
}

/// The CA as a spec wants it and as it is, for the decision and for its steps.
pub(crate) struct CaView {
    pub(crate) facts: OwnCa,
    pub(crate) ca: SecretView,
    pub(crate) certificate: SecretView,
    /// The names of the next certificate.
    pub(crate) names: BTreeSet<String>,
}

pub(crate) struct SecretView {
    pub(crate) desired: Value,
    /// The `resourceVersion` that the decision is based on. `None`: the Secret does not exist.
    pub(crate) version: Option<String>,
}

/// Returns `None` unless a spec or the running pod uses the operator's CA.
pub(crate) async fn read(reader: &Reader, live: &LiveCluster<'_>) -> Option<LiveCa> {
    let key = live.key;
    let served = live.first_pod.as_deref().and_then(proxy_tls);
    let mut settings = live.specs().map(|(spec, _)| &spec.tls).chain(&served);
    if !settings.any(|it| it.has_generated_secret(key.name)) || reader.plan_only {
        return None;
    }
    let published = live.own_map().and_then(render::tls::published);
    Some(LiveCa {
        served_names: published.and_then(|it| ca::issued_names(&it.shown)),
        ca: read_secret(reader, key, &names::generated_ca(key.name)).await,
        certificate: read_secret(reader, key, &names::generated_certificate(key.name)).await,
    })
}

async fn read_secret(reader: &Reader, cluster: ObjectKey<'_>, name: &str) -> Read {
    let (namespace, entry) = (cluster.namespace, cluster.cache_key(name));
    if let Some(cached) = reader.cache.get::<Arc<Content>>(&entry) {
        let version = reader
            .secret_version(namespace, name, SECRET_MAX_AGE)
            .await?;
        if version == cached.version {
            return Ok(Some(cached));
        }
        reader.cache.remove(&entry);
    }
    let secret = reader.get::<Secret>(namespace, name).await?;
    let version = secret.as_ref().and_then(ResourceExt::resource_version);
    reader.record_secret_version(namespace, name, version.as_deref());
    let Some(secret) = secret else {
        return Ok(None);
    };
    let data = texts(&secret);
    let (certificate, names) = ca::read_certificate(&data).unzip();
    let content = Arc::new(Content {
        version,
        object: without_data(secret),
        cas: ca::read_cas(&data),
        certificate,
        names: names.unwrap_or_default(),
    });
    let bytes = memory_of(&content.object) + data.values().map(String::len).sum::<usize>();
    reader.cache.insert(entry, Arc::clone(&content), bytes);
    Ok(Some(content))
}

impl LiveCa {
    pub(crate) fn has_certificate(&self) -> bool {
        self.served_names.is_some()
            || content(&self.certificate).is_some_and(|it| it.certificate.is_some())
    }

    pub(crate) fn compare(
        &self,
        memory: &Memory,
        live: &LiveCluster<'_>,
        input: &render::Input<'_>,
    ) -> CaView {
        let view = |desired, read| SecretView {
            desired,
            version: content(read).and_then(|it| it.version.clone()),
        };
        let ca = view(render::tls::ca_secret(input), &self.ca);
        let certificate = view(render::tls::certificate_secret(input), &self.certificate);
        let certificate_secret =
            compare_secret(memory, live.key, &certificate.desired, &self.certificate);
        let is_ours = matches!(
            certificate_secret.presence,
            Presence::Current | Presence::Drifted
        );
        let issued = content(&self.certificate).filter(|it| is_ours && it.certificate.is_some());
        let required = match issued.map(|it| &it.names).or(self.served_names.as_ref()) {
            // A certificate that is only served until the next restart keeps its names.
            Some(names) if !input.spec.tls.uses_own_ca() => names.clone(),
            _ => render::tls::dns_names(input).into_iter().collect(),
        };
        // A stored certificate can lack this name. It stays, because a new one restarts the brokers
        // that terminate TLS themselves.
        let mut names = required.clone();
        names.insert(format!(
            "{}.{}",
            names::client_service(input.name),
            input.namespace
        ));
        let published = live.own_map().and_then(render::tls::published);
        let facts = OwnCa {
            ca_secret: compare_secret(memory, live.key, &ca.desired, &self.ca),
            certificate_secret,
            cas: content(&self.ca).map_or_else(Vec::new, |it| it.cas.clone()),
            certificate: issued.and_then(|it| {
                Some(Issued {
                    has_names: it.names == names || it.names == required,
                    ..it.certificate.clone()?
                })
            }),
            recorded: live.cluster.annotations().load(annotations::CA).cloned(),
            published: published.map_or_else(BTreeSet::new, |it| ca::ids(&it.authorities)),
        };
        CaView {
            facts,
            ca,
            certificate,
            names,
        }
    }
}

fn content(read: &Read) -> Option<&Content> {
    read.as_ref().ok()?.as_deref()
}

fn compare_secret(
    memory: &Memory,
    cluster: ObjectKey<'_>,
    desired: &Value,
    read: &Read,
) -> OwnSecret {
    let live = content(read).map(|it| &it.object);
    let is_restored = live.map(object::metadata).is_some_and(|it| {
        let (label, operator) = names::MANAGED_BY;
        it.owner_references.is_none()
            && has_label(&it, label, operator)
            && has_label(&it, names::CLUSTER, cluster.name)
    });
    let presence = match read {
        Err(error) => Presence::Unknown { why: error.cause() },
        Ok(_) if is_restored => Presence::Drifted,
        Ok(_) => compare_object(memory, desired, live, cluster.uid),
    };
    let name = object::metadata(desired).name.unwrap_or_default();
    OwnSecret {
        name,
        presence,
        is_restored,
    }
}
