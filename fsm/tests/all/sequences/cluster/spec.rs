//! The spec of a cluster, its pod, and what can keep that from starting. The operator's own function
//! chooses between them.

use std::fmt::Write;

use rivven_fsm::change::release::{Release, is_safe_downgrade};
use rivven_fsm::change::{
    self, Feature, Generation, Logins, Need, Needs, Network, Optional, Part, PodOptions, Proposal,
    Revision, Workload,
};
use rivven_fsm::cluster::Observation;
use rivven_fsm::cluster::admission::{Candidate, admit};
use rivven_fsm::facts::Admission;
use rivven_fsm::facts::version::version_key;

pub type History = change::History<Spec>;

#[derive(Clone, PartialEq)]
pub struct Spec {
    pub candidate: Candidate,
    pub pod: PodSpec,
    pub network: Network,
    pub logins: Option<Logins>,
    pub retention: u32,
    pub schedule: u32,
    pub asks_for_trimmer: bool,
    pub options: PodOptions,
}

#[derive(Clone, Copy, Default, PartialEq)]
#[allow(clippy::struct_excessive_bools, reason = "independent settings")]
pub struct PodSpec {
    pub setting: u32,
    /// It changes without a restart, so it is no part of the revision.
    pub memory: u32,
    pub crashes: bool,
    pub exceeds_quota: bool,
    /// The Secret that it needs.
    pub secret: u32,
    pub disables_proxy: bool,
    /// A setting of monitoring that changes the pod.
    pub has_metrics: bool,
    /// The source of its certificate. 0: it has no TLS.
    pub certificate: u32,
}

/// An image is the number of its operator.
#[derive(Clone, Copy, PartialEq)]
pub struct Template {
    pub owners: OwnersPart,
    pub generation: Generation,
    pub proxy: Option<u8>,
    pub trimmer: Option<u8>,
    pub check: Option<u8>,
    pub has_launcher: bool,
}

/// What the owner of the cluster decides.
#[derive(Clone, Copy, PartialEq)]
pub struct OwnersPart {
    pub version: u64,
    /// No image has a version that ends with 10.
    pub is_mistyped: bool,
    pub pod: PodSpec,
    pub has_logins: bool,
    pub restarts: u32,
}

#[derive(Clone, Copy, Default)]
pub struct Obstacles {
    pub missing_image: Option<u8>,
    pub missing_version: Option<u64>,
    pub deleted_secret: Option<u32>,
    /// Whether the certificate of each source has expired.
    pub expired: [bool; 5],
    pub has_no_quota_for_proxy: bool,
    pub has_no_node_for_proxy: bool,
    pub is_launcher_broken: bool,
    /// The dry run of each reconcile that gets no answer, counted from 0.
    pub failing_dry_run: Option<usize>,
}

impl Obstacles {
    pub fn admit(&self, it: &Template) -> bool {
        !(it.owners.pod.exceeds_quota || self.has_no_quota_for_proxy && it.proxy.is_some())
    }

    pub const fn have_expired(&self, pod: PodSpec) -> bool {
        self.expired[pod.certificate as usize]
    }

    pub fn lack_secret(&self, it: &Template) -> bool {
        self.deleted_secret == Some(it.owners.pod.secret)
    }

    pub fn lack_version(&self, it: &Template) -> bool {
        it.owners.is_mistyped || self.missing_version == Some(it.owners.version)
    }

    pub fn lack_image(&self, image: Option<u8>) -> bool {
        image.is_some() && image == self.missing_image
    }

    /// Whether a Job with what has changed would fail.
    pub fn fail_job(&self, before: &Template, after: &Template, is_new_image: bool) -> bool {
        is_new_image && self.lack_version(after)
            || self.lack_secret(after) && !self.lack_secret(before)
            || self.lack_image(after.proxy) && after.proxy != before.proxy
    }
}

