//! Checks whether a new spec can be applied. Each reason for a refusal has its own guard.

use rivven_contract::versions::{NEWEST, is_tested};

use super::observation::{Capabilities, Move, Partition, Partitions, RequestedSpec, named};
use crate::facts::version::{skips_release, version_key};
use crate::facts::{Admission, Broker, Membership, Prerequisite, quantity};
use crate::reconcile::{Group, Guard, refusals};
use crate::status::Reason;
use crate::text::list;

/// A new spec, and the cluster state that it is validated against.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Candidate {
    pub requested: RequestedSpec,
    /// The last spec that passed admission, which the cluster runs. `None` if no spec was ever applied.
    pub accepted: Option<RequestedSpec>,
    /// The requested settings that this installation of the operator does not allow.
    pub not_allowed: Vec<String>,
    /// What the requested broker version can do.
    pub capabilities: Capabilities,
    pub prerequisites: Vec<Prerequisite>,
    /// Whether the running brokers form a cluster, or are about to. Taken from `capabilities` if none run.
    pub clusters: bool,
    pub partitions: Partitions,
    /// The replica moves that are recorded on the cluster.
    pub moves: Vec<Move>,
    /// The capacity of the cluster's largest bound volume, if there is one.
    pub provisioned_bytes: Option<u64>,
    /// Why the brokers cannot use the certificate that the spec names.
    pub certificate_problem: Option<String>,
    /// Why brokers with the requested certificate and the running brokers would not trust each other.
    pub certificate_divides: Option<String>,
    /// Why the rollout of this spec was halted, if nothing has changed since the halt.
    pub halted: Option<String>,
    /// The version that a user allows by annotation, although it is older, untested or skips a release.
    pub forced_version: Option<String>,
}

impl Candidate {
    /// A candidate for the first spec of a cluster: nothing runs yet, and there are no prerequisites.
    pub const fn first(requested: RequestedSpec, capabilities: Capabilities) -> Self {
        Self {
            requested,
            accepted: None,
            not_allowed: Vec::new(),
            capabilities,
            prerequisites: Vec::new(),
            clusters: capabilities.clustering,
            partitions: Partitions::Unreplicated,
            moves: Vec::new(),
            provisioned_bytes: None,
            certificate_problem: None,
            certificate_divides: None,
            halted: None,
            forced_version: None,
        }
    }

    /// While no volume exists or is being provisioned, the earlier storage settings restrict nothing.
    #[must_use]
    pub fn without_volumes(mut self, has_no_volume: bool) -> Self {
        if let Some(accepted) = self.accepted.as_mut().filter(|_| has_no_volume) {
            accepted.storage_bytes = self.requested.storage_bytes;
            accepted
                .storage_class
                .clone_from(&self.requested.storage_class);
        }
        self
    }

    /// Counts a skipped release from `oldest`, the oldest version that runs or last ran, because the accepted
    /// one may still wait for its window. Any other change is still compared with the accepted version.
    #[must_use]
    pub fn upgrading_from(mut self, oldest: Option<&str>) -> Self {
        if let Some((accepted, oldest)) = self.accepted.as_mut().zip(oldest)
            && accepted.version != self.requested.version
            && skips_release(oldest, &self.requested.version)
        {
            oldest.clone_into(&mut accepted.version);
        }
        self
    }

    /// A cluster that has never formed has no records, so a single broker of any version may replace
    /// it. Only its volumes still restrict the spec. `has_history`: an annotation or a pod shows that the
    /// volumes may have served.
    #[must_use]
    pub fn restarting_if_never_formed(mut self, brokers: &[Broker], has_history: bool) -> Self {
        let mut memberships = brokers.iter().filter_map(Broker::membership);
        let is_empty = !has_history && memberships.all(|it| *it == Membership::Unknown);
        if let Some(accepted) = &mut self.accepted
            && self.clusters
            // Several standalone brokers are refused anyway, with the advice to run one.
            && (self.requested.replicas == 1 || !self.capabilities.clustering)
            && is_empty
        {
            (accepted.replicas, accepted.tls) = (1, self.requested.tls);
            accepted.version.clone_from(&self.requested.version);
            self.clusters = self.capabilities.clustering;
        }
        self
    }
}

