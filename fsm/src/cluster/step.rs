//! What the operator may do to a cluster, one write at a time.

use std::collections::BTreeSet;
use std::sync::Arc;

use chrono::{DateTime, Utc};

use super::observation::{Move, Object, Restored, canary, rebuild};
use crate::reconcile::{JobStep, ReconcileStep, StepPolicy};
use crate::status::Reason;

/// A partition and the broker that is to lead it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leadership {
    pub topic: Arc<str>,
    pub partition: u32,
    pub to: u32,
}

/// One write. It carries the uid of its target, so that the API server refuses the write if the target
/// was replaced after the observation.
#[derive(Clone, Debug, PartialEq, Eq, strum::IntoStaticStr)]
pub enum Step {
    /// Adds the finalizer, before anything is created that needs an orderly deletion.
    AddFinalizer,
    /// Creates the object, or updates it to the desired one.
    Apply(Object),
    DeleteObject {
        object: Object,
        uid: String,
    },
    /// Creates the volume claim of a single broker. For a restore, it is marked as not restored yet.
    CreateVolume,
    /// Removes the "not restored" mark that `CreateVolume` set, so that a broker may start on the volume.
    ReleaseVolume {
        claim: String,
        uid: String,
        restored: Restored,
    },
    /// Marks the claim as owned by this cluster.
    AdoptVolume {
        claim: String,
        uid: String,
    },
    /// Sends the initial members, which are all desired brokers, to one broker.
    Bootstrap {
        founder: u32,
    },
    /// Records on the cluster that it was formed.
    MarkFormed,
    ElectLeaders {
        leaders: Vec<Leadership>,
    },
    /// Records on the StatefulSet that the rollout of its template was halted, and why. The last spec
    /// that ran successfully is in effect from then on.
    HaltRollout {
        /// The broker that did not come back, and the revision on which it failed.
        broker: u32,
        revision: String,
        reason: Reason,
        message: String,
    },
    /// Requests a size for a claim: a larger one, or a smaller one if the storage has not
    /// provisioned the last request.
    ExpandVolume {
        claim: String,
        uid: String,
        bytes: u64,
    },
    /// A dry run of an expansion, so that no broker stops for one that the API server would refuse.
    TryExpansion {
        claim: String,
        uid: String,
        bytes: u64,
    },
    /// Records on a claim the target size of an automatic expansion. `None` removes the record.
    ///
    /// The size must be stored, because the expansion may stop the broker, and the kubelet then reports
    /// no usage.
    #[strum(serialize = "NoteGrowth")]
    RecordGrowth {
        claim: String,
        uid: String,
        bytes: Option<u64>,
    },
    /// Deletes the StatefulSet but keeps its pods. The StatefulSet is then recreated and adopts them.
    OrphanStatefulSet {
        uid: String,
    },
    /// Sets the replicas of the StatefulSet. Lowering them stops brokers.
    Scale {
        uid: String,
        replicas: u32,
    },
    /// Adds a non-voting member, which then catches up.
    AddLearner {
        ordinal: u32,
    },
    /// Sets all voters. A member that is left out leaves the cluster.
    ChangeVoters {
        voters: Vec<u32>,
    },
    /// Transfers the leadership of the controller.
    TransferController {
        to: u32,
    },
    /// Records replica moves on the cluster, before they begin. An empty list removes the record.
    #[strum(serialize = "NoteMoves")]
    RecordMoves {
        moves: Vec<Move>,
    },
    /// Sets the replicas of a partition.
    Reassign {
        topic: String,
        partition: u32,
        replicas: Vec<u32>,
    },
    /// Records on a claim since when its broker has held no replica. `None` removes the record.
    #[strum(serialize = "NoteEmpty")]
    RecordEmpty {
        claim: String,
        uid: String,
        since: Option<DateTime<Utc>>,
    },
    /// Evicts the pod. The StatefulSet recreates it with the desired revision.
    RestartPod {
        ordinal: u32,
        uid: String,
    },
    /// Deletes a broker's pod that no StatefulSet owns any more.
    DeletePod {
        ordinal: u32,
        uid: String,
    },
    /// Deletes the StatefulSet in the foreground: its pods first.
    DeleteStatefulSet {
        uid: String,
    },
    /// Removes the application label, so that a deployment tool does not prune a retained claim.
    KeepVolume {
        claim: String,
        uid: String,
    },
    DeleteVolume {
        claim: String,
        uid: String,
    },
    /// The operator has finished its cleanup, so Kubernetes may delete the object.
    RemoveFinalizer,
    /// Creates the canary topic and writes a record to it, if the broker still runs in this container. Only then does
    /// it record the `state`, because a recorded topic that is missing counts as a data loss.
    CreateCanary {
        container: String,
        state: Box<canary::State>,
    },
    /// Records the canary's results on the cluster. A first canary also records that the volume is in use.
    RecordCanary(canary::State),
    /// Sets the CPU and memory of a running pod to those of the template.
    ResizePod {
        ordinal: u32,
        uid: String,
    },
    /// Records the stage of a rebuild on the cluster. Also clears a rebuild request once a volume exists.
    RecordRebuild(rebuild::Stage),
    /// Makes the cluster forget its lost volume, after a person has confirmed the loss.
    StartEmpty,
    /// Records the name of a `PersistentVolume` on the cluster, and sets its reclaim policy to `Retain`.
    RetainVolume {
        volume: String,
    },
    /// Records on a claim whether its volume may have aborted records.
    RecordAborted {
        claim: String,
        uid: String,
        has_aborted: bool,
    },
    /// Records these losses on the cluster, until a person acknowledges them.
    RecordLosses {
        losses: Vec<String>,
    },
    /// Gives an existing claim the cluster's inherited labels and annotations.
    LabelClaim {
        claim: String,
        uid: String,
    },
    /// Records on the cluster which other namespaces have objects on it.
    RecordNamespaces {
        namespaces: Vec<String>,
    },
    /// Adds a CA to the Secret of the operator's CA.
    CreateCa,
    /// Records on the cluster which CA signs its certificate, so that its loss is noticed.
    RecordCa {
        id: String,
    },
    /// Records that clients can get this CA from now on.
    RecordCaPublication {
        id: String,
    },
    /// Issues the brokers' certificate, and puts the `trusted` CAs beside it.
    IssueCertificate {
        issuer: String,
        trusted: BTreeSet<String>,
    },
    /// Gives a Secret of the operator's CA its owner and labels, and keeps its content.
    UpdateSecret {
        name: String,
    },
    /// Records on the cluster that a CA was replaced without an overlap, until a person acknowledges that.
    RecordCaReplacement,
    /// Annotates a broker's pod, so that the kubelet grows the file system that has been pending since this time.
    RefreshPod {
        ordinal: u32,
        pending_since: DateTime<Utc>,
    },
    #[strum(transparent)]
    Job(JobStep),
}

