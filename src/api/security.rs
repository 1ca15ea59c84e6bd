//! TLS and authentication.

use std::collections::BTreeMap;

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::common::{defaults, is_false};
use crate::annotations::{self, Annotation, Json};
use crate::names;

/// TLS for clients and between brokers. For a released broker (0.0.22), a proxy in its pod
/// terminates TLS.
#[serde_with::skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("!has(self.certSecretName) || !has(self.issuerRef)").message("tls.certSecretName and tls.issuerRef exclude each other: an issued certificate gets its own Secret")
)]
pub struct TlsSpec {
    /// Use TLS. Without `certSecretName` and `issuerRef`, the operator creates and renews a CA and a
    /// certificate for the cluster.
    #[serde(default)]
    pub enabled: bool,
    /// Secret of type `kubernetes.io/tls` with `tls.crt`, `tls.key` and, for mutual TLS, `ca.crt`.
    #[schemars(length(min = 1, max = 253))]
    pub cert_secret_name: Option<String>,
    /// Issuer of a cert-manager Certificate that the operator creates.
    pub issuer_ref: Option<IssuerRef>,
    /// Secret with the `ca.crt` that verifies client certificates. If set, clients must present
    /// one. Refused in a RivvenConnect.
    #[schemars(length(min = 1, max = 253))]
    pub client_ca_secret_name: Option<String>,
    /// Additional DNS names in the certificate that the operator creates or requests, such as a load balancer's name.
    /// Refused in a RivvenConnect.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(
        length(max = 100),
        inner(
            length(max = 253),
            regex(
                pattern = r"^(\*\.)?([a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?\.)*[a-z]([-a-z0-9]{0,61}[a-z0-9])?$"
            )
        )
    )]
    pub dns_names: Vec<String>,
    /// Request a certificate from `issuerRef` for `dnsNames` only, because a public CA does not sign cluster-internal
    /// names. Only for a single broker without mutual TLS. Refused in a RivvenConnect.
    #[serde(default, skip_serializing_if = "is_false")]
    pub only_dns_names: bool,
}

impl TlsSpec {
    /// Whether a cluster asks for the operator's CA.
    pub(crate) const fn uses_own_ca(&self) -> bool {
        self.enabled && self.cert_secret_name.is_none() && self.issuer_ref.is_none()
    }

    /// Whether the brokers mount the certificate of that CA, which a spec may also name.
    pub(crate) fn has_generated_secret(&self, cluster: &str) -> bool {
        self.enabled && self.secret(cluster) == Some(names::generated_certificate(cluster))
    }

    pub(crate) const fn is_mutual(&self) -> bool {
        self.enabled && self.client_ca_secret_name.is_some()
    }

    /// Returns what is wrong with these settings in a cluster.
    pub(super) fn problems(&self, replicas: u32) -> impl Iterator<Item = String> {
        let has_secret = self.cert_secret_name.is_some();
        let rules = [
            (
                has_secret && self.issuer_ref.is_some(),
                "tls: certSecretName and issuerRef exclude each other; remove one",
            ),
            (
                has_secret && !self.dns_names.is_empty(),
                "tls.dnsNames: the operator cannot add names to the certificate in certSecretName; remove one of the two",
            ),
            (
                self.only_dns_names && (self.issuer_ref.is_none() || self.dns_names.is_empty()),
                "tls.onlyDnsNames: needs tls.issuerRef and tls.dnsNames",
            ),
            (
                self.only_dns_names && (replicas > 1 || self.is_mutual()),
                "tls.onlyDnsNames: several brokers and mutual TLS need the internal names; remove it, and use a private CA",
            ),
        ];
        rules
            .into_iter()
            .filter(|(is_broken, _)| *is_broken)
            .map(|(_, problem)| problem.to_owned())
    }

    /// Returns only what a pod depends on: the Secrets that it mounts.
    pub(crate) fn resolved(&self, cluster: &str) -> Self {
        if !self.enabled {
            return Self::default();
        }
        Self {
            cert_secret_name: self.secret(cluster),
            enabled: true,
            client_ca_secret_name: self.client_ca_secret_name.clone(),
            ..Self::default()
        }
    }

    /// Returns the Secret with the brokers' certificate, or `None` without TLS.
    pub fn secret(&self, cluster: &str) -> Option<String> {
        self.enabled
            .then(|| match (&self.cert_secret_name, &self.issuer_ref) {
                (Some(named), _) => named.clone(),
                (None, Some(_)) => names::certificate_secret(cluster),
                (None, None) => names::generated_certificate(cluster),
            })
    }
}

