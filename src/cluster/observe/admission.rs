//! Chooses the spec in force: the requested one or an earlier one. Does no I/O.

use chrono::{DateTime, Utc};
use kube::ResourceExt;
use rivven_fsm::cluster::rebuild::Stage;
use rivven_fsm::{Cause, cluster as fsm};

use super::brokers::Reported;
use super::certificate::{self, Verdict};
use super::history::{Halt, Revision};
use super::references::References;
use super::revision::Optional;
use super::stored::Stored;
use crate::api::common::reference;
use crate::api::quantity::bytes;
use crate::api::{Allowed, AuthMechanism, RivvenClusterSpec};
use crate::broker::capabilities;
use crate::cluster::render;
use crate::names;

/// The spec in force, and the values derived from it.
pub(super) struct Chosen {
    pub(super) admission: fsm::Admission,
    /// `None`: no spec was ever accepted.
    pub(super) in_force: Option<Box<Revision>>,
    /// The requested spec, accepted or not, with the generation that its pods would have.
    pub(super) requested: Box<Revision>,
    /// The hash of the requested spec's pod template.
    pub(super) template: String,
    /// The halted rollout, while the halt applies.
    pub(super) halt: Option<Halt>,
    /// The certificate that the spec in force names.
    pub(super) certificate: Verdict,
    /// The desired volume size: from the spec in force, or from automatic expansion.
    pub(super) storage_bytes: u64,
    /// The last proven pod template differs from the current one.
    pub(super) can_roll_back: bool,
}

/// What the check of the requested pod means for the choice.
#[derive(Default, PartialEq)]
pub(super) struct Outcome {
    /// The reason why the running pod must stay.
    pub(super) refusal: Option<Cause>,
    /// Kubernetes admits the pod only without these containers, for this reason.
    pub(super) omitted: Option<(Vec<Optional>, String)>,
    pub(super) version: ImageVersion,
}

/// What the image of a new cluster says about itself.
#[derive(Default, PartialEq)]
pub(super) enum ImageVersion {
    /// It was not asked, or gave no answer.
    #[default]
    Unknown,
    Awaited,
    Known(String),
}

pub(super) fn choose(
    stored: &Stored<'_>,
    references: &References<'_>,
    reported: &Reported,
    allowed: &Allowed,
    checked: &Outcome,
    input: &render::Input<'_>,
    now: DateTime<Utc>,
) -> Chosen {
    let validate = |spec: &RivvenClusterSpec| {
        let host = |ordinal| names::host(input.name, input.namespace, ordinal, input.domain);
        certificate::validate(
            references.certificate(spec),
            (input.name, spec),
            host,
            stored.live_material.as_ref(),
            now,
        )
    };
    let (history, spec) = (&stored.history, &stored.cluster.spec);
    let certificate = validate(spec);
    let input = render::Input {
        certificate: certificate.material.as_ref(),
        ..*input
    };
    let mut requested = history.with_generation(&stored.requested, &input);
    if let Some((containers, why)) = &checked.omitted {
        requested = requested.without(containers, why);
    }
    let template = requested.template(&input);
    let can_roll_back =
        stored.stateful_set.is_some() && history.can_roll_back(&input, &reported.brokers);
    let halt = history
        .active_halt(&requested.spec, &template, &reported.brokers)
        .cloned();
    // In a halted rollout the last proven spec is in force.
    let fallback = history
        .proven
        .as_ref()
        .zip(halt.as_ref())
        .map(|(proven, halt)| match &history.accepted {
            Some(accepted) if accepted.spec.replicas == 1 => {
                proven.with_policies_of(accepted, &input, &halt.template)
            }
            _ => proven.clone(),
        });
    let accepted = fallback.as_ref().or(history.accepted.as_ref());
    let candidate = fsm::Candidate {
        accepted: accepted.map(|revision| {
            let mut accepted = revision.spec.requested(input.name);
            if stored.keeps_storage_class {
                accepted
                    .storage_class
                    .clone_from(&spec.storage.storage_class_name);
            }
            accepted
        }),
        not_allowed: allowed.refused_of_cluster(&requested.spec),
        prerequisites: references.prerequisites(spec, &certificate),
        certificate_problem: certificate.problem.clone(),
        certificate_divides: certificate.trust_error.clone(),
        halted: halt.as_ref().map(|halt| halt.message.clone()),
        ..candidate(stored, reported, &requested, &checked.version)
    };
    let candidate = candidate.restarting_if_never_formed(&reported.brokers, stored.has_history);
    let mut admission = fsm::admit(&candidate).after_pod_check(checked.refusal.as_ref());
    if checked.version == ImageVersion::Awaited {
        let image = reference(&requested.spec.image, &requested.spec.version);
        admission = fsm::version_check::awaiting(&admission, &image);
    }
    let in_force = match &admission {
        fsm::Admission::Accepted => Some(requested.clone()),
        fsm::Admission::Kept(_) => accepted.cloned().map(Box::new),
        fsm::Admission::Refused(_) => None,
    };
    // A refused spec may name another certificate than the spec in force.
    let other = in_force
        .as_ref()
        .filter(|revision| revision.spec.tls != spec.tls)
        .map(|revision| validate(&revision.spec));
    let storage_bytes = storage_bytes(
        in_force.as_ref().map_or(spec, |revision| &revision.spec),
        &reported.brokers,
    );
    let storage_bytes = match stored.rebuild {
        Stage::Rebuilding { bytes, .. } => storage_bytes.max(bytes),
        _ => storage_bytes,
    };
    let certificate = other.unwrap_or(certificate);
    Chosen {
        admission,
        in_force,
        requested,
        template,
        halt,
        certificate,
        storage_bytes,
        can_roll_back,
    }
}

