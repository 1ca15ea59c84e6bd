//! What the objects of a cluster are made of.

use std::collections::BTreeMap;

use rivven_fsm::cluster::Capabilities;

use crate::api::RivvenClusterSpec;

/// What the objects are made of.
pub struct Input<'a> {
    /// Name of the cluster.
    pub name: &'a str,
    /// Its namespace.
    pub namespace: &'a str,
    /// Its uid: the owner of every object.
    pub uid: &'a str,
    /// The spec that is in force.
    pub spec: &'a RivvenClusterSpec,
    /// Clients of other namespaces that the spec does not name are kept out.
    pub closed: bool,
    /// What the broker version of the spec can do.
    pub capabilities: Capabilities,
    /// DNS domain of the Kubernetes cluster.
    pub domain: &'a str,
    /// Another value restarts every broker, in order.
    pub restarted_at: Option<&'a str>,
    /// The certificate, where the spec asks for TLS and there is one.
    pub certificate: Option<&'a Material>,
    /// The hashes of the rules of who may do what, by the name of the ConfigMap, and of the users,
    /// by [`crate::names::users_file`].
    pub rules: &'a BTreeMap<String, String>,
}

/// A certificate, as far as it is rendered. Its key stays in its Secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Material {
    /// Another value restarts every broker, in order: they read their certificate when they start.
    pub hash: String,
    /// Whom brokers believe, as PEM.
    pub authorities: String,
    /// What they show, as PEM.
    pub shown: String,
}