/// Decides whether the new spec is applied, or the previous spec stays in effect.
pub fn admit(candidate: &Candidate) -> Admission {
    let refusals = refusals(Group::Spec, GUARD_TABLE, candidate);
    match (refusals.is_empty(), &candidate.accepted) {
        (true, _) => Admission::Accepted,
        (false, Some(_)) => Admission::Kept(refusals),
        (false, None) => Admission::Refused(refusals),
    }
}

/// Whether the running brokers may not change to the requested version.
pub fn is_version_refused(candidate: &Candidate) -> bool {
    let guards = [downgrade, version_skip, version_untested];
    guards.iter().any(|refuses| refuses(candidate).is_some())
}

/// The guards on a spec, in the order in which their refusals are reported.
pub const GUARD_TABLE: &[Guard<Candidate>] = &[
    Guard {
        reason: Reason::InvalidSpec,
        refuses: |c| list(&c.requested.problems),
    },
    Guard {
        reason: Reason::NotAllowedByInstallation,
        refuses: |c| list(&c.not_allowed),
    },
    Guard {
        reason: Reason::BrokerCannotCluster,
        refuses: broker_cannot_cluster,
    },
    Guard {
        reason: Reason::BrokerCannotServeTls,
        refuses: broker_cannot_serve_tls,
    },
    Guard {
        reason: Reason::BrokerCannotAuthenticate,
        refuses: broker_cannot_authenticate,
    },
    Guard {
        reason: Reason::NotSupportedByOperator,
        refuses: |c| list(&c.requested.unsupported),
    },
    Guard {
        reason: Reason::PrerequisiteMissing,
        refuses: prerequisite_missing,
    },
    Guard {
        reason: Reason::CertificateInvalid,
        refuses: |c| c.certificate_problem.clone(),
    },
    Guard {
        reason: Reason::CertificateNotTrusted,
        refuses: |c| c.certificate_divides.clone(),
    },
    Guard {
        reason: Reason::TlsSwitchRefused,
        refuses: tls_switched,
    },
    Guard {
        reason: Reason::StorageShrinkRefused,
        refuses: storage_shrinks,
    },
    Guard {
        reason: Reason::StorageClassChangeRefused,
        refuses: storage_class_changes,
    },
    Guard {
        reason: Reason::ScaleRefused,
        refuses: scale_not_possible,
    },
    Guard {
        reason: Reason::DowngradeRefused,
        refuses: downgrade,
    },
    Guard {
        reason: Reason::VersionSkipRefused,
        refuses: version_skip,
    },
    Guard {
        reason: Reason::VersionUntested,
        refuses: version_untested,
    },
    Guard {
        reason: Reason::RolloutHalted,
        refuses: |c| c.halted.clone(),
    },
];

fn broker_cannot_cluster(c: &Candidate) -> Option<String> {
    (c.requested.replicas > 1 && !c.capabilities.clustering).then(|| {
        let version = (c.requested.version != NEWEST).then(|| format!(", with version {NEWEST}"));
        format!(
            "Rivven {} runs standalone only, so {} brokers would be {} unrelated stores: set replicas to 1{}",
            c.requested.version, c.requested.replicas, c.requested.replicas, version.unwrap_or_default()
        )
    })
}

fn broker_cannot_serve_tls(c: &Candidate) -> Option<String> {
    (c.requested.tls && !c.capabilities.tls && !c.capabilities.uses_tls_proxy()).then(|| {
        let remedy = unless_given(c, &format!("set replicas to 1, with version {NEWEST}"));
        format!(
            "Rivven {} is not known to serve TLS between brokers{remedy}",
            c.requested.version
        )
    })
}

