//! The custom resources of `rivven.io/v1alpha1`.

mod allowed;
pub mod backup;
pub mod cluster;
pub mod common;
pub mod connect;
pub mod connectors;
mod crd;
pub(crate) mod defaults;
pub(crate) mod ignored;
pub mod metadata;
pub(crate) mod pod_template;
pub mod pods;
mod proxy;
pub mod quantity;
mod quota;
pub(crate) mod reach;
mod requested;
pub mod restore;
pub mod security;
pub mod status;
mod status_fields;
pub mod topic;
pub mod user;

pub use allowed::Allowed;
pub(crate) use allowed::AllowedTemplates;
pub use backup::{RivvenBackup, RivvenBackupSpec, RivvenBackupStatus};
pub use cluster::{
    DeleteExpired, ExternalAccessSpec, IngressSpec, ReclaimPolicy, RivvenCluster, RivvenClusterSpec,
};
pub use common::{BlockedBy, ClusterRef, Confirmation};
pub use connect::{RivvenConnect, RivvenConnectSpec, RivvenConnectStatus};
pub use crd::{crd_yaml, crds, resource};
pub use metadata::InheritedMetadata;
pub use pod_template::PodTemplate;
pub use pods::SecurityContextSpec;
pub use quota::{ByteCount, NamespaceQuota, Quota};
pub use restore::{RivvenRestore, RivvenRestoreSpec, RivvenRestoreStatus};
pub use rivven_fsm::Phase;
pub use security::{AuthMechanism, TlsSpec};
pub use status::{BrokerStatus, PlannedStep, RivvenClusterStatus, VolumeStatus};
pub use topic::{RivvenTopic, RivvenTopicSpec, RivvenTopicStatus};
pub use user::{GrantedRights, RivvenUser, RivvenUserSpec, RivvenUserStatus};
