//! A cluster that loses records, is recovered and confirms that, with the true records of each of its copies.

use chrono::{DateTime, TimeDelta, Utc};
use rivven_fsm::recovery::{Evidence, KnownArchive, KnownVolume, Loss, Ownership, Source};

type Time = DateTime<Utc>;
/// One bit for each record.
pub type Records = u64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    Emptied,
    /// The claim is lost, and the broker starts on a new volume.
    StartedEmpty {
        keeps_volume: bool,
    },
    RebuiltAutomatically {
        keeps_volume: bool,
    },
    /// A person chooses the state before this loss, or else the newest.
    Rebuilt(Option<usize>),
    /// A person chooses the state of the beginning.
    ReturnedToStart,
    /// A person chooses this volume.
    Switched(usize),
    ConfirmedEmptyStart,
    ConfirmedAll,
    /// The claim is lost, and the cluster waits. It ends a history.
    ClaimLost {
        keeps_volume: bool,
    },
    /// The cluster is created again, and its archive refuses it. It ends a history.
    NamespaceDeleted {
        keeps_volume: bool,
    },
}

#[derive(Clone, Debug)]
pub struct Volume {
    records: Records,
    created_at: Time,
    pub released_at: Option<Time>,
    pub exists: bool,
    has_canary: bool,
    /// The unconfirmed loss of a rebuild names it.
    pub is_named: bool,
}

#[derive(Clone, Debug)]
pub struct Protected {
    pub loss: Loss,
    records: Records,
    /// The volume that the broker had before.
    pub volume: usize,
}

#[derive(Clone, Debug)]
pub struct History {
    pub events: Vec<Event>,
    /// Whether applications publish while the cluster reports an empty start.
    is_busy: bool,
    now: Time,
    published: u32,
    created_at: Time,
    pub volumes: Vec<Volume>,
    /// The volume of the claim, and when that was created.
    pub present: Option<(usize, Time)>,
    last: Option<usize>,
    lost_at: Option<Time>,
    rebuilt_at: Option<Time>,
    /// The archive's newest state, its time, and the volume that it was saved from.
    saved: (Records, Time, usize),
    pub protected: Vec<Protected>,
    is_archive_foreign: bool,
    /// A person or a deletion has erased the cluster's report of an empty start, and the archive still has that loss.
    has_forgotten_empty_start: bool,
}

impl History {
    pub fn new(is_busy: bool) -> Self {
        let now = DateTime::UNIX_EPOCH;
        let mut history = Self {
            events: Vec::new(),
            is_busy,
            now,
            published: 0,
            created_at: now,
            volumes: Vec::new(),
            present: None,
            last: Some(0),
            lost_at: None,
            rebuilt_at: None,
            saved: (0, now, 0),
            protected: Vec::new(),
            is_archive_foreign: false,
            has_forgotten_empty_start: false,
        };
        history.claim_new_volume(0, true);
        history.serve();
        history
    }

    pub fn possible_events(&self) -> Vec<Event> {
        if self.present.is_none() || self.is_archive_foreign {
            return Vec::new();
        }
        let mut events = vec![Event::Emptied, Event::Rebuilt(None), Event::ReturnedToStart];
        let has_loss = self.lost_at.is_some() || !self.protected.is_empty();
        for keeps_volume in [true, false] {
            events.push(Event::StartedEmpty { keeps_volume });
            events.push(Event::ClaimLost { keeps_volume });
            events.push(Event::NamespaceDeleted { keeps_volume });
            events.extend((!has_loss).then_some(Event::RebuiltAutomatically { keeps_volume }));
        }
        events.extend((0..self.protected.len()).map(|it| Event::Rebuilt(Some(it))));
        let released =
            |it: &usize| self.volumes[*it].exists && self.volumes[*it].released_at.is_some();
        events.extend(
            (0..self.volumes.len())
                .filter(released)
                .map(Event::Switched),
        );
        events.extend(self.lost_at.map(|_| Event::ConfirmedEmptyStart));
        let is_open = has_loss || self.volumes.iter().any(|it| it.is_named);
        events.extend(is_open.then_some(Event::ConfirmedAll));
        events
    }

    pub fn after(&self, event: Event) -> Self {
        let mut next = self.clone();
        next.events.push(event);
        next.apply(event);
        next.serve();
        next
    }

    /// Without the report of an empty start, the change to an empty volume after a loss looks like its recovery.
    pub fn is_ambiguous(&self) -> bool {
        self.has_forgotten_empty_start && self.protected.len() > 1
    }

    fn tick(&mut self) -> Time {
        self.now += TimeDelta::minutes(1);
        self.now
    }

