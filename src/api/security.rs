//! TLS and authentication.

use std::collections::BTreeMap;

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::common::{defaults, is_false};
use crate::annotations::{self, Annotation, Json};

/// TLS for clients and between brokers. For a released broker (0.0.22), a proxy in its pod
/// terminates TLS.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("!has(self.enabled) || !self.enabled || has(self.certSecretName) || has(self.issuerRef)").message("tls.enabled needs certSecretName or issuerRef"),
    validation = Rule::new("!has(self.certSecretName) || !has(self.issuerRef)").message("tls.certSecretName and tls.issuerRef exclude each other: an issued certificate gets its own Secret")
)]
pub struct TlsSpec {
    /// Use TLS.
    #[serde(default)]
    pub enabled: bool,
    /// Secret of type `kubernetes.io/tls` with `tls.crt`, `tls.key` and, for mutual TLS, `ca.crt`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub cert_secret_name: Option<String>,
    /// Issuer of a cert-manager Certificate that the operator creates.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub issuer_ref: Option<IssuerRef>,
    /// Secret with the `ca.crt` that verifies client certificates. If set, clients must present
    /// one. Refused in a RivvenConnect.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub client_ca_secret_name: Option<String>,
}

impl TlsSpec {
    /// Returns the same settings with the issuer replaced by the Secret that it writes.
    pub(crate) fn resolved(&self, cluster: &str) -> Self {
        if !self.enabled {
            return Self::default();
        }
        Self {
            cert_secret_name: self.secret(cluster),
            issuer_ref: None,
            ..self.clone()
        }
    }

    /// Returns the Secret with the brokers' certificate, or `None` without TLS.
    pub fn secret(&self, cluster: &str) -> Option<String> {
        let named = || self.cert_secret_name.clone();
        let issued = || {
            self.issuer_ref
                .as_ref()
                .map(|_| crate::names::certificate_secret(cluster))
        };
        named().or_else(issued).filter(|_| self.enabled)
    }
}

/// A cert-manager issuer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct IssuerRef {
    /// Name.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
    /// `Issuer` or `ClusterIssuer`.
    #[serde(default = "issuer_kind")]
    #[schemars(length(min = 1, max = 63))]
    pub kind: String,
    /// API group.
    #[serde(default = "issuer_group")]
    #[schemars(length(min = 1, max = 253))]
    pub group: String,
}

defaults! {
    issuer_kind: String = "Issuer";
    issuer_group: String = "cert-manager.io";
}

/// Authentication of clients.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("!has(self.enabled) || !self.enabled || has(self.mechanism)").message("auth.enabled needs a mechanism"),
    validation = Rule::new("!has(self.mechanism) || self.mechanism != 'token' || has(self.tokenSecretName)").message("auth.mechanism token needs tokenSecretName"),
    validation = Rule::new("!has(self.rbac) || !has(self.rbac.enabled) || !self.rbac.enabled || (has(self.enabled) && self.enabled)").message("auth.rbac needs auth.enabled: rules apply to authenticated clients")
)]
pub struct AuthSpec {
    /// Require authentication.
    #[serde(default)]
    pub enabled: bool,
    /// How clients authenticate. `mtls` needs `tls.enabled` with `tls.clientCaSecretName`.
    /// `token` is refused: the brokers' protocol cannot carry one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mechanism: Option<AuthMechanism>,
    /// What the proxy of a released broker (0.0.22) does with a request that lacks a login or a right.
    /// Default: `Enforce`. It must be set to turn on logins for a running cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mode: Option<AuthMode>,
    /// Secret with password hashes under `users.yaml`. For a released broker (0.0.22) it is optional,
    /// and adds users to those of RivvenUser objects. Later versions need it, with the operator's login
    /// under `username` and `password`, and restart one at a time when `users.yaml` changes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub scram_secret_name: Option<String>,
    /// Secret with the tokens. Unused, because mechanism `token` is refused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub token_secret_name: Option<String>,
    /// Role-based access control.
    #[serde(default)]
    pub rbac: RbacSpec,
}

impl AuthSpec {
    pub(crate) fn is_audited(&self) -> bool {
        self.mode == Some(AuthMode::Audit)
    }
}

/// What the proxy of a released broker (0.0.22) does with a request that lacks a login or a right.
/// Default: `Enforce`. It must be set to turn on logins for a running cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub enum AuthMode {
    /// Refuse it.
    Enforce,
    /// Log and count it, and serve it.
    Audit,
}

/// How clients authenticate. `mtls` needs `tls.enabled` with `tls.clientCaSecretName`.
/// `token` is refused: the brokers' protocol cannot carry one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum AuthMechanism {
    /// By a client certificate.
    Mtls,
    /// By SCRAM-SHA-256.
    Scram,
    /// By a token.
    Token,
}

/// Role-based access control.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct RbacSpec {
    /// Allow only what the `acls` of topics and the groups and roles of users grant.
    #[serde(default, skip_serializing_if = "is_false")]
    pub enabled: bool,
    /// ConfigMap with roles under `rbac.yaml`. For a released broker (0.0.22) it is optional. Later
    /// versions need it, mount it at `/etc/rivven-rbac`, and restart one at a time when it changes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(
        length(min = 1, max = 253),
        regex(pattern = r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$")
    )]
    pub config_map_name: Option<String>,
    /// For each other namespace, the topics and consumer groups that its objects may use. `*` matches
    /// any text. Default: `NAMESPACE.*`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 200, "additionalProperties" = {
        "type": "array", "maxItems": 100, "items": { "type": "string", "minLength": 1, "maxLength": 255 }
    }))]
    pub names: BTreeMap<String, Vec<String>>,
}

impl TlsSpec {
    pub(crate) const OF_PROXY: Annotation<Json<Self>> = annotations::TLS_PROXY.holding();
}