fn broker_cannot_authenticate(c: &Candidate) -> Option<String> {
    if c.requested.auth && c.requested.token {
        return Some("auth.mechanism: the Rivven protocol cannot carry a token, so no client could log in: set it to scram or mtls".to_owned());
    }
    (c.requested.auth && !c.capabilities.auth).then(|| {
        format!(
            "Rivven {} has no way to create a user, and the proxy checks logins for one broker of version {NEWEST} only{}",
            c.requested.version,
            unless_given(c, "set version to that, with one replica")
        )
    })
}

/// Returns the advice to run one released broker, unless the refusal of several brokers gives it already.
fn unless_given(c: &Candidate, remedy: &str) -> String {
    broker_cannot_cluster(c).map_or_else(|| format!(": {remedy}"), |_| String::new())
}

fn prerequisite_missing(c: &Candidate) -> Option<String> {
    Prerequisite::lacking(&c.prerequisites)
}

/// Brokers with TLS and brokers without cannot reach each other, and members store each other's
/// URLs. During a rollout the cluster would lose its majority.
fn tls_switched(c: &Candidate) -> Option<String> {
    if !c.clusters {
        return None;
    }
    let (now, requested) = (c.accepted.as_ref()?, &c.requested);
    let (from, to) = if now.tls {
        ("on", "off")
    } else {
        ("off", "on")
    };
    (now.tls != requested.tls).then(|| {
        format!("tls.enabled was switched {to} while brokers run with it {from}, and brokers with different settings cannot reach each other: set it back, or create a new cluster")
    })
}

/// The end of a refusal for a claim that the operator does not replace itself, because a provisioner has been
/// asked for its volume, or because a user has created it.
const WITHOUT_VOLUME: &str = "; no volume of this cluster exists, but its claim may be getting one: set spec.stopped, delete the claim only if it is still Pending, and unset spec.stopped; otherwise undo the change";

fn storage_shrinks(c: &Candidate) -> Option<String> {
    // The user may lower a requested size that was never provisioned.
    let provisioned = c.provisioned_bytes.unwrap_or(u64::MAX);
    let now = c.accepted.as_ref()?.storage_bytes.min(provisioned);
    (c.requested.storage_bytes < now).then(|| {
        let change = format!(
            "storage.size was reduced to {}",
            quantity(c.requested.storage_bytes)
        );
        match c.provisioned_bytes {
            Some(_) => format!(
                "{change}, but the volumes have {} and cannot shrink: set it back",
                quantity(now)
            ),
            None => format!("{change} from {}{WITHOUT_VOLUME}", quantity(now)),
        }
    })
}

fn storage_class_changes(c: &Candidate) -> Option<String> {
    let now = &c.accepted.as_ref()?.storage_class;
    let requested = &c.requested.storage_class;
    let rest = match c.provisioned_bytes {
        Some(_) => ", which does not move data: set it back, or see docs/run/move-volume.md",
        None => WITHOUT_VOLUME,
    };
    (requested != now).then(|| {
        format!("storage.storageClassName was changed from {now:?} to {requested:?}{rest}")
    })
}

fn scale_not_possible(c: &Candidate) -> Option<String> {
    let running = c.accepted.as_ref()?.replicas;
    let way_back = format!("set replicas back to {running}");
    if c.clusters != c.capabilities.clustering {
        return Some(clustering_switched(c, running, &way_back));
    }
    if c.requested.replicas >= running || !c.clusters {
        return None;
    }
    match &c.partitions {
        Partitions::Known(all) => too_few_brokers(c, all),
        Partitions::Unknown { why } | Partitions::AccessDenied { why } => Some(format!(
            "the placement of replicas is not known: {why}; wait for the retry, or {way_back}"
        )),
        Partitions::Unreplicated => Some(format!(
            "the brokers do not report their replicas, so no broker can be removed: {way_back}"
        )),
    }
}