enum Order {
    InTurn,
    Background,
}

/// What a step does if it was decided on a stale cache.
#[derive(PartialEq)]
enum Risk {
    Harmless,
    NeedsLiveRead,
    /// It needs a live read too.
    MayStopBroker,
}

#[derive(PartialEq)]
enum Audience {
    User,
    /// The step only records what the operator must remember, so it has no Event.
    Operator,
}

impl Step {
    /// The match is exhaustive, so that a new step does not compile without its policy.
    const fn class(&self) -> (Order, Risk, Audience) {
        use Audience::{Operator, User};
        use Order::{Background, InTurn};
        use Risk::{Harmless, MayStopBroker, NeedsLiveRead};
        match self {
            Self::CreateCanary { .. } => (Background, Harmless, User),
            Self::RecordAborted { .. }
            | Self::RecordLosses { .. }
            | Self::LabelClaim { .. }
            | Self::RecordNamespaces { .. }
            | Self::RecordCa { .. } => (Background, Harmless, Operator),
            Self::RecordCaPublication { .. } | Self::RecordCaReplacement => {
                (Background, NeedsLiveRead, Operator)
            }
            Self::CreateCa
            | Self::IssueCertificate { .. }
            | Self::UpdateSecret { .. }
            | Self::RefreshPod { .. }
            | Self::Job(_) => (Background, NeedsLiveRead, User),
            Self::AddFinalizer
            | Self::MarkFormed
            | Self::TryExpansion { .. }
            | Self::RecordMoves { .. } => (InTurn, Harmless, Operator),
            Self::RemoveFinalizer
            | Self::RecordGrowth { .. }
            | Self::RecordEmpty { .. }
            | Self::RecordRebuild(_) => (InTurn, NeedsLiveRead, Operator),
            // Pods should survive the replacement of their StatefulSet, but data safety must not rely on that.
            Self::OrphanStatefulSet { .. }
            | Self::DeleteStatefulSet { .. }
            | Self::Scale { .. }
            | Self::RestartPod { .. }
            | Self::DeletePod { .. } => (InTurn, MayStopBroker, User),
            // A new pod template restarts the brokers, and a restore overwrites a volume.
            Self::Apply(Object::StatefulSet | Object::RestoreJob)
            | Self::DeleteObject { .. }
            | Self::CreateVolume
            | Self::ReleaseVolume { .. }
            | Self::AdoptVolume { .. }
            | Self::HaltRollout { .. }
            | Self::ExpandVolume { .. }
            | Self::ChangeVoters { .. }
            | Self::TransferController { .. }
            | Self::Reassign { .. }
            | Self::DeleteVolume { .. }
            | Self::ResizePod { .. }
            | Self::StartEmpty
            | Self::RetainVolume { .. } => (InTurn, NeedsLiveRead, User),
            Self::Apply(
                Object::AuthSecret
                | Object::Certificate
                | Object::ConfigMap
                | Object::HeadlessService
                | Object::ClientService
                | Object::PodDisruptionBudget
                | Object::NetworkPolicy
                | Object::ExternalService(_)
                | Object::Ingress
                | Object::ServiceMonitor
                | Object::ImageCheckJob,
            )
            | Self::Bootstrap { .. }
            | Self::ElectLeaders { .. }
            | Self::AddLearner { .. }
            | Self::KeepVolume { .. }
            | Self::RecordCanary(_) => (InTurn, Harmless, User),
        }
    }