    fn apply(&mut self, event: Event) {
        let Some((present, _)) = self.present else {
            return;
        };
        if matches!(
            event,
            Event::ConfirmedEmptyStart | Event::NamespaceDeleted { .. }
        ) {
            self.has_forgotten_empty_start |= self.lost_at.is_some();
        }
        match event {
            Event::Emptied => {
                (
                    self.volumes[present].records,
                    self.volumes[present].has_canary,
                ) = (0, false);
                self.last = self.last.filter(|it| *it != present);
            }
            Event::StartedEmpty { keeps_volume } => {
                self.release(keeps_volume);
                self.claim_new_volume(0, false);
            }
            Event::RebuiltAutomatically { keeps_volume } => {
                self.rebuild(self.saved.0, keeps_volume);
            }
            Event::Rebuilt(loss) => {
                self.rebuild(
                    loss.map_or(self.saved.0, |it| self.protected[it].records),
                    true,
                );
            }
            Event::ReturnedToStart => self.rebuild(1, true),
            Event::Switched(volume) => {
                self.release(true);
                self.volumes[volume].released_at = None;
                self.present = Some((volume, self.tick()));
            }
            Event::ConfirmedEmptyStart => self.volumes[present].has_canary = true,
            Event::ConfirmedAll => {
                self.volumes[present].has_canary = true;
                self.volumes.iter_mut().for_each(|it| it.is_named = false);
                self.protected.clear();
                self.has_forgotten_empty_start = false;
            }
            Event::ClaimLost { keeps_volume } => self.release(keeps_volume),
            Event::NamespaceDeleted { keeps_volume } => {
                self.release(keeps_volume);
                self.volumes.iter_mut().for_each(|it| it.is_named = false);
                (self.created_at, self.rebuilt_at, self.is_archive_foreign) =
                    (self.tick(), None, true);
                self.claim_new_volume(0, true);
            }
        }
    }

    fn release(&mut self, keeps_volume: bool) {
        if let Some((volume, _)) = self.present.take() {
            self.volumes[volume].released_at = Some(self.tick());
            self.volumes[volume].exists = keeps_volume;
        }
    }

    fn claim_new_volume(&mut self, records: Records, has_canary: bool) {
        self.present = Some((self.volumes.len(), self.tick()));
        self.volumes.push(Volume {
            records,
            created_at: self.now,
            released_at: None,
            exists: true,
            has_canary,
            is_named: false,
        });
    }

    fn rebuild(&mut self, records: Records, keeps_volume: bool) {
        self.release(keeps_volume);
        self.claim_new_volume(records, true);
        self.save(self.volumes.len() - 1, false);
        if let Some(last) = self.last {
            self.volumes[last].is_named = true;
        }
        self.rebuilt_at = Some(self.tick());
    }

    /// The broker starts and gets two records, of which the backup saves the first.
    fn serve(&mut self) {
        let Some((volume, _)) = self.present else {
            return;
        };
        let started_at = self.tick();
        if self.volumes[volume].has_canary {
            (self.lost_at, self.last) = (None, Some(volume));
        } else {
            self.lost_at.get_or_insert(started_at);
        }
        let is_busy = self.is_busy || self.lost_at.is_none();
        self.save(volume, false);
        if is_busy {
            self.publish(volume);
            self.save(volume, true);
            self.publish(volume);
        }
    }

    fn publish(&mut self, volume: usize) {
        self.volumes[volume].records |= 1 << self.published;
        self.published += 1;
    }

    fn save(&mut self, volume: usize, has_new_record: bool) {
        let (records, now) = (self.volumes[volume].records, self.tick());
        let (saved, until, saved_from) = self.saved;
        if self.is_archive_foreign {
            return;
        }
        if saved & !records != 0 {
            self.protected.push(Protected {
                loss: Loss::new(until, Some(now)),
                records: saved,
                volume: saved_from,
            });
        }
        if has_new_record || records != saved {
            self.saved = (records, now, volume);
        }
    }

    /// Returns what Kubernetes and the statuses show, and the number of each volume in it.
    pub fn evidence(&self) -> (Evidence, Vec<usize>) {
        let (mut evidence, mut archive) = (Evidence::default(), KnownArchive::default());
        (evidence.created_at, evidence.began_empty) =
            (Some(self.created_at), self.is_archive_foreign);
        (evidence.lost_at, evidence.rebuilt_at) = (self.lost_at, self.rebuilt_at);
        let numbers: Vec<_> = (0..self.volumes.len())
            .filter(|it| self.volumes[*it].exists)
            .collect();
        for &number in &numbers {
            let (volume, mut known) = (&self.volumes[number], KnownVolume::default());
            (known.created_at, known.released_at) = (Some(volume.created_at), volume.released_at);
            known.claimed_at = self.present.filter(|it| it.0 == number).map(|it| it.1);
            (known.is_present, known.is_last) =
                (known.claimed_at.is_some(), self.last == Some(number));
            known.has_unsaved_records = volume.is_named;
            evidence.volumes.push(known);
        }
        if self.is_archive_foreign {
            archive.ownership = Ownership::Foreign;
        }
        archive.until = Some(self.saved.1);
        archive.reached_at = archive.until.filter(|_| !self.is_archive_foreign);
        archive.losses = self.protected.iter().map(|it| it.loss).collect();
        evidence.archives.push(archive);
        (evidence, numbers)
    }

    /// The records that a copy really has. A `Source::Volume` has the number of the volume here.
    pub fn records(&self, source: Source) -> Records {
        match source {
            Source::Volume(number) => self.volumes[number].records,
            Source::BeforeLoss(_, until) => {
                let protected = self.protected.iter().find(|it| it.loss.until == until);
                protected.map_or(self.saved.0, |it| it.records)
            }
            Source::Newest(_) => self.saved.0,
        }
    }
}
