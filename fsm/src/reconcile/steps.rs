//! The steps of a decision, and the rules by which the operator runs each.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::time::Duration;

use chrono::{DateTime, Utc};

use crate::status::Reason;

/// How a step runs. By default it runs in its turn after the status is written, and its failure ends the
/// reconcile and begins a back-off.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::struct_excessive_bools, reason = "independent rules")]
pub struct Rules {
    /// The name in metrics, Events and messages.
    pub name: &'static str,
    /// The reason that reports its failure.
    pub failure: Reason,
    /// It runs before the steps without this rule.
    pub runs_first: bool,
    /// Its failure changes no phase and holds back no other step, and it runs during their back-off.
    pub blocks_nothing: bool,
    /// It records what would be lost with a pod, so it runs even if the status cannot be written.
    pub runs_without_status: bool,
    /// It still runs after an earlier step has failed, and its own back-off delays no poll.
    pub runs_after_failure: bool,
    /// It still runs after an earlier step was rejected. If not, the later steps are skipped too.
    pub runs_after_rejection: bool,
    /// It must be decided from the API server's state, and not from caches. Only a step that deletes and
    /// stops nothing may opt out.
    pub needs_live_read: bool,
    /// It fails if the object was stale, as the write of the status would.
    pub detects_stale_object: bool,
    pub removes_finalizer: bool,
    /// Its success is logged, and gets an Event. A failure always does.
    pub reports_success: bool,
}

impl Rules {
    pub(crate) const fn named(name: &'static str) -> Self {
        Self {
            name,
            failure: Reason::StepFailed,
            runs_first: false,
            blocks_nothing: false,
            runs_without_status: false,
            runs_after_failure: false,
            runs_after_rejection: false,
            needs_live_read: true,
            detects_stale_object: false,
            removes_finalizer: false,
            reports_success: true,
        }
    }

    /// Returns when to reconcile again while this step backs off. `requeue` is that of its decision.
    pub fn retry_after(&self, backoff: Duration, requeue: Option<Duration>) -> Duration {
        let poll = requeue.filter(|it| self.runs_after_failure && !it.is_zero());
        poll.map_or(backoff, |poll| poll.min(backoff))
    }
}

pub trait HasRules: Clone + Debug + PartialEq {
    fn rules(&self) -> Rules;
}

/// An entry in the list of a decision's steps.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AnyStep<S> {
    /// A step of the kind's own enum.
    Own(S),
    Common(CommonStep),
}

impl<S: HasRules> HasRules for AnyStep<S> {
    fn rules(&self) -> Rules {
        match self {
            Self::Own(step) => step.rules(),
            Self::Common(step) => step.rules(),
        }
    }
}

/// A step that any kind can take. New steps go at its end, because the kinds' own enums cannot grow.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CommonStep {
    /// Records on a claim whether its volume may have aborted records.
    RecordAborted {
        claim: String,
        uid: String,
        has_aborted: bool,
    },
    /// Records these losses on the cluster, until a person acknowledges them.
    RecordLosses { losses: Vec<String> },
    /// Records on the cluster to which topics a connect writes packed changes.
    RecordPacks,
    /// Gives an existing claim the cluster's inherited labels and annotations.
    LabelClaim { claim: String, uid: String },
    /// Stops the other containers of a pod whose attempt has failed, so that its Job can retry.
    StopAttempt { pod: String, uid: String },
    /// Deletes a Job whose work is done and stored.
    DeleteJob { job: String, uid: String },
    /// Records on a Job that its work is done, and suspends it, which removes its pod.
    SuspendJob { job: String, uid: String },
    /// Creates the Job in which the worker validates the changed connectors of a connect.
    ValidateConnectors,
    /// Records on the cluster which other namespaces have objects on it.
    RecordNamespaces { namespaces: Vec<String> },
    /// Tells a backup's pod that it is no copy, and so may rewrite the history of its archive.
    VouchForPod { pod: String, uid: String },
    /// Replaces a scheduled run that waits with an outdated pod template.
    ReplaceJob { job: String, uid: String },
    /// Suspends the objects of a backup whose spec cannot be applied, and changes nothing else.
    SuspendBackup,
    /// Adds a CA to the Secret of the operator's CA.
    CreateCa,
    /// Records on the cluster which CA signs its certificate, so that its loss is noticed.
    RecordCa { id: String },
    /// Records that clients can get this CA from now on.
    RecordCaPublication { id: String },
    /// Issues the brokers' certificate, and puts the `trusted` CAs beside it.
    IssueCertificate {
        issuer: String,
        trusted: BTreeSet<String>,
    },
    /// Gives a Secret of the operator's CA its owner and labels, and keeps its content.
    UpdateSecret { name: String },
    /// Records on the cluster that a CA was replaced without an overlap, until a person acknowledges that.
    RecordCaReplacement,
    /// Annotates a broker's pod, so that the kubelet grows the file system that has been pending since this time.
    RefreshPod {
        ordinal: u32,
        pending_since: DateTime<Utc>,
    },
}

impl CommonStep {
    /// The name in metrics and messages.
    pub const fn name(&self) -> &'static str {
        match self {
            Self::RecordAborted { .. } => "RecordAborted",
            Self::RecordLosses { .. } => "RecordLosses",
            Self::RecordPacks => "RecordPacks",
            Self::ValidateConnectors => "ValidateConnectors",
            Self::RecordNamespaces { .. } => "RecordNamespaces",
            Self::LabelClaim { .. } => "LabelClaim",
            Self::StopAttempt { .. } => "StopAttempt",
            Self::VouchForPod { .. } => "VouchForPod",
            Self::ReplaceJob { .. } => "ReplaceJob",
            Self::SuspendBackup => "SuspendBackup",
            Self::DeleteJob { .. } => "DeleteJob",
            Self::SuspendJob { .. } => "SuspendJob",
            Self::CreateCa => "CreateCa",
            Self::RecordCa { .. } => "RecordCa",
            Self::RecordCaPublication { .. } => "RecordCaPublication",
            Self::IssueCertificate { .. } => "IssueCertificate",
            Self::UpdateSecret { .. } => "UpdateSecret",
            Self::RecordCaReplacement => "RecordCaReplacement",
            Self::RefreshPod { .. } => "RefreshPod",
        }
    }
}

impl HasRules for CommonStep {
    fn rules(&self) -> Rules {
        Rules {
            runs_first: true,
            reports_success: !matches!(self, Self::VouchForPod { .. }),
            blocks_nothing: true,
            needs_live_read: !matches!(
                self,
                Self::RecordAborted { .. }
                    | Self::RecordLosses { .. }
                    | Self::RecordPacks
                    | Self::RecordNamespaces { .. }
                    | Self::ValidateConnectors
                    | Self::VouchForPod { .. }
                    | Self::LabelClaim { .. }
            ),
            runs_without_status: matches!(
                self,
                Self::RecordLosses { .. }
                    | Self::RecordAborted {
                        has_aborted: true,
                        ..
                    }
            ),
            ..Rules::named(self.name())
        }
    }
}