impl Spec {
    pub fn template(&self, restarts: u32) -> Template {
        let options = &self.options;
        let image = |image: &Option<String>, is_due: bool| {
            image
                .as_ref()
                .filter(|_| is_due)
                .map(|it| it.parse().unwrap_or(0))
        };
        let has = |feature| options.generation.has(feature);
        Template {
            owners: OwnersPart {
                version: version_key(&self.candidate.requested.version).unwrap_or_default()[1],
                is_mistyped: self.candidate.requested.version.ends_with(".10"),
                pod: self.pod,
                has_logins: self.logins.is_some(),
                restarts,
            },
            generation: options.generation,
            proxy: image(
                &options.proxy_image,
                has(Feature::Workarounds) || self.logins.is_some(),
            ),
            trimmer: image(&options.trimmer_image, has(Feature::Trimmer)),
            check: image(&options.check_image, has(Feature::VolumeCheck)),
            has_launcher: self.optional_image(Optional::Launcher).is_some(),
        }
    }
}

impl Template {
    pub const fn without_memory(mut self) -> Self {
        self.owners.pod.memory = 0;
        self
    }

    /// The StatefulSet's name for it, which is short for a plain one.
    pub fn revision(&self) -> String {
        let OwnersPart {
            version,
            is_mistyped,
            pod,
            has_logins,
            restarts,
        } = self.owners;
        let mut name = format!("v{version}-r{}", pod.setting);
        let newer = self.generation.later().count();
        let parts = [
            ("restart", restarts as usize),
            ("secret", pod.secret as usize),
            ("certificate", pod.certificate as usize),
            ("older", newer),
            ("newer", (self.generation > Generation::NEWEST).into()),
            ("typo", is_mistyped.into()),
            ("proxy", self.proxy.map_or(0, |it| usize::from(it) + 1)),
            ("trimmer", self.trimmer.map_or(0, |it| usize::from(it) + 1)),
            ("check", self.check.map_or(0, |it| usize::from(it) + 1)),
            ("launcher", self.has_launcher.into()),
            ("logins", has_logins.into()),
            ("direct", pod.disables_proxy.into()),
            ("metrics", pod.has_metrics.into()),
            ("large", pod.exceeds_quota.into()),
            ("broken", pod.crashes.into()),
        ];
        for (part, number) in parts.into_iter().filter(|(_, number)| *number > 0) {
            let _ = write!(name, "-{part}{number}");
        }
        name
    }
}

impl Revision for Spec {
    fn options(&self) -> &PodOptions {
        &self.options
    }

    fn options_mut(&mut self) -> &mut PodOptions {
        &mut self.options
    }

    fn has_same_spec(&self, other: &Self) -> bool {
        self.pod == other.pod
            && self.logins == other.logins
            && self.asks_for_trimmer == other.asks_for_trimmer
            && self.retention == other.retention
            && self.schedule == other.schedule
            && self.network == other.network
            && self.candidate == other.candidate
    }

    fn release(&self) -> Release<'_> {
        let requested = &self.candidate.requested;
        Release::new("image", &requested.version, requested.replicas)
    }

    fn image_to_run(&self) -> Option<String> {
        Some(self.candidate.requested.version.clone())
    }

    fn needs(&self) -> Needs {
        let mut needs = Needs::default();
        if self.candidate.capabilities.clustering {
            return needs;
        }
        needs.proxy = match self.logins {
            Some(_) => Need::Required,
            None if self.pod.disables_proxy => Need::No,
            None => Need::ByDefault,
        };
        needs.trimmer = if self.asks_for_trimmer {
            Need::Required
        } else {
            Need::ByDefault
        };
        needs.check = true;
        needs.launcher = true;
        needs.has_opted_out = self.pod.disables_proxy;
        needs.proxy_can_protect = true;
        needs.proxy_can_check_logins = true;
        needs
    }
}

pub struct BrokerPods<'a> {
    pub seen: &'a Observation,
    pub history: &'a History,
    pub live: Option<Template>,
    pub has_no_volume: bool,
    pub restarts: u32,
}

