//! Builds the input of the guards on a spec.

use kube::ResourceExt;
use rivven_contract::versions::NEWEST;
use rivven_fsm::change::latest::LATEST;
use rivven_fsm::change::{Need, Proposal, Revision as _};
use rivven_fsm::facts::version::version_key;
use rivven_fsm::{cluster as fsm, facts};

use crate::annotations::{self, Annotations};
use crate::api::AuthMechanism;
use crate::api::common::release;
use crate::api::quantity::bytes;
use crate::broker::capabilities;
use crate::cluster::observe::brokers::BrokerReports;
use crate::cluster::observe::cluster::LiveCluster;
use crate::cluster::revision::Revision;
use crate::k8s::pod::container_status;
use crate::names;
use crate::observer::Known;
use crate::shared::brokers::broker_pod;

/// Leaves out what depends on the objects that the spec refers to.
pub(crate) fn candidate(
    known: Known<'_>,
    live: &LiveCluster<'_>,
    reports: &BrokerReports,
    proposal: &Proposal<'_, Revision>,
) -> fsm::admission::Candidate {
    let requested = proposal.requested;
    let mut spec = live.cluster.spec.requested(live.key.name);
    requested.spec.release().clone_into(&mut spec.version);
    spec.storage_bytes = bytes(&requested.spec.storage.size).unwrap_or(spec.storage_bytes);
    if let Err(problem) = requested.check() {
        spec.problems.push(format!(
            "annotation {}: {problem}",
            capabilities::ANNOTATION
        ));
    }
    // The broker needs no users if the proxy verifies client certificates or checks logins.
    let auth = &requested.spec.auth;
    let by_certificate = auth.mechanism == Some(AuthMechanism::Mtls) && !auth.has_rules();
    if requested.has_proxy() && by_certificate || requested.proxy_checks_logins() {
        spec.auth = false;
    }
    let accepted = live.history.accepted.as_ref();
    // Logins that have ended without a confirmation can be put back as they were.
    let is_revert = live
        .recorded(annotations::LOGINS_ENDED)
        .is_some_and(|it| !live.has_confirmed_open(it));
    let has_served = |it: &Revision| live.has_history || !it.capabilities().clustering;
    let has_open_clients =
        accepted.is_some_and(|it| has_served(it) && !it.proxy_checks_logins()) && !is_revert;
    let mut can = requested.capabilities();
    if let Some(version) = proposal.version
        && !capabilities::capabilities(version).clustering
    {
        can = capabilities::capabilities(version);
        spec.version = format!("{} ({version})", spec.version);
    }
    spec.problems
        .extend(requested.spec.login_problems(can, has_open_clients));
    let factors = requested.spec.factors_of_one_broker();
    let needs_one_broker = !can.clustering || spec.tls && !can.tls || spec.auth && !can.auth;
    if spec.replicas > 1 && needs_one_broker && !factors.is_empty() {
        spec.unsupported
            .push(format!("for one broker, also set {}", factors.join(", ")));
    }
    spec.unsupported.extend(unsupported(known, live, requested));
    let clusters = match &live.history.accepted {
        Some(accepted) => accepted.capabilities().clustering,
        None => can.clustering,
    };
    let version = requested.spec.release();
    let is_safe_downgrade = rivven_fsm::change::release::is_safe_downgrade(
        (live.running().spec.release(), version),
        live.history.upgrade_from.as_ref(),
        live.is_first_pod,
        &reports.brokers,
    );
    // The tag has moved under a pod that waited for its restart, which must not become a downgrade.
    let has_moved =
        version == LATEST && reports.version().and_then(version_key) > version_key(NEWEST);
    let mut running = proposal.running.map(|it| it.spec.requested(live.key.name));
    if let Some(running) = running.as_mut().filter(|_| live.keeps_storage_class) {
        running.storage_class.clone_from(&spec.storage_class);
    }
    fsm::admission::Candidate {
        accepted: running,
        not_allowed: known
            .settings
            .refused_of_cluster(live.key.namespace, &requested.spec),
        halted: proposal.halted.map(str::to_owned),
        clusters,
        partitions: if live.is_formed() {
            reports.partitions.clone()
        } else {
            before_formation(reports)
        },
        moves: live.moves.clone(),
        provisioned_bytes: provisioned(&reports.brokers),
        forced_version: if is_safe_downgrade || has_moved {
            Some(version.to_owned())
        } else {
            live.cluster
                .annotations()
                .load(annotations::FORCE_VERSION)
                .cloned()
        },
        ..fsm::admission::Candidate::first(spec, can)
    }
    .upgrading_from(oldest_version(known, live, reports).as_deref())
}

