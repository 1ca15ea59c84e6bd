//! What users do to a cluster, and what goes wrong.

use std::time::Duration;

use rivven_fsm::change::{Generation, Logins, PodOptions, Revision};
use rivven_fsm::cluster::rebuild::{Mode, Stage};
use rivven_fsm::cluster::{
    AutoExpand, Certificate, Deletion, Exposure, Partitions, PodResize, ReclaimPolicy,
    RequestedSpec, Trimmer,
};
use rivven_fsm::facts::version::version_key;
use rivven_fsm::facts::{Figures, Presence, RejectedRequest, Usage};
use rivven_fsm::retention::Enforcement;
use rivven_fsm::status::{Cause, Reason};
use serde::Deserialize;
use serde::de::value::{Error, I64Deserializer};

use super::csi::{CsiFault, volume_bytes};
use super::disk::{Driver, MISTYPED};
use super::spec::Spec;
use super::state::{BROKERS, Cluster, Fault, GIB, Volume};
use crate::common::situations::nightly;
use crate::common::values::{foreign, secret, text, unreadable};
use crate::common::{claim, standalone};
use crate::sequences::world::Event;

pub const EVENTS: &[Event<Cluster>] = events! { |w, n|
    // Changes.
    "a setting changes" => w.spec.pod.setting += 1,
    "replicas is set to {n} + 1" => w.requested().replicas = n + 1,
    "storage.size grows" => w.requested().storage_bytes += GIB,
    "the memory grows" => w.spec.pod.memory += 1,
    "the Service changes" => w.service = Presence::Drifted,
    "the version rises by {n}" => w.change_version(n.into()),
    "the version becomes 0.6.0" => "0.6.0".clone_into(&mut w.requested().version),
    "one released broker is requested" => (w.requested().replicas, w.spec.candidate.capabilities) = (1, standalone()),
    "paused is toggled" => w.objects.spec.paused ^= true,
    "stopped is toggled" => w.objects.spec.stopped ^= true,
    "rebalance is set" => w.objects.spec.rebalance = true,
    "scaleInPolicy becomes Retain" => w.objects.spec.scale_in = ReclaimPolicy::Retain,
    "minReadySeconds is set" => w.objects.spec.min_ready = Duration::from_secs(10),
    "the maintenance window closes" => w.objects.spec.windows = vec![nightly(w.objects.meta.now, 12)],
    "storage.rebuild is set" => if !w.is_clustered() && w.history.accepted.is_some() {
        w.objects.recovery.rebuild.mode = Some(if n < 3 { Mode::Automatic(Duration::from_secs(n.into())) } else { Mode::OnRequest });
    },
    "the StatefulSet becomes one of release 0.1" => if w.objects.recovery.rebuild.stage == Stage::Protected && w.runs(0) {
        (w.objects.recovery.rebuild.stage, w.objects.recovery.rebuild.creates_placeholders) = (Stage::Off, false);
    },
    "onNodeLoss is set" => w.objects.recovery.rebuild.on_node_loss = w.objects.recovery.rebuild.mode.map(|_| Duration::from_secs(n.into())),
    "a restart of broker {n} is requested" => w.edit_pod(n, |pod| pod.restart_asked = true),
    "a restart of all brokers is requested" => w.restart_request.renew(false),
    "a restart is requested with --now" => w.restart_request.renew(true),
    "the restart is withdrawn" => w.restart_request.value = Some(String::new()),
    "the annotation of the restart is removed" => w.restart_request.value = None,
    "the budget blocks drains, or is disabled" => w.max_unavailable = (n < 3).then_some(0),
    "only namespaces up to {n} may connect" => w.spec.network.clients = Some((0..n).map(|it| it.to_string()).collect()),
    "externalAccess is toggled" => w.spec.network.has_external_access ^= true,
    "logins become those of kind {n}" => w.set_logins(n),
    "proxyDisabled is toggled" => w.spec.pod.disables_proxy ^= !w.is_clustered() && w.spec.logins.is_none(),
    "retention becomes longer" => w.spec.retention += 1,
    "retention becomes shorter" => w.spec.retention /= 2,
    "the pod check is skipped" => w.skips_pod_check = true,
    "the crashing setting is removed" => w.spec.pod.crashes = false,
    "the last change is reverted" => if let Some(last_good) = &w.history.last_good { w.spec = Spec { options: PodOptions::newest(), ..last_good.clone() }; },
    "the operator is upgraded" => w.operator += 1,
    "an earlier operator has refused a larger volume and its pod" => {
        w.requested().storage_bytes += GIB;
        w.spec.candidate.prerequisites = secret(Some(false));
        w.refused_before_upgrade = Some(w.spec.clone());
    },
    "the pods are {n} generations old" => w.set_generation(-i64::from(n)),
    "the pods are those of a newer operator" => w.set_generation(1),
    "the proxy reports a transaction" => w.objects.sidecars.proxy.get_or_insert_default().has_transactions = w.serves(0) && w.history.accepted.as_ref().is_some_and(Revision::hides_aborted_records) && w.process(0).template == w.template,
    "the proxy finds a loss" => w.objects.sidecars.proxy.get_or_insert_default().new_losses = vec![text()],
    "claim {n} lacks a label" => w.objects.storage.unlabelled_claims = w.objects.claim(n).iter().map(|it| it.name.clone()).collect(),
    "a sidecar holds a Job of kind {n}" => crate::sequences::jobs::hold(&mut w.objects.recovery.jobs, n),
    "a transaction aborts" => w.objects.sidecars.has_aborted_records |= w.serves(0) && w.history.accepted.as_ref().is_some_and(Revision::hides_aborted_records) && w.process(0).template == w.template,
    "the object is deleted" => w.delete(ReclaimPolicy::Retain),
    "the object is deleted with its volumes" => w.delete(ReclaimPolicy::Delete),
    "the object is deleted with --cascade=orphan" => { w.delete(ReclaimPolicy::Delete); w.is_orphaning = true; },

    // Changes that cannot work.
    "a setting makes brokers crash" => w.spec.pod.crashes = true,
    "the pod outgrows its quota" => w.spec.pod.exceeds_quota = !w.is_clustered() && w.history.accepted.is_some(),
    "the pod's Secret is replaced by another" => { w.obstacles.deleted_secret = Some(w.spec.pod.secret); w.spec.pod.secret += 1; },
    "the pod needs a Secret that is missing" => { w.spec.pod.secret += 1; w.obstacles.deleted_secret = Some(w.spec.pod.secret); },
    "the version rises to one without an image" => { w.change_version(1); w.obstacles.missing_version = Some(w.spec.template(0).owners.version); },
    "the operator's image cannot be pulled" => w.obstacles.missing_image = Some(w.operator),
    "a quota leaves no room for the proxy" => w.obstacles.has_no_quota_for_proxy = true,
    "no node has room for the proxy" => w.obstacles.has_no_node_for_proxy = true,
    "the version is mistyped" => w.requested().version = format!("0.{}.10", w.spec.template(0).owners.version),
    "the launcher cannot run" => w.obstacles.is_launcher_broken = true,
    "the spec becomes invalid" => w.requested().problems = vec![text()],
    "the spec asks for something unsupported" => w.requested().unsupported = vec![text()],
    "the spec asks for something forbidden" => w.spec.candidate.not_allowed = vec![text()],
    "the spec names a missing Secret" => w.spec.candidate.prerequisites = secret(Some(false)),
    "the spec names an invalid certificate" => w.spec.candidate.certificate_problem = Some(text()),
    "the spec names a certificate of another CA" => w.spec.candidate.certificate_divides = Some(text()),
    "tls is toggled" => { w.requested().tls ^= true; w.spec.pod.certificate = w.requested().tls.into(); },
    "tls is set for a version without it" => (w.requested().tls, w.spec.candidate.capabilities.tls) = (true, false),
    "auth is set" => w.requested().auth = true,
    "storage.size is halved" => w.requested().storage_bytes /= 2,
    "the storage class changes" => w.requested().storage_class.push('x'),
    "the first storage class is mistyped" => if w.history.accepted.is_none() && w.has_no_volume() { MISTYPED.clone_into(&mut w.requested().storage_class); },
    "the first spec has one broker of a tested version" => if w.history.accepted.is_none() { w.requested().replicas = 1; w.spec.candidate.capabilities = standalone(); rivven_contract::versions::NEWEST.clone_into(&mut w.requested().version); },
    "the version falls" => w.change_version(-1),

    // Faults of brokers.
    "broker {n} is evicted" => w.edit_pod(n, |pod| pod.terminating = true),
    "broker {n} keeps crashing" => { w.fail(n, Fault::Down); w.kubelet(n); },
    "broker {n} falls behind" => { w.fail(n, Fault::Slow); w.replicate(n); },
    "broker {n} stops answering" => w.fail(n, Fault::Silent),
    "broker {n} refuses the token" => w.fail(n, Fault::RefusesToken),
    "broker {n} says that it is unhealthy" => w.fail(n, Fault::BrieflyUnhealthy),
    "an election begins" => w.leader = None,
    "the partitions become unreadable" => w.hidden_partitions = Some(Partitions::Unknown { why: text() }),
    "the brokers refuse the login" => w.hidden_partitions = Some(Partitions::AccessDenied { why: text() }),
    "broker 0 refuses writes" => w.processes[0].refuses_writes = true,

    // Faults of volumes.
    "claim {n} is deleted" => { w.edit_claim(n, |it| it.deleting = true); w.is_damaged = true; },
    "all volumes are wiped" => {
        for process in w.processes.iter_mut().filter(|it| it.members.is_some() || it.volume == Volume::WithCanary) {
            (process.members, process.volume, w.is_damaged) = (None, Volume::Empty, true);
        }
    },
    "the disk comes back blank" => w.blank_disk(),
    "an empty start is confirmed" => w.confirm_empty_start(),
    "volume {n} names foreign members" => if w.process(n).members.is_some() {
        w.processes[n as usize].volume = Volume::OfAnotherCluster;
    },
    "an earlier cluster has left a claim" => if w.history.accepted.is_none() {
        w.objects.brokers[0].claim = Some(claim(0, false, true));
    },
    "a volume with autoExpand fills" => {
        w.objects.spec.auto_expand = Some(AutoExpand { at_percent: 80, max_bytes: 4 * GIB });
        let bytes = volume_bytes(w.objects.claim(0).map_or(0, |it| it.requested), w.disk.rounds_up);
        w.edit_claim(0, |it| it.usage = Usage::Known(Figures { used: bytes, capacity: bytes, percent: 100 }));
    },
    "the storage cannot expand volumes" => w.is_storage_broken = true,
    "the driver becomes one of kind {n}" => w.disk.driver = [Driver::DetachedVolume, Driver::NewMount, Driver::Repair, Driver::AttachedVolume, Driver::Nothing][n as usize],
    "the driver has two stages, and fault {n}" => w.disk.driver = Driver::Csi(CsiFault::ALL.get(n as usize).copied()),
    "the driver rounds up, and storage.size grows by half a GiB" => { w.disk.rounds_up = true; w.requested().storage_bytes += GIB / 2; },
    "the disk fills" => w.disk.is_full = !w.is_clustered(),
    "space is freed" => w.disk.is_full = false,
    "the disk breaks" => w.disk.is_broken = !w.is_clustered(),
    "no resizer runs" => w.objects.storage.without_resizer = (0..BROKERS).collect(),
    "an expansion is refused" => w.edit_claim(0, |it| it.refused = Some(RejectedRequest { message: text(), retry: n > 2 })),
    "the backup becomes unusable" => w.objects.recovery.rebuild.backup_problem = w.objects.recovery.rebuild.mode.map(|_| text()),

    // Faults of nodes.
    "the node becomes unreachable" => w.fail_node(false),
    "the node is declared dead" => w.fail_node(true),
    "the node returns" => w.return_node(),

    // Faults in Kubernetes.
    "the finalizer is removed" => w.objects.finalizer = false,
    "the StatefulSet is deleted" => if let Some(set) = &mut w.objects.objects.stateful_set { set.deleting = true; },
    "the StatefulSet is scaled to one pod" => if let Some(set) = &mut w.objects.objects.stateful_set { set.replicas = set.replicas.min(1); },
    "the StatefulSet is deleted without its pods" => w.objects.objects.stateful_set = None,
    "somebody else takes the Service's name" => w.service = foreign(),
    "the Service becomes unreadable" => w.service = unreadable(),
    "the node has no room for a resize" => w.objects.rollout.resizes.insert(0, PodResize::Deferred { why: text() }),
    "the certificate is not issued" => w.objects.security.certificate = Some(Certificate { awaited: Some(text()), ends_soon: false }),
    "the certificate expires" => { w.objects.security.certificate.get_or_insert_default(); w.objects.security.served.get_or_insert_default().expires = Some(w.objects.meta.now); },
    "the CA is replaced without an overlap" => w.objects.security.tls.is_ca_replaced = true,
    "warnings of kind {n} apply" => w.warn(n),
};

