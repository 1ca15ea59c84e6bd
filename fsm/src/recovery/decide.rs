//! Chooses the next step of a recovery.

use super::observation::{Backup, Claim, Holder, Observation, Presence, Volume};
use super::request::{Record, Request};
use super::step::{Next, Object, Obstacle, Step, Wait};

/// Returns what to do next. A recovery that is recorded for another request is replaced.
pub fn next(request: &Request, seen: &Observation) -> Next {
    let recovery = Recovery { request, seen };
    if let Some(obstacle) = recovery.obstacle() {
        Next::Stop(obstacle)
    } else if recovery.has_unsafe_take_over() {
        Next::Run(Step::EndTakeOver)
    } else if recovery.is_switched() {
        recovery.finish()
    } else {
        recovery.switch()
    }
}

pub(super) fn is_switched(request: &Request, seen: &Observation) -> bool {
    Recovery { request, seen }.is_switched()
}

struct Recovery<'a> {
    request: &'a Request,
    seen: &'a Observation,
}

impl Recovery<'_> {
    fn own_record(&self) -> Option<&Record> {
        let record = self.seen.record.as_ref();
        record.filter(|it| it.request == *self.request)
    }

    /// Whether all that is left is up to the operator. A claim that was lost again begins the recovery anew.
    fn is_switched(&self) -> bool {
        let seen = self.seen;
        if self.request.volume.is_some() {
            let is_bound = self.wanted_claim().is_some_and(|it| it.is_bound);
            return is_bound && seen.record.as_ref().is_none_or(|it| it.switched);
        }
        let is_bound = seen.claim.iter().any(|it| it.is_bound && !it.is_deleting);
        self.own_record().is_some_and(|it| it.switched) && (is_bound || seen.is_rebuild_requested)
    }

    /// The claim, unless it must be deleted. The operator itself replaces one that it writes for another time.
    fn wanted_claim(&self) -> Option<&Claim> {
        let claim = self.seen.claim.as_ref().filter(|it| !it.is_deleting)?;
        let is_wanted = match &self.request.volume {
            Some(_) => !claim.is_restoring && claim.volume.iter().any(|it| self.is_target(it)),
            None => claim.is_restoring,
        };
        is_wanted.then_some(claim)
    }

    fn old_claim(&self) -> Option<&Claim> {
        let claim = self.seen.claim.as_ref();
        claim.filter(|_| self.wanted_claim().is_none())
    }

    /// The volume that the deletion of the old claim releases. One that the claim only names may bind at any moment.
    fn old_volume(&self) -> Option<&Volume> {
        let volume = self.old_claim()?.volume.as_ref();
        volume.filter(|it| !matches!(it.holder, Holder::Other(_)))
    }

    fn is_target(&self, volume: &Volume) -> bool {
        self.request.volume.as_ref() == Some(&volume.name)
    }

    fn volumes(&self) -> impl Iterator<Item = &Volume> {
        self.old_volume().into_iter().chain(&self.seen.target)
    }

    fn obstacle(&self) -> Option<Obstacle> {
        let seen = self.seen;
        // A rebuild writes nothing to a volume that has records.
        let is_written =
            |it: &Volume| self.is_target(it) && seen.last_volume.as_ref() != Some(&it.name);
        let is_incomplete = |it: &Claim| it.is_restoring && it.volume.iter().any(is_written);
        let refusals = [
            (seen.is_deleted, Obstacle::ClusterDeleted),
            (seen.has_several_brokers, Obstacle::SeveralBrokers),
            (seen.is_stopped, Obstacle::Stopped),
            (seen.is_stateful_set_foreign, Obstacle::ForeignStatefulSet),
            (
                seen.claim.iter().any(is_incomplete),
                Obstacle::VolumeIncomplete,
            ),
        ];
        let refusal = refusals
            .into_iter()
            .find_map(|(holds, it)| holds.then_some(it));
        let refusal = refusal.or_else(|| self.wrong_take_over());
        if refusal.is_some() || self.is_switched() {
            return refusal;
        }
        let of_source = match self.request.volume {
            Some(_) => self.obstacle_of_target(),
            None => self.obstacle_of_backup(),
        };
        let deleting = self.volumes().find(|it| it.is_deleting);
        let user = self.old_claim().and_then(|it| it.other_user.clone());
        of_source
            .or(deleting.map(|it| Obstacle::VolumeDeleting(it.name.clone())))
            .or(user.map(Obstacle::ClaimUsedBy))
            .or(seen.silent_node.clone().map(Obstacle::NodeUnreachable))
    }

    fn wrong_take_over(&self) -> Option<Obstacle> {
        let named = self.request.take_over.as_ref()?;
        let Some(backup) = &self.seen.backup else {
            return Some(Obstacle::NoBackup);
        };
        let other = backup.owner.clone().filter(|it| it != named);
        self.running_owner(backup)
            .or(other.map(Obstacle::NeedsTakeOver))
    }

    /// A cluster may always take its own archive back. It loses its volume during that recovery, and must still finish.
    fn running_owner(&self, backup: &Backup) -> Option<Obstacle> {
        let is_refused =
            backup.does_owner_run && !backup.is_only_archive_lost && self.own_record().is_none();
        is_refused.then_some(Obstacle::OwnerRuns)
    }

    fn obstacle_of_target(&self) -> Option<Obstacle> {
        match self.seen.target.as_ref().map(|it| &it.holder) {
            None => Some(Obstacle::NoSuchVolume),
            Some(Holder::Other(claim)) => Some(Obstacle::VolumeHeldBy(claim.clone())),
            Some(_) => None,
        }
    }

    fn obstacle_of_backup(&self) -> Option<Obstacle> {
        let (request, seen) = (self.request, self.seen);
        if !seen.is_protected {
            return Some(Obstacle::NotProtected);
        }
        let Some(backup) = &seen.backup else {
            return Some(Obstacle::NoBackup);
        };
        if seen.is_backup_ambiguous {
            return Some(Obstacle::NeedsBackup);
        }
        if let Some(volume) = seen
            .last_volume
            .clone()
            .filter(|_| seen.is_last_volume_available)
        {
            return Some(Obstacle::LastVolumeAvailable(volume));
        }
        // The backup's status changes when its broker stops, and the rebuild's Job repeats these checks.
        if self.own_record().is_some_and(|it| !it.switched) {
            return None;
        }
        if backup.is_foreign && request.take_over.is_none() {
            let needed = backup.owner.clone().map(Obstacle::NeedsTakeOver);
            return self.running_owner(backup).or(needed);
        }
        // A backup that its archive refuses has never succeeded, which holds no rebuild once the volume is gone.
        if seen.is_rebuild_impossible && !backup.is_foreign {
            return Some(Obstacle::RebuildImpossible);
        }
        (backup.has_unconfirmed_loss && request.until.is_none()).then_some(Obstacle::NeedsUntil)
    }

    fn is_taking_over(&self, request: &Request) -> bool {
        let annotation = self
            .seen
            .backup
            .as_ref()
            .and_then(|it| it.take_over.as_ref());
        annotation.is_some() && annotation == request.take_over.as_ref()
    }

    /// The take-over of a replaced request would let the backup save a volume that it was not meant for.
    fn has_unsafe_take_over(&self) -> bool {
        let mut record = self.seen.record.iter();
        record.any(|it| it.request != *self.request && self.is_taking_over(&it.request))
    }

    fn new_record(&self) -> Record {
        let earlier = self.seen.record.as_ref();
        let had_broker = self
            .old_claim()
            .is_some_and(|it| it.is_bound && !it.is_restoring);
        let old = self.old_volume().filter(|_| had_broker).map(|it| &it.name);
        let replaced = old.or(earlier.and_then(|it| it.replaced.as_ref()));
        Record {
            cluster: self.seen.uid.clone(),
            request: self.request.clone(),
            replaced: replaced
                .filter(|it| Some(*it) != self.request.volume.as_ref())
                .cloned(),
            paused: !self.seen.is_paused || earlier.is_some_and(|it| it.paused),
            switched: false,
        }
    }

    fn switch(&self) -> Next {
        let seen = self.seen;
        // The next observation reads the policy back, because an admission policy can undo the write.
        if let Some(volume) = self.volumes().find(|it| !it.is_retained) {
            return Next::Run(Step::Retain(volume.name.clone()));
        }
        let record = self.new_record();
        if !seen.is_paused || seen.record.as_ref() != Some(&record) {
            return Next::Run(Step::Record(record));
        }
        // A reconcile from before the pause could create the StatefulSet again, and that an empty volume.
        if !seen.is_status_current {
            return Next::Wait(Wait::Operator);
        }
        let start = Step::Start(Record {
            paused: false,
            switched: true,
            ..record
        });
        self.delete_old_claim()
            .or_else(|| self.bind_target())
            .or_else(|| self.take_over_for_rebuild())
            .unwrap_or(Next::Run(start))
    }

    /// The StatefulSet would replace the pod and the claim. The Job's pod holds the claim even after it has finished.
    fn delete_old_claim(&self) -> Option<Next> {
        let seen = self.seen;
        let claim = match &seen.claim {
            _ if self.wanted_claim().is_some() => return None,
            None => Presence::Absent,
            Some(claim) if claim.is_deleting => Presence::Deleting,
            Some(_) => Presence::Present,
        };
        let in_order = [
            (Object::StatefulSet, seen.stateful_set),
            (Object::Job, seen.job),
            (Object::Pod, seen.pod),
            (Object::Claim, claim),
        ];
        in_order
            .into_iter()
            .find_map(|(object, presence)| match presence {
                Presence::Absent => None,
                Presence::Present => Some(Next::Run(Step::Delete(object))),
                Presence::Deleting => Some(Next::Wait(Wait::Deletion(object))),
            })
    }

    /// The old broker is gone by now, so the backup cannot save its state as the newest.
    fn take_over_for_rebuild(&self) -> Option<Next> {
        let request = self.request;
        let is_needed = request.volume.is_none() && request.take_over.is_some();
        (is_needed && !self.is_taking_over(request)).then_some(Next::Run(Step::TakeOver))
    }

    fn bind_target(&self) -> Option<Next> {
        let target = self.seen.target.as_ref().filter(|it| self.is_target(it))?;
        match self.wanted_claim() {
            None => Some(Next::Run(Step::CreateClaim)),
            Some(claim) if claim.is_bound => None,
            Some(_) if target.holder == Holder::Broker => Some(Next::Wait(Wait::Binding)),
            Some(_) => Some(Next::Run(Step::Bind)),
        }
    }

    fn finish(&self) -> Next {
        let seen = self.seen;
        if seen.is_paused {
            return Next::Stop(Obstacle::Paused);
        }
        if !seen.is_status_current || !seen.serves {
            // A command for another copy may have ended the take-over before it was interrupted.
            return self
                .take_over_for_rebuild()
                .unwrap_or(Next::Wait(Wait::Broker));
        }
        let Some(backup) = self.request.take_over.as_ref().and(seen.backup.as_ref()) else {
            return Next::End;
        };
        // The archive must not get the state of a volume that nobody has confirmed.
        let is_over = backup.saves || seen.are_records_gone;
        match (self.is_taking_over(self.request), is_over) {
            (true, true) => Next::Run(Step::EndTakeOver),
            (false, true) => Next::End,
            (false, false) if self.own_record().is_none() => Next::Run(Step::Record(Record {
                paused: false,
                switched: true,
                ..self.new_record()
            })),
            (false, false) if backup.owner.is_some() => Next::Run(Step::TakeOver),
            (_, false) => Next::Wait(Wait::Backup),
        }
    }
}