fn clustering_switched(c: &Candidate, running: u32, way_back: &str) -> String {
    let (now, then) = if c.clusters {
        ("a cluster", "standalone")
    } else {
        ("standalone", "a cluster")
    };
    let way_back = if c.requested.replicas == running {
        "set version and annotations back"
    } else {
        way_back
    };
    format!(
        "the brokers run as {now}; with version {} and replicas: {} they would run as {then}, and records do not move between the two: {way_back}, or create a new cluster",
        c.requested.version, c.requested.replicas
    )
}

/// A partition needs as many brokers as it has replicas.
fn too_few_brokers(c: &Candidate, partitions: &[Partition]) -> Option<String> {
    let desired = c.requested.replicas;
    let smallest = partitions
        .iter()
        .map(|partition| replicas_at_rest(c, partition))
        .max()
        .unwrap_or(0);
    let too_large = |partition: &&Partition| replicas_at_rest(c, partition) > desired;
    let too_large: Vec<&Partition> = partitions.iter().filter(too_large).collect();
    Some(format!(
        "replicas: {desired} is fewer than the replicas of {}; the minimum is {smallest}",
        named(&too_large)?
    ))
}

/// The replica count of a partition, without the extra replica that exists during a move.
fn replicas_at_rest(c: &Candidate, partition: &Partition) -> u32 {
    let replicas = u32::try_from(partition.replicas.len()).unwrap_or(u32::MAX);
    let moved = c.moves.iter().find(|moved| moved.is_of(partition));
    moved.map_or(replicas, |moved| replicas.min(moved.copies))
}

/// Whether the user's annotation forces exactly this version, so a forgotten one allows no later version.
fn forced(c: &Candidate) -> bool {
    c.forced_version.as_ref() == Some(&c.requested.version)
}

fn version_skip(c: &Candidate) -> Option<String> {
    if forced(c) {
        return None;
    }
    let (now, requested) = (c.accepted.as_ref()?, &c.requested);
    skips_release(&now.version, &requested.version).then(|| {
        format!(
            "version goes from {} to {}, which skips releases that may change the format or protocol: upgrade one minor release at a time",
            now.version, requested.version
        )
    })
}

fn version_untested(c: &Candidate) -> Option<String> {
    if forced(c) || c.clusters || c.capabilities.clustering {
        return None;
    }
    let (now, requested) = (c.accepted.as_ref()?, &c.requested);
    let lost = lost_safeguards(&now.version, &requested.version)?;
    Some(format!(
        "{lost}: set version back to {}, or annotate the cluster with rivven.io/force-version={}",
        now.version, requested.version
    ))
}

/// Describes what a standalone broker loses by this change of its version.
pub fn lost_safeguards(from: &str, to: &str) -> Option<String> {
    // The pod of a tag such as `latest` has the proxy and the check, in case it names a tested version.
    let may_move = |tag: &str| tag.split(['-', '+']).next().and_then(version_key).is_none();
    if may_move(to) {
        return is_tested(from).then(|| {
            format!("version {to} may be untested, so the broker would run without its raised limit of open files, and perhaps without the proxy's protection of records")
        });
    }
    ((is_tested(from) || may_move(from)) && !is_tested(to)).then(|| {
        format!("version {to} is untested, so the broker would run without the proxy's protection of records, the volume check and its raised limit of open files")
    })
}

fn downgrade(c: &Candidate) -> Option<String> {
    if forced(c) {
        return None;
    }
    let (now, requested) = (c.accepted.as_ref()?, &c.requested);
    // A tag such as `latest` cannot be compared, so the user is trusted.
    let older = version_key(&requested.version)? < version_key(&now.version)?;
    older.then(|| {
        format!(
            "version was lowered from {} to {}, and the newer broker may have written a newer format: set it back",
            now.version, requested.version
        )
    })
}