impl Chosen {
    /// The spec in force, or the requested one while none is.
    pub(super) fn spec<'a>(&'a self, stored: &Stored<'a>) -> &'a RivvenClusterSpec {
        self.in_force
            .as_ref()
            .map_or(&stored.cluster.spec, |revision| &revision.spec)
    }
}

/// Builds the admission input from the requested spec and the state of the running brokers.
fn candidate(
    stored: &Stored<'_>,
    reported: &Reported,
    requested: &Revision,
    answer: &ImageVersion,
) -> fsm::Candidate {
    let mut spec = stored.cluster.spec.requested(stored.key.name);
    spec.storage_bytes = bytes(&requested.spec.storage.size).unwrap_or(spec.storage_bytes);
    if let Err(problem) = requested.check() {
        spec.problems.push(format!(
            "annotation {}: {problem}",
            capabilities::ANNOTATION
        ));
    }
    // The broker needs no users if the proxy verifies client certificates or checks logins.
    let auth = &requested.spec.auth;
    let by_certificate = auth.mechanism == Some(AuthMechanism::Mtls) && !auth.rbac.enabled;
    if requested.has_proxy() && by_certificate || requested.proxy_checks_logins() {
        spec.auth = false;
    }
    let accepted = stored.history.accepted.as_ref();
    // Logins that have ended without a confirmation can be put back as they were.
    let is_revert = stored
        .history
        .logins_ended
        .is_some_and(|it| !stored.has_confirmed_open(it));
    let has_served = |it: &Revision| stored.has_history || !it.capabilities().clustering;
    let has_open_clients =
        accepted.is_some_and(|it| has_served(it) && !it.proxy_checks_logins()) && !is_revert;
    let mut can = requested.capabilities();
    if let ImageVersion::Known(version) = answer
        && !capabilities::capabilities(version).clustering
    {
        can = capabilities::capabilities(version);
        spec.version = format!("{} ({version})", spec.version);
    }
    spec.problems
        .extend(requested.spec.login_problems(can, has_open_clients));
    let factors = requested.spec.factors_of_one_broker();
    if spec.replicas > 1 && !can.clustering && !factors.is_empty() {
        spec.unsupported
            .push(format!("for one broker, also set {}", factors.join(", ")));
    }
    spec.unsupported.extend(stored.unsupported.iter().cloned());
    let clusters = match &stored.history.accepted {
        Some(accepted) => accepted.capabilities().clustering,
        None => can.clustering,
    };
    let version = stored.cluster.spec.release();
    let is_safe_downgrade = fsm::rollback::is_safe_downgrade(
        (stored.running().spec.release(), version),
        stored.history.upgrade_from.as_ref(),
        stored.is_first_pod,
        &reported.brokers,
    );
    fsm::Candidate {
        clusters,
        partitions: if stored.is_formed() {
            reported.partitions.clone()
        } else {
            before_formation(reported)
        },
        moves: stored.moves.clone(),
        provisioned_bytes: provisioned(&reported.brokers),
        forced_version: if is_safe_downgrade {
            Some(version.to_owned())
        } else {
            stored
                .cluster
                .annotations()
                .get(names::FORCE_VERSION)
                .cloned()
        },
        ..fsm::Candidate::first(spec, can)
    }
}

/// Returns the partitions of a cluster that is not marked as formed. There are none while the
/// founder, which is bootstrapped first, is no member, so even unreachable brokers may be removed.
fn before_formation(reported: &Reported) -> fsm::Partitions {
    let first = reported
        .brokers
        .iter()
        .find(|broker| broker.ordinal == fsm::formation::FOUNDER);
    match first.map(|broker| &broker.answer) {
        Some(fsm::Answer::Reported {
            membership: fsm::Membership::Unknown,
            ..
        }) => fsm::Partitions::Known([].into()),
        _ => reported.partitions.clone(),
    }
}

/// Returns the largest capacity among the volumes that are known to belong to the cluster.
fn provisioned(brokers: &[fsm::Broker]) -> Option<u64> {
    let claims = brokers.iter().filter_map(|broker| broker.claim.as_ref());
    claims
        .filter(|claim| claim.ours)
        .filter_map(|claim| claim.capacity)
        .max()
}

fn storage_bytes(spec: &RivvenClusterSpec, brokers: &[fsm::Broker]) -> u64 {
    let requested = bytes(&spec.storage.size).unwrap_or(0);
    fsm::storage::size(
        requested,
        spec.auto_expand().as_ref(),
        spec.replicas,
        brokers,
    )
}