/// Refuses a spec that names the Secret of a cluster's CA anywhere. A list of fields would miss those of
/// pod templates, and annotations from which a webhook adds a volume.
pub(crate) fn named_ca(spec: &(impl Serialize + ?Sized)) -> Option<String> {
    let text = serde_json::to_string(spec)
        .ok()
        .filter(|it| it.contains(names::GENERATED_CA_SUFFIX))?;
    let mut words = text.split(|c: char| !c.is_ascii_alphanumeric() && !"-.".contains(c));
    let name =
        words.find(|it| it.starts_with("rivven-") && it.ends_with(names::GENERATED_CA_SUFFIX))?;
    Some(format!(
        "Secret {name} holds the key of a cluster's CA, so no spec may name it; take ca.crt from the cluster's ConfigMap instead"
    ))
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
#[serde_with::skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("!has(self.mechanism) || self.mechanism != 'token' || has(self.tokenSecretName)").message("auth.mechanism token needs tokenSecretName"),
    validation = Rule::new("!has(self.rbac) || !has(self.rbac.enabled) || !self.rbac.enabled || (has(self.enabled) && self.enabled)").message("auth.rbac needs auth.enabled: rules apply to authenticated clients")
)]
pub struct AuthSpec {
    /// Require authentication.
    #[serde(default)]
    pub enabled: bool,
    /// How clients authenticate. Default: `scram`. `mtls` needs `tls.enabled` with `tls.clientCaSecretName`.
    /// `token` is refused: the brokers' protocol cannot carry one.
    pub mechanism: Option<AuthMechanism>,
    /// What the proxy of a released broker (0.0.22) does with a request that lacks a login or a permission. Default:
    /// `Enforce`. To turn on logins for a running cluster, you must set this field explicitly.
    pub mode: Option<AuthMode>,
    /// Secret with password hashes under `users.yaml`. For a released broker (0.0.22), the Secret is optional, and its
    /// users are added to the users from RivvenUser objects. Later broker versions require the Secret, with the
    /// operator's login under `username` and `password`. Those brokers restart one at a time when `users.yaml` changes.
    #[schemars(length(min = 1, max = 253))]
    pub scram_secret_name: Option<String>,
    /// Secret with the tokens. Unused, because mechanism `token` is refused.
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

    /// Audited logins protect nothing, because the proxy serves clients without one too.
    pub(crate) fn enforces_logins(&self) -> bool {
        self.enabled && !self.is_audited()
    }

    /// Mutual TLS without rules needs no logins: every certificate may do everything.
    pub(crate) fn needs_logins(&self) -> bool {
        let needs_logins = match self.mechanism {
            Some(AuthMechanism::Scram) | None => true,
            Some(AuthMechanism::Mtls) => self.has_rules(),
            Some(AuthMechanism::Token) => false,
        };
        self.enabled && needs_logins
    }

    pub(crate) fn audits_rules(&self) -> bool {
        self.mode == Some(AuthMode::AuditRules)
    }

    /// Needs a spec [with its defaults](super::RivvenCluster::auth), as every accepted spec is.
    pub fn has_rules(&self) -> bool {
        self.rbac.enabled == Some(true)
    }

    /// Whether the proxy refuses what no rule allows.
    pub fn enforces_rules(&self) -> bool {
        self.enforces_logins() && self.has_rules() && !self.audits_rules()
    }
}

/// What the proxy of a released broker (0.0.22) does with a request that lacks a login or a permission. Default:
/// `Enforce`, which refuses it. `Audit` reports and serves it, also without a login. `AuditRules` requires the login,
/// and only reports a missing permission. To turn on logins for a running cluster, you must set this field explicitly.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum AuthMode {
    /// Refuse it.
    Enforce,
    /// Log and count it, and serve it.
    Audit,
    /// Refuse it without a login. Without a permission, log and count it, and serve it.
    AuditRules,
}

/// How clients authenticate. Default: `scram`. `mtls` needs `tls.enabled` with `tls.clientCaSecretName`.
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
#[serde_with::skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct RbacSpec {
    /// Allow only what the `acls` of topics and the groups and roles of users grant. Unset follows `auth.enabled`, but
    /// acts as false if the cluster lacks the annotation `rivven.io/new-defaults`.
    pub enabled: Option<bool>,
    /// ConfigMap with roles under `rbac.yaml`. For a released broker (0.0.22), the ConfigMap is optional. Later broker
    /// versions require it, mount it at `/etc/rivven-rbac`, and restart one at a time when it changes.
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