/// The history may lack the version of an outdated broker that does not answer, so the tag of its image counts too.
fn oldest_version(
    known: Known<'_>,
    live: &LiveCluster<'_>,
    reports: &BrokerReports,
) -> Option<String> {
    let (set, revision) = (live.stateful_set.as_ref(), live.desired_revision());
    let has_run_outdated =
        |pod: &facts::Pod| Some(&*pod.revision) != revision && pod.has_started() == Some(true);
    let silent = reports
        .brokers
        .iter()
        .filter(|it| !it.has_answered() && it.pod.as_ref().is_some_and(has_run_outdated));
    let tags = silent.filter_map(|broker| {
        let pod = broker_pod(known.caches, live.key, broker.ordinal)?;
        let image = &container_status(&pod, names::CONTAINER)?.image;
        Some(release(image, LATEST).to_owned())
    });
    let recorded = live.history.oldest_version(set, &reports.brokers);
    tags.filter(|it| version_key(it).is_some())
        .chain(recorded.map(str::to_owned))
        .min_by_key(|it| version_key(it))
}

/// Returns the reasons why the brokers or this operator cannot carry out the requested spec.
fn unsupported(known: Known<'_>, live: &LiveCluster<'_>, requested: &Revision) -> Vec<String> {
    let spec = &requested.spec;
    let without_restore = capabilities::without_restore(spec.release());
    let mut all = Vec::new();
    if spec.restore_from.is_some() && live.history.accepted.is_none() {
        all.extend(without_restore.clone());
        if known.settings.backup_image.is_none() && !known.plan_only {
            all.push("restoreFrom: this operator does not know the image that writes volumes: start it with --backup-image, as its chart does".to_owned());
        }
    }
    if spec.storage.rebuild.is_some()
        && (without_restore.is_some() || requested.capabilities().clustering)
    {
        all.push(format!("storage.rebuild: volumes can be written only for a single broker of Rivven {NEWEST}; remove the field"));
    }
    let lacks_image =
        requested.options.proxy_image.is_none() && known.settings.backup_image.is_none();
    if requested.has_proxy() && lacks_image && !known.plan_only {
        all.push("this operator does not know the image of the proxy, which TLS and logins need: start it with --backup-image, as its chart does".to_owned());
    }
    let is_new = live.history.accepted.is_none() && live.own_set().is_none();
    if is_new && requested.needs().proxy == Need::ByDefault && lacks_image && !known.plan_only {
        all.push("this operator does not know the image of the proxy, without which the broker can lose acknowledged records: start the operator with --backup-image, as its chart does, or set sidecars.proxyDisabled to accept that risk".to_owned());
    }
    all
}

/// Returns the partitions of a cluster that is not marked as formed. There are none while the
/// founder, which is bootstrapped first, is no member, so even unreachable brokers may be removed.
fn before_formation(reports: &BrokerReports) -> fsm::Partitions {
    let first = reports
        .brokers
        .iter()
        .find(|broker| broker.ordinal == fsm::plan::formation::FOUNDER);
    match first.and_then(facts::Broker::membership) {
        Some(facts::Membership::Unknown) => fsm::Partitions::Known([].into()),
        _ => reports.partitions.clone(),
    }
}

/// Returns the largest capacity among the volumes that are known to belong to the cluster.
fn provisioned(brokers: &[facts::Broker]) -> Option<u64> {
    let claims = brokers.iter().filter_map(|broker| broker.claim.as_ref());
    claims
        .filter(|claim| claim.ours)
        .filter_map(|claim| claim.capacity)
        .max()
}
