//! Observes the check of a single broker's volume, and the proxy that works around its faults.

use std::sync::Arc;

use chrono::{DateTime, Utc};
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use rivven_contract::versions::{NEWEST, is_tested};
use rivven_contract::volume_check::{Files, Summary};
use rivven_fsm::change::{Feature, Generation, Need, Optional, Revision as _};
use rivven_fsm::cluster::diagnosis::{Health, diagnose};
use rivven_fsm::cluster::{OpenFiles, VolumeCheck};
use rivven_fsm::facts::{Broker, pod_fault};
use rivven_fsm::status::Reason;
use serde_json::Value;

use super::basis::Basis;
use crate::annotations::{self, Annotations};
use crate::broker::Load;
use crate::broker::capabilities::proxy_knows_protocol;
use crate::cluster::history;
use crate::cluster::revision::Revision;
use crate::k8s::redact::sanitize;
use crate::k8s::{metadata, object, pod};
use crate::names;
use crate::shared::brokers::broker_pod;
use crate::shared::volume_check;

/// The accepted spec, and the pod that runs it.
pub(crate) struct Protection<'a> {
    basis: &'a Basis<'a>,
    accepted: Option<Revision>,
    /// `None` also for clustered brokers, which need no protection.
    pod: Option<Arc<Pod>>,
    result: Summary,
    checked_at: DateTime<Utc>,
}

impl<'a> Protection<'a> {
    pub(crate) fn of(basis: &'a Basis<'a>, live_set: Option<&Value>) -> Self {
        let pod = broker_pod(&basis.observer.caches, basis.live.key, 0);
        let pod = pod.filter(|_| !basis.spec.capabilities.clustering);
        let checked = pod.as_deref().and_then(volume_check::result);
        let (result, checked_at) = checked.unwrap_or_default();
        Self {
            basis,
            accepted: live_set.and_then(|it| history::read(&object::metadata(it)).accepted),
            result,
            checked_at,
            pod,
        }
    }

    pub(crate) fn volume_check(&self) -> VolumeCheck {
        let (result, live) = (&self.result, self.basis.live);
        // The time makes a second repair of the same kind a new Event.
        let at = self.checked_at.format("%Y-%m-%d %H:%M:%S UTC");
        let repair = |what: &String| format!("the check at {at}: {}", sanitize(what, &[]));
        let failure = |why: &String| {
            format!(
                "container {}: {}",
                names::CHECK_CONTAINER,
                sanitize(why, &[])
            )
        };
        let omitted = self.omitted(names::CHECK_CONTAINER, |it| {
            it.options.generation.has(Feature::VolumeCheck)
                && it.needs().check
                && it.options.check_image.is_none()
        });
        let damage = result.damaged.as_ref();
        let damage_id = damage.map(|it| format!("{:.8}", metadata::hash(&[it.as_bytes()])));
        let confirmed = live.cluster.annotations().load(annotations::CONFIRM_DAMAGE);
        let unconfirmed = damage_id.as_ref().filter(|id| confirmed != Some(id));
        let pod = self.accepted.as_ref().and(self.any_pod());
        // The container is ready once it has succeeded.
        let awaits_check = |it: &Arc<Pod>| {
            pod::container_status(it, names::CHECK_CONTAINER).is_some_and(|it| !it.ready)
        };
        VolumeCheck {
            repaired: result.repaired.as_ref().map(repair),
            damaged: damage.zip(unconfirmed).map(|(damage, id)| {
                format!(
                    "{}; to confirm it: kubectl annotate rivvencluster {} -n {} --overwrite {}={id}",
                    sanitize(damage, &[]), live.key.name, live.key.namespace, annotations::CONFIRM_DAMAGE
                )
            }),
            damage_id,
            unchecked: omitted.or(result.failed.as_ref().map(failure)).or(self.untested(true, "the volume check")),
            awaiting_pod: pod.filter(awaits_check).and_then(|it| it.uid()),
        }
    }

    /// Returns why no proxy works around the broker's faults.
    pub(crate) fn clients_unprotected(&self) -> Option<String> {
        let omitted = self.omitted(names::PROXY_CONTAINER, |it| {
            it.options.generation.has(Feature::Workarounds)
                && it.needs().proxy == Need::ByDefault
                && it.options.proxy_image.is_none()
        });
        let version = self.basis.first_broker().and_then(Broker::version);
        let unknown = version.filter(|it| self.has_workarounds() && !proxy_knows_protocol(it));
        let only_relays = unknown.map(|version| {
            format!("the proxy only relays, because it does not know the faults of Rivven {version}; pin version, or upgrade the operator")
        });
        omitted
            .or(only_relays)
            .or(self.untested(false, "the proxy's workarounds and the volume check"))
    }

