//! What Kubernetes and the brokers do by themselves. Each does one thing at a time, so that the
//! operator sees the states in between.

use rivven_fsm::cluster::PodResize;
use rivven_fsm::cluster::rebuild::{NO_VOLUME, Stage, is_placeholder};
use rivven_fsm::facts::{
    Claim, Container, Figures, MissingPod, Pod, Resize, Unschedulable, Usage, percent,
};

use super::csi::{Expansion, volume_bytes};
use super::disk::{Driver, MISTYPED};
use super::state::{BROKERS, Cluster, Fault, Process, Volume};
use crate::common::values::{text, waiting};
use crate::common::{claim, pod};
use crate::sequences::world::Event;

pub const NO_ROOM: &str = "Insufficient memory";
pub const LAUNCHER: &str = "/launcher";

// Probes come first, so that readiness lags by a round, as it does on Kubernetes.
pub const ACTORS: &[Event<Cluster>] = events! { |w, n|
    "the kubelet probes broker {n}" => w.probe(n),
    "the StatefulSet controller syncs broker {n}" => w.stateful_set_controller(n),
    "the storage syncs volume {n}" => w.storage(n),
    "the kubelet syncs broker {n}" => w.kubelet(n),
    "broker {n} talks to the others" => w.replicate(n),
    "the backup and the proxy sync" => {
        w.load_policy();
        w.objects.recovery.rebuild.backup_running = matches!(w.objects.recovery.rebuild.stage, Stage::Protected | Stage::Lost { .. });
        if w.process(0).volume == Volume::BeingRestored {
            w.processes[0].volume = Volume::Restored;
        }
    },
};

impl Cluster {
    fn probe(&mut self, n: u32) {
        let ready = self.works(n) && (!self.is_clustered() || self.members.voters.contains(&n));
        let now = self.objects.meta.now;
        self.edit_pod(n, |pod| {
            if pod.ready != ready {
                (pod.ready, pod.ready_changed) = (ready, Some(now));
            }
        });
    }

    pub fn stateful_set_controller(&mut self, n: u32) {
        let unschedulable = self.unschedulable(n);
        let has_pods = (0..BROKERS).any(|n| self.pod(n).is_some());
        self.objects
            .objects
            .stateful_set
            .take_if(|set| set.deleting && !has_pods);
        let (Some(set), Some(template)) = (&mut self.objects.objects.stateful_set, self.template)
        else {
            return;
        };
        let revision = set
            .update_revision
            .get_or_insert_with(|| template.revision());
        self.objects.brokers[n as usize].missing = MissingPod::Expected;
        if set.deleting || n >= set.replicas {
            return self.edit_pod(n, |pod| pod.terminating = true);
        }
        let broker = &mut self.objects.brokers[n as usize];
        if broker.claim.is_none() {
            self.disk.claim_class.clone_from(&self.disk.template_class);
        }
        let volume = broker.claim.get_or_insert_with(|| Claim {
            requested: set.claim_bytes,
            volume: self
                .objects
                .recovery
                .rebuild
                .creates_placeholders
                .then(|| NO_VOLUME.to_owned()),
            ..claim(n, true, false)
        });
        if broker.pod.is_none() && !self.obstacles.admit(&template) {
            broker.missing = MissingPod::Refused { why: text() };
        } else if broker.pod.is_none() && !volume.deleting {
            self.pods_created += 1;
            broker.pod = Some(Pod {
                uid: format!("pod-{}", self.pods_created),
                created: self.objects.meta.now,
                unschedulable,
                ..pod(n, revision, false)
            });
            let process = &mut self.processes[n as usize];
            process.template = Some(template);
            process.memory = template.owners.pod.memory;
            process.refuses_writes = false;
        }
    }

    fn storage(&mut self, n: u32) {
        let broker = &mut self.objects.brokers[n as usize];
        let is_used = broker
            .pod
            .as_ref()
            .is_some_and(|pod| pod.unschedulable.is_none());
        match &mut broker.claim {
            Some(it) if it.deleting && !is_used => {
                (broker.claim, self.processes[n as usize]) = (None, Process::default());
            }
            Some(it) if it.capacity >= Some(it.requested) || is_placeholder(it) => {}
            Some(_) if self.processes[n as usize].expansion.allocated.is_some() => {}
            Some(it) if it.bound && self.is_storage_broken => {
                it.resize = Resize::Failed { why: text() }
            }
            Some(it) if it.bound && self.objects.storage.without_resizer.contains(&n) => {}
            Some(it) if !it.bound && self.disk.claim_class == MISTYPED => {}
            Some(it) if it.bound && matches!(self.disk.driver, Driver::Csi(_)) => {
                self.grow_volume(n);
            }
            Some(it)
                if it.bound
                    && let Some(resize) = self.disk.obstacle(is_used) =>
            {
                // The resizer renews the time of its error at each retry.
                if resize != Resize::FileSystem || it.resize != resize {
                    self.disk.stalled_since = Some(self.objects.meta.now);
                }
                it.resize = resize;
            }
            Some(it) => {
                self.disk.is_full = false;
                self.disk.stalled_since = None;
                self.processes[n as usize].expansion = Expansion::default();
                (it.bound, it.capacity) =
                    (true, Some(volume_bytes(it.requested, self.disk.rounds_up)));
                (it.resize, it.usage) = (Resize::NotReported, Usage::NotRead);
            }
            None => {}
        }
    }

