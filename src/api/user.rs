//! `RivvenUser`.

use kube::{CustomResource, KubeSchema};
use rivven_fsm::Phase;
use serde::{Deserialize, Serialize};

use super::common::{ClusterRef, defaults};
use super::metadata::InheritedMetadata;
use super::quota::{NamespaceQuota, Quota};
use super::status_fields::status;

/// A login for the clients of a RivvenCluster.
#[serde_with::skip_serializing_none]
#[derive(CustomResource, Clone, Debug, PartialEq, Serialize, Deserialize, KubeSchema)]
#[kube(
    group = "rivven.io",
    version = "v1alpha1",
    kind = "RivvenUser",
    doc = "A login for the clients of a RivvenCluster. The operator writes it to the Secret `rivven-NAME-user` with the address and the CA, even if the cluster checks no logins.",
    namespaced,
    status = "RivvenUserStatus",
    shortname = "rvu",
    category = "rivven",
    derive = "PartialEq",
    printcolumn(name = "Cluster", type_ = "string", json_path = ".spec.clusterRef.name"),
    printcolumn(name = "Login", type_ = "string", json_path = ".status.username"),
    printcolumn(name = "Secret", type_ = "string", json_path = ".status.secretName"),
    printcolumn(name = "Phase", type_ = "string", json_path = ".status.phase"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    printcolumn(name = "Reason", type_ = "string", json_path = ".status.reason"),
    printcolumn(name = "Message", type_ = "string", json_path = ".status.message", priority = "1"),
    validation = Rule::new("!self.metadata.name.contains('.') && self.metadata.name.size() <= 63").message("metadata.name must have no dot and at most 63 characters: in a login, a dot follows the namespace")
)]
#[x_kube(
    validation = Rule::new("self.clusterRef == oldSelf.clusterRef").message("clusterRef cannot change: create another RivvenUser")
)]
#[serde(rename_all = "camelCase")]
pub struct RivvenUserSpec {
    /// The cluster to log in to. If this object is in the cluster's namespace, the login is the object's name.
    /// Otherwise the login is `NAMESPACE.NAME`.
    pub cluster_ref: ClusterRef,
    /// A Secret with a password of your own. Changing the password starts a rotation. Default: a generated password.
    pub password_secret_ref: Option<PasswordRef>,
    /// How long the previous password stays valid after a rotation. To revoke a leaked password, change the annotation
    /// `rivven.io/revoke` instead.
    #[serde(default = "rotation_grace_seconds")]
    pub rotation_grace_seconds: u32,
    /// The consumer groups that the user may join. `*` matches any text. Default: the group with the same name as the
    /// login.
    #[schemars(length(max = 100), inner(length(min = 1, max = 255)))]
    pub groups: Option<Vec<String>>,
    /// `admin`, `producer`, `consumer`, `read-only`, or roles from the cluster's
    /// `auth.rbac.configMapName`. Only users in the cluster's namespace can have roles.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), inner(length(min = 1, max = 63)))]
    pub roles: Vec<String>,
    /// Limits the traffic of this login, over all its connections. The cluster's `namespaceQuotas` apply too.
    pub quota: Option<Quota>,
    /// Labels and annotations of the user's Secret. In the cluster's namespace, the Secret also gets the cluster's
    /// `inheritedMetadata`.
    #[serde(default, skip_serializing_if = "InheritedMetadata::is_empty")]
    pub inherited_metadata: InheritedMetadata,
}

/// A key of a Secret in the same namespace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
pub struct PasswordRef {
    /// Name of the Secret.
    #[schemars(
        length(min = 1, max = 253),
        regex(pattern = r"^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$")
    )]
    pub name: String,
    /// Key of the password. Line breaks at the end of its value are ignored.
    #[serde(default = "password_key")]
    #[schemars(length(min = 1, max = 253))]
    pub key: String,
}

defaults! {
    rotation_grace_seconds: u32 = 86_400_u32;
    password_key: String = "password";
}

status! {
    /// The observed state of a user.
    pub struct RivvenUserStatus {
        /// The lifecycle phase of the user.
        pub phase: Option<Phase>,
        /// The login. Access rules name it as `user:LOGIN`.
        pub username: Option<String>,
        /// Name of the user's Secret, once it exists. The Secret has `username`, `password`, `address` and, with TLS,
        /// `ca.crt`. If the broker's certificate does not cover the host in `address`, the key `server-name` has the name
        /// that clients must verify.
        pub secret_name: Option<String>,
        /// The rights that the broker's proxy has confirmed for the login. If the cluster enforces no rules, or the user is
        /// an administrator, the only resource is `*`. At most 200 resources are listed.
        pub rights: Vec<GrantedRights>,
        /// The user's own quota, if it is in force.
        pub quota: Option<Quota>,
        /// The quota in force that the login shares with its namespace.
        pub namespace_quota: Option<NamespaceQuota>,
        /// The image that has the forwarder, which `kubectl rivven` starts for a user outside the cluster's namespace.
        pub forwarder_image: Option<String>,
        /// Whether clients also need a certificate, which the user's Secret does not have.
        pub needs_client_certificate: bool,
    }
}

/// What a login may do with some topics or consumer groups.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
pub struct GrantedRights {
    /// `topic:NAME` or `group:NAME`, where `*` matches any text, or `*` for everything.
    pub resource: String,
    /// `Read`, `Write`, `Create`, `Delete`, `Alter` or `Describe`. Each includes `Describe`.
    pub operations: Vec<String>,
}
