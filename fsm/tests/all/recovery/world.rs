//! A single broker with Kubernetes' controllers, the operator and a backup. It panics when one of them does harm.

use rivven_fsm::recovery::Presence::{self, Absent, Deleting, Present};
use rivven_fsm::recovery::{self, Holder, Object, Observation, Record, Request, Step};

/// The last one stands for every volume that a rebuild writes.
pub const VOLUMES: [&str; 3] = ["present", "released", "rebuilt"];
pub const REBUILT: usize = 2;
pub const OWNER: &str = "earlier";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Rebuild {
    #[default]
    Off,
    OnRequest,
    Automatic,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Claim {
    /// `None` for a placeholder.
    pub volume: Option<usize>,
    pub is_bound: bool,
    pub is_deleting: bool,
    pub is_restoring: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[allow(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct World {
    pub rebuild: Rebuild,
    pub record: Option<Record>,
    pub is_paused: bool,
    pub is_paused_by_owner: bool,
    /// The pause as the operator has last read it.
    pub operator_is_paused: bool,
    pub is_status_behind: bool,
    pub is_rebuild_requested: bool,
    pub stateful_set: Presence,
    pub pod: Presence,
    pub job: Presence,
    pub claim: Option<Claim>,
    pub is_retained: [bool; 3],
    /// The volume that refers to the claim.
    pub held: Option<usize>,
    /// The released volume has another cluster's canary.
    pub has_other_canary: bool,
    pub is_archive_foreign: bool,
    pub take_over: Option<String>,
    pub saves: bool,
}

/// Each does at most one thing, and nothing if it has nothing to do.
pub const ACTORS: [fn(&mut World); 9] = [
    |it| (it.operator_is_paused, it.is_status_behind) = (it.is_paused, false),
    |it| finish_deletion(&mut it.stateful_set),
    |it| finish_deletion(&mut it.job),
    |it| finish_deletion(&mut it.pod),
    World::delete_claim,
    World::bind,
    World::run_stateful_set,
    World::reconcile,
    World::save,
];

fn finish_deletion(presence: &mut Presence) {
    if *presence == Deleting {
        *presence = Absent;
    }
}

fn index(volume: Option<&String>) -> Option<usize> {
    VOLUMES
        .iter()
        .position(|it| Some(*it) == volume.map(String::as_str))
}

impl World {
    /// The volume on which the broker runs.
    pub fn running_on(&self) -> Option<usize> {
        self.claim
            .filter(|it| it.is_bound && self.pod != Absent)?
            .volume
    }

    pub fn are_records_gone(&self) -> bool {
        self.has_other_canary && self.running_on() == Some(1)
    }

    fn delete_claim(&mut self) {
        if self.claim.is_some_and(|it| it.is_deleting) && (self.pod, self.job) == (Absent, Absent) {
            assert!(
                self.held.is_none_or(|it| self.is_retained[it]),
                "a volume is lost: {self:?}"
            );
            (self.claim, self.held) = (None, None);
        }
    }

    fn bind(&mut self) {
        if let Some(claim) = &mut self.claim {
            claim.is_bound = self.held.is_some();
        }
    }

    fn run_stateful_set(&mut self) {
        if (self.stateful_set, self.pod) == (Present, Absent) {
            let is_safe = self
                .claim
                .map_or(self.rebuild != Rebuild::Off, |it| !it.is_restoring);
            assert!(is_safe, "an empty broker starts: {self:?}");
            self.claim.get_or_insert_default();
            self.pod = Present;
        }
    }

    fn reconcile(&mut self) {
        match self.claim.filter(|it| it.volume.is_some()) {
            _ if self.operator_is_paused => {}
            Some(claim) if claim.is_deleting => {}
            Some(claim) if claim.is_restoring => {
                self.is_archive_foreign &= self.take_over.is_none();
                self.claim = Some(Claim {
                    is_restoring: self.is_archive_foreign,
                    ..claim
                });
            }
            None if self.is_rebuild_requested || self.rebuild == Rebuild::Automatic => {
                (self.stateful_set, self.pod, self.job) = (Absent, Absent, Present);
                (self.held, self.is_retained[REBUILT]) = (Some(REBUILT), false);
                self.claim = Some(Claim {
                    volume: self.held,
                    is_restoring: true,
                    is_bound: true,
                    is_deleting: false,
                });
            }
            None if self.rebuild != Rebuild::Off => {}
            _ if self.stateful_set == Absent => {
                (self.stateful_set, self.is_rebuild_requested) = (Present, false);
            }
            _ => {}
        }
    }

    fn save(&mut self) {
        let Some(volume) = self.running_on() else {
            return;
        };
        if self.is_archive_foreign && self.take_over.is_some() {
            let asked = self
                .record
                .as_ref()
                .map(|it| &it.request)
                .filter(|it| it.take_over.is_some());
            let chosen = asked.and_then(|it| index(it.volume.as_ref()));
            assert!(
                chosen == Some(volume) && !self.are_records_gone(),
                "a wrong volume becomes the newest state: {self:?}"
            );
            self.is_archive_foreign = false;
        }
        self.saves = !self.is_archive_foreign && self.pod == Present;
    }

    pub fn set_paused(&mut self, is_paused: bool) {
        assert!(
            is_paused || !self.is_paused_by_owner,
            "the owner's pause has ended: {self:?}"
        );
        self.is_status_behind |= self.is_paused != is_paused;
        self.is_paused = is_paused;
    }

    pub fn execute(&mut self, request: &Request, step: &Step) {
        let target = index(request.volume.as_ref());
        match step {
            Step::Retain(name) => self.is_retained[index(Some(name)).unwrap_or_default()] = true,
            Step::Record(record) => {
                self.set_paused(self.is_paused || record.paused);
                self.record = Some(record.clone());
            }
            Step::Delete(Object::StatefulSet) => self.stateful_set = Deleting,
            Step::Delete(Object::Job) => self.job = Deleting,
            Step::Delete(Object::Pod) => (self.pod, self.saves) = (Deleting, false),
            Step::Delete(Object::Claim) => self.claim.get_or_insert_default().is_deleting = true,
            Step::CreateClaim => {
                assert_eq!(
                    (self.claim, self.job),
                    (None, Absent),
                    "the Job would write to the volume"
                );
                self.claim = Some(Claim {
                    volume: target,
                    ..Claim::default()
                });
            }
            Step::Bind => self.held = target,
            Step::Start(record) => {
                if self
                    .record
                    .replace(record.clone())
                    .is_some_and(|it| it.paused)
                {
                    self.set_paused(false);
                }
                self.is_rebuild_requested |= target.is_none();
            }
            Step::TakeOver => self.take_over.clone_from(&request.take_over),
            // The backup's pod restarts.
            Step::EndTakeOver => (self.take_over, self.saves) = (None, false),
        }
    }

    fn volume(&self, index: usize) -> recovery::Volume {
        let mut volume = recovery::Volume::default();
        (volume.name, volume.is_retained) = (VOLUMES[index].to_owned(), self.is_retained[index]);
        if self.held == Some(index) {
            volume.holder = Holder::Broker;
        }
        volume
    }

    pub fn observe(&self, request: &Request) -> Observation {
        let mut seen = Observation::default();
        seen.record.clone_from(&self.record);
        (seen.is_paused, seen.is_status_current) = (self.is_paused, !self.is_status_behind);
        seen.serves =
            self.running_on().is_some() && (self.stateful_set, self.pod) == (Present, Present);
        // A status that is behind does not show the loss yet.
        seen.are_records_gone = self.are_records_gone() && !self.is_status_behind;
        (seen.stateful_set, seen.pod, seen.job) = (self.stateful_set, self.pod, self.job);
        if let Some(it) = self.claim {
            let claim = seen.claim.get_or_insert_default();
            claim.volume = it.volume.map(|it| self.volume(it));
            (claim.is_bound, claim.is_deleting, claim.is_restoring) =
                (it.is_bound, it.is_deleting, it.is_restoring);
        }
        seen.target = index(request.volume.as_ref()).map(|it| self.volume(it));
        (seen.is_protected, seen.is_rebuild_requested) =
            (self.rebuild != Rebuild::Off, self.is_rebuild_requested);
        seen.is_rebuild_impossible = self.is_archive_foreign;
        let backup = seen.backup.get_or_insert_default();
        backup.owner = self.is_archive_foreign.then(|| OWNER.to_owned());
        (backup.is_foreign, backup.saves) = (self.is_archive_foreign, self.saves);
        backup.take_over.clone_from(&self.take_over);
        seen
    }
}
