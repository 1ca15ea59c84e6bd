//! The input for rendering the objects of a cluster.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::EnvVar;
use rivven_fsm::cluster::Capabilities;

use crate::api::RivvenClusterSpec;
use crate::api::cluster::IpFamilyPolicy;
use crate::k8s::container::env_from_secret;
use crate::k8s::metadata::Owner;
use crate::names;

/// The values that the objects are rendered from.
pub struct Input<'a> {
    /// Name of the cluster.
    pub name: &'a str,
    /// Its namespace.
    pub namespace: &'a str,
    /// Its uid: the owner of every object.
    pub uid: &'a str,
    /// The spec that is in force.
    pub spec: &'a RivvenClusterSpec,
    /// The cluster has the defaults of a new one.
    pub has_new_defaults: bool,
    /// The capabilities of the spec's broker version.
    pub capabilities: Capabilities,
    /// DNS domain of the Kubernetes cluster.
    pub domain: &'a str,
    /// A change of this value triggers a rolling restart.
    pub restarted_at: Option<&'a str>,
    /// The certificate, if TLS is enabled and one is available.
    pub certificate: Option<&'a Material>,
    /// The hashes of RBAC rules, by ConfigMap name, and of users, by [`crate::names::users_file`].
    pub rules: &'a BTreeMap<String, String>,
}

/// The public parts of a certificate. The private key stays in its Secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Material {
    /// The name that clients were told to verify. `None`: the certificate decides.
    pub server_name: Option<String>,
    /// A change triggers a rolling restart, because brokers load their certificate at startup.
    pub hash: String,
    /// The CA certificates that brokers trust, as PEM.
    pub authorities: String,
    /// The certificate that brokers present, as PEM.
    pub shown: String,
}

impl Input<'_> {
    pub(super) fn has_proxy(&self) -> bool {
        self.spec.has_proxy(self.capabilities)
    }

    pub(super) fn proxy_checks_logins(&self) -> bool {
        self.spec.proxy_checks_logins(self.capabilities)
    }

    pub(super) fn broker_serves_tls(&self) -> bool {
        self.spec.tls.enabled && !self.has_proxy()
    }

    /// `[::]` accepts IPv4 too (observed on 0.0.22), but cannot be bound on a kernel without IPv6.
    pub(super) const fn any_address(&self) -> &'static str {
        match self.spec.ip_family_policy {
            Some(IpFamilyPolicy::PreferDualStack) => "[::]",
            _ => "0.0.0.0",
        }
    }

    pub(super) fn token_variable(&self) -> EnvVar {
        let secret = names::auth_secret(self.name);
        env_from_secret("RIVVEN_CLUSTER_AUTH_TOKEN", &secret, names::TOKEN_KEY)
    }

    pub(crate) fn owner(&self) -> Owner<'_> {
        Owner {
            kind: "RivvenCluster",
            name: self.name,
            namespace: self.namespace,
            uid: self.uid,
            inherited: &self.spec.inherited_metadata,
        }
    }
}
