//! Items that have moved, or have a new name.

pub mod cluster_change {
    pub use crate::change::{image_check, optional_containers, pod_check, version_check};

    pub mod rollback {
        pub use crate::change::release::*;
        pub use crate::change::{has_missed_start, is_proven};
    }
}

pub mod cluster_decide {
    pub use crate::cluster::retry::{BROKERS as SILENT_RETRY, PREREQUISITE as PREREQUISITE_RETRY};
}

pub mod cluster_diagnosis {
    pub use crate::cluster::diagnosis::pod_fault as pod_trouble;
}

pub mod cluster_partitions {
    pub use crate::cluster::Leadership;
}

pub mod cluster_rollout {
    /// The pod restarts in `Decision::plan`.
    #[cfg_attr(any(clippy, doc), deprecated = "use status::Status::plan")]
    pub fn ahead(observed: &crate::cluster::Observation) -> Vec<crate::decision::Planned> {
        let mut plan = crate::cluster::decide(observed, observed.seen_at).plan;
        plan.retain(|planned| planned.step == "RestartPod");
        plan
    }
}

pub(crate) mod cluster_storage {
    /// The steps in `Decision::plan` other than pod restarts.
    #[cfg_attr(any(clippy, doc), deprecated = "use status::Status::plan")]
    pub fn ahead(observed: &crate::cluster::Observation) -> Vec<crate::decision::Planned> {
        let mut plan = crate::cluster::decide(observed, observed.seen_at).plan;
        plan.retain(|planned| planned.step != "RestartPod");
        plan
    }

    pub use crate::cluster::storage::desired_request as wanted;
}

pub mod connect_decide {
    pub use crate::connect::RELEASE_AFTER;
    pub use crate::connect::guards::GUARDS;
}

pub mod connect_observation {
    pub use crate::connect::{RequestedConnector as Wanted, RequestedSpec as Wish, Role};
}

pub mod topic_decide {
    pub use crate::topic::RELEASE_AFTER;
    pub use crate::topic::guards::GUARDS;
}

pub mod topic_observation {
    pub use crate::topic::{Reported as Seen, RequestedSpec as Wish};
}

pub mod cluster {
    pub use observation::{Refused, Wish};

    pub mod observation {
        pub use crate::cluster::facts::observation::*;
        pub use crate::cluster::{
            Answer, Broker, Candidate, Capabilities, Certificate, Claim, Container, External,
            LastExit, Move, Object, Pod, Prerequisite, Presence, ReclaimPolicy,
            RejectedRequest as Refused, RequestedSpec as Wish, Resize, StatefulSet, Unschedulable,
        };
    }

    pub mod replicas {
        pub use crate::cluster::plan::scaling::replicas::BATCH;
    }

    pub mod rollout {
        pub use crate::cluster::plan::rollout::{GUARDS, ahead, plan, plan_with};
        pub use crate::cluster::pod::READY_WITHIN as BACK_WITHIN;
    }

    pub mod scale {
        pub use crate::cluster::plan::scaling::{
            GUARDS, plan_in, plan_in_with, plan_out, plan_out_with, scale_in::EMPTY_FOR,
        };
    }

    pub mod teardown {
        pub use crate::cluster::plan::deletion::decide;
    }
}

#[doc(hidden)]
#[cfg_attr(any(clippy, doc), deprecated = "only for older programs")]
impl crate::cluster::Step {
    pub const fn is_for_outside(&self) -> bool {
        self.is_external_access()
    }
}

#[doc(hidden)]
#[cfg_attr(any(clippy, doc), deprecated = "only for older programs")]
impl crate::cluster::Object {
    pub const fn is_for_outside(self) -> bool {
        self.is_external_access()
    }
}

#[doc(hidden)]
#[cfg_attr(any(clippy, doc), deprecated = "only for older programs")]
impl crate::cluster::diagnosis::Health {
    #[allow(non_upper_case_globals, reason = "it was a variant")]
    pub const Well: Self = Self::Available;
}

#[doc(hidden)]
#[cfg_attr(any(clippy, doc), deprecated = "only for older programs")]
impl crate::cluster::Presence {
    #[allow(non_upper_case_globals, reason = "it was a variant")]
    pub const Behind: Self = Self::Stale;
}

#[doc(hidden)]
#[cfg_attr(any(clippy, doc), deprecated = "only for older programs")]
impl crate::cluster::Resize {
    #[allow(non_upper_case_globals, reason = "it was a variant")]
    pub const Silent: Self = Self::NotReported;
}

#[doc(hidden)]
#[cfg_attr(any(clippy, doc), deprecated = "only for older programs")]
impl crate::cluster::Partitions {
    pub fn trouble(&self) -> Option<crate::decision::Blocked> {
        self.problem()
    }
}