    /// Whether the proxy may keep the broker from starting, although a person can leave it out.
    pub(crate) fn waits_for_proxy(&self) -> bool {
        let now = self.basis.now;
        let is_kept_out = match self.basis.first_broker().map(|it| diagnose(it, now)) {
            Some(Health::Faulty(Reason::Unschedulable, why)) => why.contains("Insufficient"),
            Some(Health::Faulty(reason, _)) => reason == Reason::PodRefused,
            _ => false,
        };
        let proxy = self
            .any_pod()
            .map(|it| pod::container_facts(&it, names::PROXY_CONTAINER));
        let proxy_fails = proxy.is_some_and(|it| {
            let should_run = !it.terminating && it.unschedulable.is_none() && it.failed.is_none();
            should_run && pod_fault(&it, None, now).is_some()
        });
        self.accepted
            .as_ref()
            .is_some_and(Revision::has_default_proxy)
            && (is_kept_out || proxy_fails)
    }

    pub(crate) fn open_files(&self, load: Load) -> Option<OpenFiles> {
        let accepted = self
            .pod
            .as_ref()
            .and(self.accepted.as_ref())
            .filter(|it| it.needs().check)?;
        let files = open_files(
            accepted,
            self.basis.spec.storage_bytes,
            self.result.files.as_ref(),
            load,
        );
        // With a launcher, the usual limit is a wrong guess. It would warn at each start, until the check has run.
        Some(files).filter(|it| it.limit.is_some() || it.not_raised.is_some())
    }

    fn any_pod(&self) -> Option<Arc<Pod>> {
        broker_pod(&self.basis.observer.caches, self.basis.live.key, 0)
    }

    fn has_workarounds(&self) -> bool {
        self.pod
            .iter()
            .any(|it| it.annotations().has(annotations::WORKAROUNDS))
    }

    /// Warns even if the version is documented to be free of the known faults, because nobody has seen that,
    /// and one broker has the only copy of its records. Which `safeguards` are missed depends on whether the spec
    /// `has_opted_out` of the proxy.
    fn untested(&self, has_opted_out: bool, safeguards: &str) -> Option<String> {
        self.basis.first_broker()?.pod.as_ref()?;
        // While the upgrade waits, as for its maintenance window, the running pod keeps its safeguards.
        let has_check =
            |pod: &Arc<Pod>| pod::container_status(pod, names::CHECK_CONTAINER).is_some();
        if self.pod.as_ref().is_some_and(has_check) {
            return None;
        }
        let accepted = self.accepted.as_ref()?;
        let (version, needs) = (accepted.spec.release(), accepted.needs());
        let is_untested = accepted.spec.replicas <= 1 && !needs.check && !is_tested(version);
        (is_untested && needs.has_opted_out == has_opted_out).then(|| {
            format!("Rivven {version} is untested, so it runs without {safeguards}; upgrade to an operator that is tested with it")
        })
    }

    /// `RestartAdvised` reports what the pods of an earlier generation lack.
    fn omitted(&self, container: &str, is_omitted: impl Fn(&Revision) -> bool) -> Option<String> {
        let has_check = pod::container_status(self.pod.as_ref()?, names::CHECK_CONTAINER).is_some();
        let accepted = self.accepted.as_ref().filter(|it| is_omitted(it))?;
        if self.has_workarounds() && has_check || accepted.options.is_of_a_newer_operator() {
            return None;
        }
        let why = match (
            &accepted.options.omitted_because,
            &self.basis.observer.settings.backup_image,
        ) {
            (Some(why), _) => format!("it kept the pod from starting ({why})"),
            (None, None) => "the operator runs without --backup-image".to_owned(),
            (None, Some(_)) => "the spec was refused when the broker restarted".to_owned(),
        };
        let key = self.basis.live.key;
        let restart = names::restart_command(key.namespace, key.name);
        Some(format!(
            "the pod has no container {container}, because {why}; the next pod waits for that container, so correct that, and restart the broker: {restart}"
        ))
    }
}

fn open_files(
    accepted: &Revision,
    storage_bytes: u64,
    counted: Option<&Files>,
    load: Load,
) -> OpenFiles {
    let segment_bytes = accepted.spec.config.segment_bytes();
    // Each partition has one segment that is not full.
    let when_full = storage_bytes / segment_bytes.max(1) + load.partitions;
    OpenFiles {
        limit: counted.map(|it| it.limit),
        segments: counted.map_or(0, |it| it.segments).max(when_full),
        connections: load.connections,
        closed: counted.and_then(volume_check::describe_closed),
        not_raised: if !accepted
            .with_generation(Generation::NEWEST)
            .needs()
            .launcher
        {
            Some(format!(
                "the operator raises that limit only for an image named rivvend with version {NEWEST}"
            ))
        } else if accepted.optional_image(Optional::Launcher).is_none() {
            let why = accepted
                .options
                .omitted_because
                .as_ref()
                .map(|why| format!(" ({why})"));
            Some(format!(
                "its pod lacks the launcher that raises that limit{}, until it is restarted",
                why.unwrap_or_default()
            ))
        } else {
            None
        },
    }
}
