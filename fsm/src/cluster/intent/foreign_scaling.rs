//! Undoes what an autoscaler or `kubectl scale` does to the StatefulSet of a broker that cannot cluster.
//!
//! The additional pods are unrelated brokers, which the client Service does not select. Stopping them is no change
//! of the cluster, so its phase stays.

use crate::cluster::deleted_claims::would_lose_records;
use crate::cluster::observation::Observation;
use crate::cluster::retry;
use crate::cluster::step::Step;
use crate::facts::StatefulSet;
use crate::reconcile::Intent;
use crate::status::{Finding, Reason};

pub(crate) struct ForeignScaling<'a> {
    observed: &'a Observation,
    set: &'a StatefulSet,
}

impl<'a> ForeignScaling<'a> {
    /// The canary proves that the cluster has served with one broker. Without it, the replicas may be those of an
    /// earlier spec whose brokers never started.
    pub(crate) fn of(observed: &'a Observation) -> Option<Self> {
        let canary = &observed.recovery.canary;
        let set = observed.objects.stateful_set.as_ref()?;
        let has_served_alone = canary.recorded.created
            && !observed.spec.capabilities.clustering
            && observed.spec.replicas == 1;
        let is_deleted = observed.deletion.is_some() || set.deleting;
        (has_served_alone && set.replicas > 1 && !is_deleted).then_some(Self { observed, set })
    }

    /// Returns the cluster as it is once the scaling is undone.
    pub(crate) fn undone(&self) -> Observation {
        let mut undone = self.observed.clone();
        undone.objects.stateful_set = Some(StatefulSet {
            replicas: 1,
            ..self.set.clone()
        });
        undone
    }

    /// Adds the Warning, and the step that undoes the scaling. Other steps come first, because they may write the
    /// StatefulSet too.
    pub(crate) fn undo(&self, intent: Intent<Step>) -> Intent<Step> {
        let step = self.set.scale(1);
        let may_undo = intent.steps.is_empty()
            && !self.observed.spec.paused
            && !would_lose_records(&step, self.observed);
        intent
            .with_findings([self.warning()])
            .with_steps(may_undo.then_some(step))
            .requeue_after(may_undo.then_some(retry::BROKERS))
    }

    fn warning(&self) -> Finding {
        let (cluster, replicas) = (&self.observed.meta.name, self.set.replicas);
        let seen = format!(
            "something else, such as an autoscaler, scales the StatefulSet rivven-{cluster} to {replicas} replicas, but this broker version runs alone, so only broker 0 gets clients"
        );
        Finding::note(Reason::BrokerCannotCluster, seen)
            .with_action("delete that autoscaler, and do not scale the StatefulSet")
            .with_event()
    }
}