impl Cluster {
    pub fn requested(&mut self) -> &mut RequestedSpec {
        &mut self.spec.candidate.requested
    }

    fn change_version(&mut self, by: i64) {
        let [_, minor, _] = version_key(&self.requested().version).unwrap_or_default();
        self.requested().version = format!("0.{}.0", minor.saturating_add_signed(by));
    }

    fn set_logins(&mut self, kind: u32) {
        let logins = Logins {
            is_audited: kind == 1,
            has_rules: kind > 2,
            by_certificate: kind == 4,
        };
        // The spec would be invalid with `proxyDisabled`.
        let has_proxy =
            !self.spec.candidate.capabilities.clustering && !self.spec.pod.disables_proxy;
        self.spec.logins = (kind > 0 && has_proxy).then_some(logins);
    }

    /// Makes an idle cluster one that another release of the operator has created.
    fn set_generation(&mut self, from_newest: i64) {
        let is_idle = self.template == self.desired_template
            && self.history.halt.is_none()
            && self.history.last_good.is_none();
        let Some(live) = self
            .template
            .filter(|it| is_idle && self.serves(0) && self.process(0).template == Some(*it))
        else {
            return;
        };
        let (Some(accepted), Some(set)) = (
            &mut self.history.accepted,
            &mut self.objects.objects.stateful_set,
        ) else {
            return;
        };
        if accepted.options.generation != Generation::NEWEST {
            return;
        }
        let number = Generation::all().map(|_| 1).sum::<i64>() + from_newest;
        accepted.options.generation =
            Generation::deserialize(I64Deserializer::<Error>::new(number)).unwrap_or_default();
        let template = accepted.template(live.owners.restarts);
        set.update_revision = Some(template.revision());
        self.template = Some(template);
        self.objects.sidecars.has_aborted_records &= accepted.hides_aborted_records();
        self.operator += 1;
        for n in 0..BROKERS {
            if self.process(n).template == Some(live) {
                self.processes[n as usize].template = self.template;
                self.edit_pod(n, |pod| pod.revision = template.revision());
            }
        }
    }

