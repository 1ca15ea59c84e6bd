//! The stages of a cluster's observation, in their order. Each needs the results of the earlier ones.

use std::collections::BTreeMap;

use chrono::{DateTime, Utc};
use rivven_fsm::change::Choice;
use rivven_fsm::cluster::{GuardedDisk, Object, PodResize};
use rivven_fsm::facts::Broker;

use super::rollout;
use crate::cluster::checks;
use crate::cluster::checks::replacement::refused_replacement;
use crate::cluster::observe::brokers::{BrokerReports, query_brokers};
use crate::cluster::observe::cluster::LiveCluster;
use crate::cluster::observe::monitor::compare_monitor;
use crate::cluster::observe::objects::{LiveObjects, ObjectState, compare_objects};
use crate::cluster::observe::own_ca::{self, CaView, LiveCa};
use crate::cluster::observe::references::{References, read_references};
use crate::cluster::observe::restore::{Restoring, observe_restore_job};
use crate::cluster::observe::{disk, proxy, rebuild, volumes};
use crate::cluster::render;
use crate::cluster::resolve::objects::DesiredObjects;
use crate::cluster::resolve::served::Served;
use crate::cluster::resolve::workload::BrokerPods;
use crate::cluster::resolve::{self, latest, request};
use crate::cluster::revision::Revision;
use crate::k8s::error::ObserveError;
use crate::k8s::explain::explain_brokers;
use crate::observer::Observer;
use crate::shared::certificate::ProxyCertificate;

pub(super) struct Found<'a> {
    pub observer: &'a Observer,
    live: &'a LiveCluster<'a>,
    now: DateTime<Utc>,
    proxy_certificate: Option<ProxyCertificate>,
    own_ca: Option<LiveCa>,
    references: References<'a>,
    pub reports: BrokerReports,
}

/// Reads what the cluster's specs refer to, and asks its brokers.
pub(super) async fn read<'a>(
    observer: &'a Observer,
    live: &'a LiveCluster<'a>,
    now: DateTime<Utc>,
) -> Found<'a> {
    Found {
        observer,
        live,
        now,
        proxy_certificate: Box::pin(proxy::poll(observer, live.key, now)).await,
        own_ca: Box::pin(own_ca::read(&observer.reader, live)).await,
        references: read_references(&observer.reader, live.key, live.specs(), live.own_set()).await,
        reports: query_brokers(observer, live).await,
    }
}

pub(super) struct Chosen<'a> {
    pub pods: BrokerPods<'a>,
    pub choice: Choice<Revision>,
    pub kept_size: Option<String>,
    pub storage_bytes: u64,
}

impl Chosen<'_> {
    /// The revision in force, or the requested one if there is none yet.
    pub(super) fn revision(&self) -> &Revision {
        self.choice
            .in_force
            .as_ref()
            .unwrap_or(&self.pods.live.requested)
    }
}

/// Lets `rivven_fsm::change` choose the revision in force. Its checks can ask the API server, or need a Job.
pub(super) async fn choose<'a>(found: &'a Found<'a>) -> (Chosen<'a>, ObjectState) {
    let (observer, live, now) = (found.observer, found.live, found.now);
    let (known, reports) = (observer.known(), &found.reports);
    let mut request = request::request(known, live);
    let facts = request::facts(known, live, &reports.brokers, now);
    let mut pods = BrokerPods::new(
        known,
        live,
        reports,
        &found.references,
        found.own_ca.as_ref(),
        now,
    );
    latest::resolve(&pods, &mut request.revision);
    let (choice, check_job) =
        Box::pin(checks::answer(observer, &pods, &request.revision, &facts)).await;
    if choice.holds_restart || latest::is_being_checked(&request.revision, live, &choice) {
        pods.hold_restart();
    }
    let spec = &choice.in_force.as_ref().unwrap_or(&live.requested).spec;
    let chosen = Chosen {
        storage_bytes: resolve::objects::storage_bytes(live, spec, &reports.brokers),
        kept_size: request.kept_size,
        pods,
        choice,
    };
    (chosen, check_job)
}