impl BrokerPods<'_> {
    pub fn candidate(
        &self,
        requested: &Spec,
        running: Option<&Spec>,
        halted: Option<&str>,
    ) -> Candidate {
        let version = requested.release().version;
        let accepted = self
            .history
            .accepted
            .as_ref()
            .unwrap_or(requested)
            .release();
        let upgrade_from = self.history.upgrade_from.as_ref();
        let is_safe = is_safe_downgrade(
            (accepted.version, version),
            upgrade_from,
            false,
            &self.seen.brokers,
        );
        Candidate {
            forced_version: is_safe
                .then(|| version.to_owned())
                .or(requested.candidate.forced_version.clone()),
            accepted: running.map(|it| it.candidate.requested.clone()),
            clusters: self
                .history
                .accepted
                .as_ref()
                .unwrap_or(requested)
                .candidate
                .capabilities
                .clustering,
            partitions: self.seen.membership.partitions.clone(),
            moves: self.seen.membership.moves.clone(),
            provisioned_bytes: self.seen.claims().filter_map(|it| it.capacity).max(),
            halted: halted.map(str::to_owned),
            ..requested.candidate.clone()
        }
        .upgrading_from(
            self.history
                .oldest_version(self.seen.objects.stateful_set.as_ref(), &self.seen.brokers),
        )
        .without_volumes(self.has_no_volume)
    }
}

impl Workload for BrokerPods<'_> {
    type Revision = Spec;
    type Template = Template;

    fn template(&self, spec: &Spec) -> Template {
        spec.template(self.restarts)
    }

    fn hash(&self, spec: &Spec) -> String {
        format!("{}-{}", self.template(spec).revision(), spec.pod.memory)
    }

    fn restarts(&self, accepted: &Spec, next: &Spec) -> bool {
        let mut before =
            accepted.template(self.live.map_or(self.restarts, |it| it.owners.restarts));
        // A real template shows this switch only by its containers.
        before.owners.pod.disables_proxy = next.pod.disables_proxy;
        before.without_memory() != self.template(next).without_memory()
    }

    fn changed_fields(&self, _: &Spec, _: &Spec) -> Vec<String> {
        Vec::new()
    }

    fn admit(&self, it: &Proposal<'_, Spec>) -> Admission {
        let mut candidate = self.candidate(it.requested, it.running, it.halted);
        if let Some(version) = it.version {
            candidate.capabilities.clustering = !version.starts_with("0.0.");
        }
        admit(&candidate)
    }

    fn checks_clients_alike(&self, one: &Spec, other: &Spec) -> bool {
        one.logins == other.logins
    }

    fn set_part(&self, target: &mut Spec, newer: &Spec, part: Part) {
        let requested = &mut target.candidate.requested;
        match part {
            Part::Volumes => {
                requested
                    .storage_class
                    .clone_from(&newer.candidate.requested.storage_class);
                requested.storage_bytes = newer.candidate.requested.storage_bytes;
            }
            Part::LongerRetention => target.retention = target.retention.max(newer.retention),
            Part::Schedule => target.schedule = newer.schedule,
            Part::Monitoring => target.pod.has_metrics = newer.pod.has_metrics,
            Part::Network => target.network = newer.network.clone(),
            Part::Replicas => requested.replicas = newer.candidate.requested.replicas,
            Part::DisruptionBudget => {}
        }
    }

    fn network(&self, spec: &Spec) -> Network {
        spec.network.clone()
    }

    fn logins(&self, spec: &Spec) -> Option<Logins> {
        spec.logins
    }

    fn set_network(&self, target: &mut Spec, _: &Spec, network: Network) {
        target.network = network;
    }

    fn set_logins(&self, target: &mut Spec, _: &Spec, logins: Logins) {
        target.logins = Some(logins);
    }

    fn set_retention(&self, target: &mut Spec, newer: &Spec) {
        self.set_part(target, newer, Part::Volumes);
        target.retention = newer.retention;
    }
}
