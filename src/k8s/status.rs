//! The fields that the statuses of all kinds have.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::Resource;
use kube::core::object::HasStatus;
use rivven_fsm::Phase;
use rivven_fsm::cluster::Permissions;
use rivven_fsm::status::{ConditionStatus, ConditionType, Reason};

use crate::api::{
    RivvenBackup, RivvenCluster, RivvenConnect, RivvenRestore, RivvenTopic, RivvenUser,
};

pub trait CommonStatus: Resource + HasStatus {
    fn phase(&self) -> Option<Phase>;
    fn reason(&self) -> Option<&str>;
    fn message(&self) -> Option<&str>;
    fn conditions(&self) -> &[Condition];

    fn reports(&self, reason: Reason) -> bool {
        self.reason() == Some(reason.as_str())
    }

    fn condition(&self, kind: ConditionType) -> Option<&Condition> {
        self.conditions()
            .iter()
            .find(|it| it.type_ == kind.as_str())
    }

    /// The condition, if it has this status.
    fn condition_if(&self, kind: ConditionType, status: bool) -> Option<&Condition> {
        let status = ConditionStatus::from(status).as_str();
        self.condition(kind).filter(|it| it.status == status)
    }
}

macro_rules! common_status {
    ($($kind:ty),+) => {$(
        impl CommonStatus for $kind {
            fn phase(&self) -> Option<Phase> {
                self.status.as_ref()?.phase
            }

            fn reason(&self) -> Option<&str> {
                self.status.as_ref()?.reason.as_deref()
            }

            fn message(&self) -> Option<&str> {
                self.status.as_ref()?.message.as_deref()
            }

            fn conditions(&self) -> &[Condition] {
                self.status.as_ref().map_or(&[], |status| &status.conditions)
            }
        }
    )+};
}

common_status! { RivvenBackup, RivvenCluster, RivvenConnect, RivvenRestore, RivvenTopic, RivvenUser }

/// Returns what a cluster with these conditions lets other kinds do.
pub(crate) fn permissions(conditions: &[Condition]) -> Option<Permissions> {
    Permissions::from_conditions(|kind| {
        let condition = conditions.iter().find(|it| it.type_ == kind.as_str())?;
        Some((condition.status == "True").into())
    })
}
