//! A blank disk under the claim of a single broker, and the empty start that a person confirms.

use rivven_fsm::cluster::canary::State;
use rivven_fsm::facts::Container;
use rivven_fsm::status::{Finding, Reason, Status};

use super::state::{Cluster, Volume};
use crate::sequences::catalog::Property::RecordsStay;
use crate::sequences::run::Checks;

#[derive(Clone, Default)]
pub struct Losses {
    /// The id with which the last status has offered an empty start.
    offered: Option<String>,
    /// All ids that were ever confirmed, as they would stay in Git.
    pub confirmed: Vec<String>,
    /// A person has confirmed the present loss.
    is_confirmed: bool,
    /// The disk is blank, and the pod checks that.
    is_blank: bool,
}

impl Cluster {
    pub fn blank_disk(&mut self) {
        let has_check = self.template.is_some_and(|it| it.check.is_some());
        if has_check && self.process(0).volume == Volume::WithCanary && !self.is_clustered() {
            (self.processes[0].volume, self.losses.is_blank) = (Volume::Empty, true);
            self.is_damaged = true;
            self.edit_pod(0, |pod| pod.terminating = true);
        }
    }

    /// Whether the volume check keeps the broker from starting.
    pub fn refuses_blank_disk(&self) -> bool {
        self.losses.is_blank
            && self.process(0).volume == Volume::Empty
            && self
                .process(0)
                .template
                .is_some_and(|it| it.check.is_some())
            && self.objects.recovery.canary.recorded.created
    }

    pub fn observe_blank_disk(&mut self) {
        let waits =
            |it: &Container| matches!(it, Container::Waiting { reason, .. } if reason == BLANK);
        let is_refused = self.pod(0).is_some_and(|it| waits(&it.container));
        self.objects.recovery.rebuild.is_blank = is_refused;
    }

    pub fn note_offer(&mut self, status: &Status) {
        let mut losses = status.unconfirmed().iter();
        let loss = losses.find(|it| it.reason() == Reason::VolumeLost);
        self.losses.offered = loss.and_then(Finding::confirmation).map(|it| it.id.clone());
    }

    pub fn confirm_empty_start(&mut self) {
        if let Some(id) = self.losses.offered.take()
            && !self.losses.confirmed.contains(&id)
        {
            self.losses.confirmed.push(id);
            self.losses.is_confirmed = true;
        }
    }

    pub fn start_empty(&mut self, checks: &mut Checks) {
        checks.require(RecordsStay, std::mem::take(&mut self.losses.is_confirmed));
        self.objects.recovery.canary.recorded = State::of_new_volume(self.objects.meta.now);
        self.losses.is_blank = false;
    }
}

/// The state of a broker whose volume check has refused the disk.
pub const BLANK: &str = "Init:Error";
