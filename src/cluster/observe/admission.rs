//! Fourth stage: which spec is in force, the requested one or the one accepted last. Nothing is
//! read here.

use chrono::{DateTime, Utc};
use kube::ResourceExt;
use rivven_fsm::cluster::admission::version_key;
use rivven_fsm::{Cause, cluster as fsm};

use super::brokers::Reported;
use super::certificate::{self, Verdict};
use super::history::{Halt, Revision};
use super::references::References;
use super::stored::Stored;
use crate::api::quantity::bytes;
use crate::api::{Allowed, RivvenClusterSpec};
use crate::broker::capabilities;
use crate::cluster::render;
use crate::names;

/// Which spec is in force, and what follows from that.
pub(super) struct Chosen {
    pub(super) admission: fsm::Admission,
    /// `None`: no spec was ever accepted.
    pub(super) in_force: Option<Box<Revision>>,
    /// The requested spec, whether it is accepted or not, with the generation that its pods would
    /// have.
    pub(super) requested: Box<Revision>,
    /// The hash of the pod template that the requested spec makes.
    pub(super) template: String,
    /// The rollout that was halted, as long as that holds.
    pub(super) halt: Option<Halt>,
    /// The certificate that the spec in force names.
    pub(super) certificate: Verdict,
    /// How large the volumes are to be, in bytes: by the spec in force, or as they have grown by
    /// themselves.
    pub(super) storage_bytes: u64,
    /// The brokers ran well on another template than the one that they run by now.
    pub(super) has_way_back: bool,
}

pub(super) fn choose(
    stored: &Stored<'_>,
    references: &References<'_>,
    reported: &Reported,
    allowed: &Allowed,
    image_check: Option<&Cause>,
    input: &render::Input<'_>,
    now: DateTime<Utc>,
) -> Chosen {
    let judge = |spec: &RivvenClusterSpec| {
        let host = |ordinal| names::host(input.name, input.namespace, ordinal, input.domain);
        certificate::judge(
            references.certificate(spec),
            spec,
            host,
            stored.carried.as_ref(),
            now,
        )
    };
    let (history, spec) = (&stored.history, &stored.cluster.spec);
    let certificate = judge(spec);
    let input = render::Input {
        certificate: certificate.material.as_ref(),
        ..*input
    };
    let requested = history.settled(&stored.requested, &input);
    let template = requested.template(&input);
    let running = stored.running();
    let is_other = |proven: &Revision| {
        proven != running && proven.template(&input) != running.template(&input)
    };
    let has_way_back =
        stored.stateful_set.is_some() && history.proven.as_ref().is_some_and(is_other);
    let halt = history.standing_halt(&template, &reported.brokers).cloned();
    // In a halted rollout the last proven spec is in force.
    let accepted = if halt.is_some() {
        &history.proven
    } else {
        &history.accepted
    };
    let admission = fsm::admit(&fsm::Candidate {
        accepted: accepted
            .as_ref()
            .map(|revision| revision.spec.requested(input.name)),
        not_allowed: allowed.refused_of_cluster(spec),
        prerequisites: references.prerequisites(spec, &certificate),
        certificate_problem: certificate.problem.clone(),
        certificate_divides: certificate.divides.clone(),
        halted: halt.as_ref().map(|halt| halt.message.clone()),
        ..candidate(stored, reported, &requested)
    });
    let admission = match (admission, image_check) {
        (fsm::Admission::Accepted, Some(refusal)) => fsm::Admission::Kept(vec![refusal.clone()]),
        (admission, _) => admission,
    };
    let in_force = match &admission {
        fsm::Admission::Accepted => Some(requested.clone()),
        fsm::Admission::Kept(_) => accepted.clone().map(Box::new),
        fsm::Admission::Refused(_) => None,
    };
    // A refused spec may name another certificate than the spec in force.
    let other = in_force
        .as_ref()
        .filter(|revision| revision.spec.tls != spec.tls)
        .map(|revision| judge(&revision.spec));
    let storage_bytes = storage_bytes(
        in_force.as_ref().map_or(spec, |revision| &revision.spec),
        &reported.brokers,
    );
    let certificate = other.unwrap_or(certificate);
    Chosen {
        admission,
        in_force,
        requested,
        template,
        halt,
        certificate,
        storage_bytes,
        has_way_back,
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

/// The requested spec by itself, and what the running brokers hold.
fn candidate(stored: &Stored<'_>, reported: &Reported, requested: &Revision) -> fsm::Candidate {
    let mut spec = stored.cluster.spec.requested(stored.key.name);
    if let Err(problem) = requested.check() {
        spec.problems.push(format!(
            "annotation {}: {problem}",
            capabilities::ANNOTATION
        ));
    }
    spec.unsupported.extend(stored.unsupported.iter().cloned());
    let clusters = match &stored.history.accepted {
        Some(accepted) => accepted.capabilities().clustering,
        None => requested.capabilities().clustering,
    };
    fsm::Candidate {
        clusters,
        partitions: if stored.is_formed() {
            reported.partitions.clone()
        } else {
            before_formation(reported)
        },
        moves: stored.moves.clone(),
        provisioned_bytes: provisioned(&reported.brokers),
        forced_version: undone_upgrade(stored, reported).or_else(|| {
            stored
                .cluster
                .annotations()
                .get(names::FORCE_VERSION)
                .cloned()
        }),
        ..fsm::Candidate::first(spec, requested.capabilities())
    }
}

/// The requested version, if it goes back from one that is known to have never started.
fn undone_upgrade(stored: &Stored<'_>, reported: &Reported) -> Option<String> {
    let [fsm::Broker { pod: Some(pod), .. }] = &reported.brokers[..] else {
        return None;
    };
    let (history, version) = (&stored.history, stored.cluster.spec.release());
    let never_started = match &history.upgrade_from {
        Some(from) => from.allows(version, pod),
        None => stored.is_first_pod && pod.has_started() == Some(false),
    };
    let goes_back = version_key(version) < version_key(stored.running().spec.release());
    (never_started && goes_back).then(|| version.to_owned())
}

/// The partitions of brokers that are not noted to be one cluster yet. While the first broker,
/// which is told before all others, belongs to none, they hold no partition: then also brokers that
/// cannot be reached may be taken back.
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

/// The largest capacity of a volume that is proven to be the cluster's.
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