    /// Whether the step stops no broker, and nothing waits for it.
    pub const fn is_background(&self) -> bool {
        matches!(self.class().0, Order::Background)
    }

    /// The state of the canary that the step records.
    pub fn canary(&self) -> Option<&canary::State> {
        match self {
            Self::CreateCanary { state, .. } => Some(state),
            Self::RecordCanary(state) => Some(state),
            _ => None,
        }
    }

    /// Whether the step configures external access. Brokers do not need it, so a failure blocks nothing.
    pub const fn is_external_access(&self) -> bool {
        match self {
            Self::Apply(object) | Self::DeleteObject { object, .. } => object.is_external_access(),
            _ => false,
        }
    }

    /// Whether the step is complete when the broker responds. No watch reports that, so the next
    /// reconcile follows at once.
    pub(crate) const fn takes_effect_at_once(&self) -> bool {
        matches!(
            self,
            Self::Bootstrap { .. } | Self::ElectLeaders { .. } | Self::TransferController { .. }
        )
    }

    /// Whether the step may stop this broker.
    pub const fn stops(&self, broker: u32) -> bool {
        match self {
            Self::RestartPod { ordinal, .. } | Self::DeletePod { ordinal, .. } => {
                *ordinal == broker
            }
            Self::Scale { replicas, .. } => broker >= *replicas,
            _ => matches!(self.class().1, Risk::MayStopBroker),
        }
    }

    /// Whether the step always makes a broker unavailable. [`Step::Scale`] counts only if it scales to
    /// 0, although any lower number stops a broker. Volumes are deleted only when no broker runs.
    pub const fn is_disruptive(&self) -> bool {
        matches!(
            self,
            Self::RestartPod { .. }
                | Self::DeleteStatefulSet { .. }
                | Self::Scale { replicas: 0, .. }
        )
    }
}

impl ReconcileStep for Step {
    fn policy(&self) -> StepPolicy {
        let is_of_canary = self.canary().is_some();
        let (_, risk, audience) = self.class();
        if self.is_background() {
            return StepPolicy {
                needs_live_read: risk != Risk::Harmless,
                runs_without_status: matches!(
                    self,
                    Self::RecordLosses { .. }
                        | Self::RecordAborted {
                            has_aborted: true,
                            ..
                        }
                ),
                reports_success: !is_of_canary,
                has_event: audience == Audience::User,
                precedes_status: is_of_canary,
                ..StepPolicy::background(self)
            };
        }
        StepPolicy {
            needs_live_read: risk != Risk::Harmless,
            // External access neither blocks the brokers nor waits for them.
            runs_after_failure: self.is_external_access(),
            // The brokers must not stop for a volume expansion that was rejected.
            runs_after_rejection: !matches!(self, Self::Scale { replicas: 0, .. }),
            runs_first: is_of_canary,
            // The phase reports the canary's results.
            reports_success: !is_of_canary,
            has_event: audience == Audience::User,
            precedes_status: is_of_canary
                || *self == Self::RecordRebuild(rebuild::Stage::Protected),
            removes_finalizer: *self == Self::RemoveFinalizer,
            ..StepPolicy::named(self)
        }
    }
}