    pub fn kubelet(&mut self, n: u32) {
        if self.process(n).node.is_off {
            return self.sync_without_kubelet();
        }
        if !self.grow_file_system(n) {
            return self.edit_pod(n, |pod| pod.container = waiting("ContainerCreating"));
        }
        self.measure(n);
        let obstacle = self.obstacle(n);
        let (broker, process) = (
            &mut self.objects.brokers[n as usize],
            &mut self.processes[n as usize],
        );
        broker.pod.take_if(|pod| pod.terminating);
        let Some(pod) = &mut broker.pod else { return };
        if broker.claim.as_ref().is_none_or(is_placeholder) {
            pod.unschedulable = Some(Unschedulable {
                message: text(),
                since: pod.created,
            });
        } else if broker.claim.as_ref().is_some_and(|it| !it.bound) {
            // No container starts without its volume.
        } else if self.obstacles.has_no_node_for_proxy
            && pod.container == Container::Unreported
            && process.template.is_some_and(|it| it.proxy.is_some())
        {
            pod.unschedulable = Some(Unschedulable {
                message: NO_ROOM.to_owned(),
                since: pod.created,
            });
        } else if (process.template.is_some_and(|it| it.owners.pod.crashes) && obstacle.is_none())
            || process.fault == Some(Fault::Down)
        {
            // A fault that is not the template's leaves time for the deadline.
            let most = if process.fault == Some(Fault::Down) {
                1
            } else {
                2
            };
            pod.restarts = most.min(pod.restarts + 1);
            pod.ready = false;
            pod.unschedulable = None;
            pod.container = waiting("CrashLoopBackOff");
        } else if let Some(obstacle) = obstacle.filter(|_| pod.container != Container::Running) {
            pod.container = obstacle;
            pod.unschedulable = None;
        } else {
            (pod.container, pod.unschedulable) = (Container::Running, None);
            process.node.has_run_broker = true;
        }
        if let (Some(PodResize::InProgress), Some(spec)) =
            (self.objects.rollout.resizes.get(&n), &self.history.accepted)
        {
            process.memory = spec.pod.memory;
        }
    }

    /// The state of a broker's container that cannot start.
    fn obstacle(&self, n: u32) -> Option<Container> {
        let template = self.process(n).template?;
        let obstacles = self.obstacles;
        if obstacles.lack_image(template.check) {
            Some(waiting("PodInitializing"))
        } else if self.refuses_blank_disk() {
            Some(waiting(super::losses::BLANK))
        } else if obstacles.lack_image(template.proxy) || obstacles.lack_version(&template) {
            Some(waiting("ImagePullBackOff"))
        } else if obstacles.lack_secret(&template) {
            Some(waiting("CreateContainerConfigError"))
        } else {
            let reason = "RunContainerError".to_owned();
            (template.has_launcher && obstacles.is_launcher_broken).then(|| Container::Waiting {
                reason,
                message: LAUNCHER.to_owned(),
            })
        }
    }

    /// The kubelet reports the usage of a volume only now and then, and only while its pod runs.
    fn measure(&mut self, n: u32) {
        let written = self.written;
        let runs = self.runs(n);
        let is_due = !runs || self.objects.meta.now.timestamp() % 3 == 0;
        self.edit_claim(n, |claim| {
            // The file system reserves a part of the volume.
            let capacity = claim.capacity.unwrap_or(0) / 100 * 97;
            let used = written.min(capacity);
            if written > 0 && is_due {
                let figures = Figures {
                    used,
                    capacity,
                    percent: percent(used, capacity, None),
                };
                claim.usage = if runs {
                    Usage::Known(figures)
                } else {
                    Usage::Unknown { why: text() }
                };
            }
        });
    }

    /// The broker wins a due election, learns the members, and catches up or falls behind.
    pub fn replicate(&mut self, n: u32) {
        if self.working_leader().is_none() && self.works(n) && self.members.voters.contains(&n) {
            self.leader = Some(n);
        }
        if self.working_leader().is_none() {
            return;
        }
        let follows =
            self.runs(n) && self.is_member(n) && self.process(n).fault != Some(Fault::Slow);
        if (follows || self.leader == Some(n))
            && self.process(n).members.as_ref() != Some(&self.members)
        {
            self.processes[n as usize].members = Some(self.members.clone());
        }
        for partition in self
            .partitions
            .iter_mut()
            .filter(|it| it.replicas.contains(&n))
        {
            if follows && !partition.in_sync.contains(&n) {
                partition.in_sync.push(n);
            } else if !follows && partition.in_sync.len() > 1 {
                partition.in_sync.retain(|other| *other != n);
                partition.leader = partition
                    .leader
                    .filter(|it| *it != n)
                    .or(partition.in_sync.first().copied());
            }
        }
    }
}