    fn delete(&mut self, reclaim: ReclaimPolicy) {
        let requested_at = self.objects.meta.now;
        self.objects.deletion.get_or_insert(Deletion {
            requested_at,
            reclaim,
        });
    }

    fn fail(&mut self, n: u32, fault: Fault) {
        self.processes[n as usize].fault = Some(fault);
    }

    fn warn(&mut self, n: u32) {
        let seen = &mut self.objects;
        match n {
            0 => {
                seen.retention.enforcement = Some(Enforcement {
                    is_turned_off: false,
                    scope: None,
                    segment_bytes: GIB,
                    volume_bytes: GIB,
                    fewest_bytes: None,
                    failure: None,
                });
                (seen.retention.kept_records, seen.retention.hold) =
                    (1, Some(Cause::new(Reason::WaitingForBackup, text())));
            }
            1 => {
                (
                    seen.recovery.incomplete_restore,
                    seen.recovery.empty_restore,
                ) = (Some(text()), Some(text()));
                (seen.recovery.losses, seen.admission.not_allowed) = (vec![text()], vec![text()]);
            }
            2 => {
                (seen.security.is_audited, seen.security.access_problems) = (true, vec![text()]);
                seen.sidecars.unguarded_compactions = vec![text()];
                self.objects.security.exposure = Some(Exposure::Blocked);
            }
            3 => {
                (
                    seen.admission.single_broker_edit,
                    seen.admission.size_without_unit,
                ) = (Some(text()), Some(text()));
                (seen.sidecars.connection_limit, seen.storage.poll_interval) =
                    (Some(text()), Some(Duration::from_mins(1)));
            }
            _ => {
                seen.storage.check.unchecked = Some(text());
                seen.storage.check.damaged = Some("rivven.io/confirm-damage=1".to_owned());
                seen.storage.check.damage_id = Some("1".to_owned());
                (
                    seen.storage.check.repaired,
                    seen.sidecars.clients_unprotected,
                ) = (Some(text()), Some(text()));
                self.objects.sidecars.trimmer = Some(Trimmer::Omitted(text()));
                self.objects.security.exposure = Some(Exposure::Outside);
            }
        }
    }
}
