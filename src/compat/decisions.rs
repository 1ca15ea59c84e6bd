//! Released functions that take a decision with public fields.

use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::Resource;
use rivven_fsm::{Decision, Kind, Phase, Reason};

use crate::k8s::write::executor::Executor;
use crate::process::metrics::Metrics;
use crate::reconcile::warnings::has_trouble;

#[cfg_attr(any(clippy, doc), deprecated = "only for older programs")]
pub fn conditions<S>(
    decision: &Decision<S>,
    before: &[Condition],
    generation: Option<i64>,
    now: &Time,
) -> Vec<Condition> {
    crate::k8s::write::status::conditions(&decision.into(), before, generation, now)
}

#[doc(hidden)]
#[cfg_attr(any(clippy, doc), deprecated = "only for older programs")]
impl Executor {
    pub async fn transition_event<K, S>(
        &self,
        object: &K,
        group: Option<&ObjectReference>,
        from: Option<Phase>,
        decision: &Decision<S>,
    ) where
        K: Resource<DynamicType = ()>,
    {
        let status = decision.into();
        self.record_transition(object, group, from, &status, has_trouble(&status))
            .await;
    }

    pub async fn warning_event<K>(
        &self,
        object: &K,
        action: &'static str,
        reason: Reason,
        note: String,
    ) where
        K: Resource<DynamicType = ()>,
    {
        self.record_warning(object, action, reason, note).await;
    }
}

#[doc(hidden)]
#[cfg_attr(any(clippy, doc), deprecated = "only for older programs")]
impl Metrics {
    pub fn object<S>(&self, kind: Kind, namespace: &str, name: &str, decision: &Decision<S>) {
        self.status(kind, namespace, name, &decision.into());
    }
}

/// Such a decision has no confirmations, so the plugin must read them from the conditions.
pub mod report {
    use chrono::{DateTime, Utc};
    use rivven_fsm::{self as fsm, Decision};

    use crate::api;

    /// Such a decision may not know the name of its object, so its remedies still have the placeholder.
    fn named<S: Clone>(
        decision: &Decision<S>,
        object: &impl kube::Resource,
    ) -> fsm::status::Status {
        let name = object.meta().name.as_deref().unwrap_or_default();
        let mut named = decision.clone();
        let stalled = decision
            .unfinished()
            .filter(|it| it.kind == fsm::ConditionType::Stalled);
        named.conditions.extend(stalled);
        for condition in &mut named.conditions {
            let reason = fsm::status::Reason::from(condition.reason);
            if let Some(cause) = condition.message.strip_suffix(reason.remedy()) {
                condition.message = format!("{cause}{}", reason.remedy_for(name));
            }
        }
        (&named).into()
    }

    #[cfg_attr(any(clippy, doc), deprecated = "only for older programs")]
    pub fn backup(
        object: &api::RivvenBackup,
        seen: &fsm::backup::Observation,
        run: (Option<DateTime<Utc>>, Option<u8>),
        decision: &Decision<fsm::backup::Step>,
        now: DateTime<Utc>,
    ) -> api::RivvenBackupStatus {
        api::RivvenBackupStatus {
            confirmations: None,
            ..crate::backup::status::build(object, seen, run, &named(decision, object), now)
        }
    }

    #[cfg_attr(any(clippy, doc), deprecated = "only for older programs")]
    pub fn cluster(
        object: &api::RivvenCluster,
        seen: &fsm::cluster::Observation,
        decision: &Decision<fsm::cluster::Step>,
        now: DateTime<Utc>,
    ) -> api::RivvenClusterStatus {
        api::RivvenClusterStatus {
            confirmations: None,
            ..crate::cluster::status::build(object, seen, &named(decision, object), now)
        }
    }

    #[cfg_attr(any(clippy, doc), deprecated = "only for older programs")]
    pub fn connect(
        object: &api::RivvenConnect,
        seen: &fsm::connect::Observation,
        decision: &Decision<fsm::connect::Step>,
        now: DateTime<Utc>,
    ) -> api::RivvenConnectStatus {
        api::RivvenConnectStatus {
            confirmations: None,
            ..crate::connect::status::build(object, seen, &named(decision, object), now)
        }
    }

    #[cfg_attr(any(clippy, doc), deprecated = "only for older programs")]
    pub fn restore(
        object: &api::RivvenRestore,
        seen: &fsm::restore::Observation,
        progress: Option<u8>,
        decision: &Decision<fsm::restore::Step>,
        now: DateTime<Utc>,
    ) -> api::RivvenRestoreStatus {
        crate::restore::status::build(object, seen, progress, &named(decision, object), now)
    }

    #[cfg_attr(any(clippy, doc), deprecated = "only for older programs")]
    pub fn topic(
        object: &api::RivvenTopic,
        seen: &fsm::topic::Observation,
        decision: &Decision<fsm::topic::Step>,
        now: DateTime<Utc>,
    ) -> api::RivvenTopicStatus {
        crate::topic::status::build(object, seen, &named(decision, object), now)
    }
}
