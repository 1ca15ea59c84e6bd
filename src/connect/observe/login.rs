//! Observes the login of a connect's workers, and the connectors that its rights do not cover.

use std::collections::BTreeMap;
use std::sync::Arc;

use rivven_broker_client::access::{Policy, Right, User};
use rivven_fsm::connect::Connector;
use rivven_fsm::status::Cause;

use super::view::{sink_id, source_id};
use crate::api::{RivvenCluster, RivvenConnect};
use crate::connect::render::image::is_shipped;
use crate::connect::render::login::Login;
use crate::k8s::key::ObjectKey;
use crate::memory::AccessSecret;
use crate::observer::Observer;
use crate::shared::access::logins::{Client, add_sink, add_source};
use crate::shared::access::{state, tenants};

#[derive(Default)]
pub(super) struct Access {
    /// `None`: the cluster needs none.
    pub login: Option<Login>,
    /// The cluster and its policy, if they confine the connect's namespace.
    confinement: Option<(Box<RivvenCluster>, Arc<AccessSecret>)>,
}

impl Access {
    pub(super) fn forbidden(&self, connect: &RivvenConnect) -> BTreeMap<Connector, Cause> {
        let confinement = self.confinement.as_ref();
        confinement.map_or_else(BTreeMap::new, |(cluster, written)| {
            forbidden(connect, cluster, &written.policy)
        })
    }
}

pub(super) async fn observe(
    observer: &Observer,
    connect: &RivvenConnect,
) -> Result<Access, String> {
    let (caches, key) = (&observer.caches, ObjectKey::of(connect));
    let (namespace, name) = connect.spec.cluster_ref.target(key.namespace);
    let found = caches.clusters.get(namespace, name);
    let cluster = found.as_ref().and_then(|found| found.0.as_ref().ok());
    let Some(cluster) = cluster.filter(|it| state::needs_login(caches, ObjectKey::of(*it))) else {
        return Ok(Access::default());
    };
    let access = state::current(observer, ObjectKey::of(cluster)).await;
    let written = access.written.as_ref();
    let written = written.ok_or("its logins are not written yet: see the RivvenCluster")?;
    let forwarder = match &observer.settings.backup_image {
        _ if is_shipped(&connect.spec.image) => None,
        Some(image) => Some(image.to_string()),
        None => return Err("this worker logs in through a container of the operator's image: start the operator with --backup-image, as its chart does".to_owned()),
    };
    let is_confined = tenants::is_confined(caches, cluster, key.namespace);
    Ok(Access {
        login: Some(Login {
            password: state::password(written.seed(), &connect.login(), key.uid),
            username: connect.login(),
            forwarder,
        }),
        confinement: is_confined.then(|| (Box::new(cluster.clone()), Arc::clone(written))),
    })
}

/// The proxy would refuse these connectors, but the operator itself creates their topics and commits
/// their first offsets.
fn forbidden(
    connect: &RivvenConnect,
    cluster: &RivvenCluster,
    policy: &Policy,
) -> BTreeMap<Connector, Cause> {
    let (namespace, login) = (ObjectKey::of(connect).namespace, connect.login());
    let is_given = |name: &str| tenants::is_given(cluster, namespace, name);
    let refusal = |add: &dyn Fn(&mut User)| {
        let mut needed = User::default();
        add(&mut needed);
        // The owner of a topic can grant rights on it. That topic exists already.
        needed.topics.retain(|topic, rights| {
            let lacks = |right: &Right| {
                *right != Right::Create && !policy.allows_topic(&login, *right, topic)
            };
            !is_given(topic) && rights.iter().any(lacks)
        });
        let topic = needed.topics.keys().next().map(|name| ("topic", name));
        let group = needed.groups.keys().find(|name| !is_given(name));
        let (kind, name) = topic.or(group.map(|name| ("group", name)))?;
        Some(tenants::refusal(cluster, namespace, kind, name))
    };
    let (sources, sinks) = (connect.spec.sources.iter(), connect.spec.sinks.iter());
    let sources =
        sources.filter_map(|it| Some((source_id(it), refusal(&|user| add_source(user, it))?)));
    let sinks = sinks.filter_map(|it| Some((sink_id(it), refusal(&|user| add_sink(user, it))?)));
    sources.chain(sinks).collect()
}