pub(super) struct Objects {
    pub desired: DesiredObjects,
    pub compared: LiveObjects,
    pub served: Served,
    pub own_ca: Option<Box<CaView>>,
    pub backup: rebuild::Backup,
    pub rebuilds_from_other_cluster: bool,
    pub refused_replacement: Option<String>,
    pub restoring: Restoring,
}

/// Renders the desired objects, and finds how the live ones differ.
pub(super) async fn compare(
    found: &Found<'_>,
    chosen: &Chosen<'_>,
    check_job: ObjectState,
) -> Result<Objects, ObserveError> {
    let (pods, revision, bytes) = (&chosen.pods, chosen.revision(), chosen.storage_bytes);
    let (observer, live, spec) = (found.observer, found.live, &*revision.spec);
    let (references, reports) = (&found.references, &found.reports);
    let own_ca = found
        .own_ca
        .as_ref()
        .map(|it| compare_ca(it, pods, revision));
    let served = Served::of(pods, spec, found.proxy_certificate.as_ref());
    let desired = resolve::objects::render(pods, &chosen.choice, &served, bytes);

    let (monitor, is_surplus) = compare_monitor(observer, live.key, &desired.objects).await;
    let mut desired = desired.with_surplus_monitor(is_surplus);
    let mut compared =
        compare_objects(observer, live, references, reports, spec, &desired.objects).await;
    let (backup, source) = rebuild::backup(pods.known, live, revision, found.now);
    let (input, set) = (
        pods.input(revision),
        desired.objects.get(&Object::StatefulSet),
    );
    let is_single = !revision.capabilities().clustering;
    let refused = Box::pin(refused_replacement(&observer.reader, live, is_single, set)).await;
    let (restoring, restore_job) =
        observe_restore_job(observer, live, source.as_ref(), &input, set, bytes).await?;
    compared.add(Object::ServiceMonitor, monitor, &mut desired.objects);
    compared.add(Object::ImageCheckJob, check_job, &mut desired.objects);
    compared.add(Object::RestoreJob, restore_job, &mut desired.objects);
    Ok(Objects {
        desired,
        compared,
        served,
        own_ca,
        backup,
        rebuilds_from_other_cluster: source.is_some_and(|it| it.is_of_other_cluster),
        refused_replacement: refused,
        restoring,
    })
}

/// Only the first certificate is issued before its spec is in force.
fn compare_ca(own_ca: &LiveCa, pods: &BrokerPods<'_>, in_force: &Revision) -> Box<CaView> {
    let requested = &pods.live.requested;
    let mut spec = in_force.spec.clone();
    if !spec.tls.uses_own_ca() {
        spec.tls = Some(requested.spec.tls.clone())
            .filter(|it| it.uses_own_ca() && !own_ca.has_certificate())
            .unwrap_or_default();
    }
    let input = render::Input {
        spec: &spec,
        ..pods.input(in_force)
    };
    Box::new(own_ca.compare(pods.known.memory, pods.live, &input))
}

pub(super) struct Brokers {
    pub all: Vec<Broker>,
    pub disk: Option<GuardedDisk>,
    pub resizes: BTreeMap<u32, PodResize>,
}

/// Adds the volumes of the brokers, and why a broker does not run. That can ask the API server and the kubelets.
pub(super) async fn brokers(
    found: &Found<'_>,
    chosen: &Chosen<'_>,
    objects: &Objects,
) -> Result<Brokers, ObserveError> {
    let (observer, reports, now) = (found.observer, &found.reports, found.now);
    let (caches, reader, memory) = (&observer.caches, &observer.reader, &observer.memory);
    let (live, bytes) = (chosen.pods.live, chosen.storage_bytes);
    let in_force = chosen.choice.in_force.as_ref().map(|it| &*it.spec);
    let is_single = !chosen.revision().capabilities().clustering;
    let all = reports.brokers.clone();
    let mut all =
        volumes::with_volumes(observer, live, in_force, is_single, bytes, all, now).await?;
    let set = live.stateful_set.as_ref();
    explain_brokers(caches, reader, memory, live.key, set, &mut all).await;
    proxy::add_fault(caches, live.key, &mut all, now);
    let disk = disk::observe(observer, live, &reports.credentials, &mut all);
    let (all, resizes) = rollout::resizes(chosen.pods.known, live, &objects.desired, all);
    Ok(Brokers { all, disk, resizes })
}
