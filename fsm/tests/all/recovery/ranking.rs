//! The order of the copies, in all histories of a few losses, recoveries and confirmations.
//!
//! Which of two copies is better is a person's choice, unless one has all records of the other. So only that is judged.

use chrono::{DateTime, TimeDelta, Utc};
use rivven_fsm::recovery::{Evidence, KnownArchive, KnownVolume, Loss, Ownership, Source, rank};

use super::history::{Event, History};
use crate::depth;

/// The ranking of a history, in which a `Source::Volume` has the number of the history's volume.
struct Ranked<'a> {
    history: &'a History,
    copies: Vec<Source>,
    is_decided: bool,
}

impl<'a> Ranked<'a> {
    fn new(history: &'a History) -> Self {
        let (evidence, numbers) = history.evidence();
        let ranking = rank(&evidence);
        let renumber = |source| match source {
            Source::Volume(index) => Source::Volume(numbers[index]),
            state => state,
        };
        Self {
            history,
            copies: ranking.copies.into_iter().map(renumber).collect(),
            is_decided: ranking.is_decided,
        }
    }

    fn place(&self, source: Source) -> Option<usize> {
        self.copies.iter().position(|it| *it == source)
    }

    /// Whether a later copy has all records of this one, and more.
    fn is_outdone(&self, place: usize) -> bool {
        let mut records = self.copies[place..]
            .iter()
            .map(|it| self.history.records(*it));
        let own = records.next().unwrap_or_default();
        records.any(|other| own & !other == 0 && own != other)
    }

    #[track_caller]
    fn assert(&self, holds: bool, rule: &str) {
        assert!(
            holds,
            "{rule}: {:?} has {:?}",
            self.history.events, self.copies
        );
    }

    fn check(&self) {
        let history = self.history;
        if self.is_decided || !history.is_ambiguous() {
            self.assert(!self.is_outdone(0), "no copy contains the first");
        }
        let newest = self.place(Source::Newest(0));
        // The volume from before the first loss is the only one that is known to lack nothing older.
        let before_loss = history
            .protected
            .first()
            .map(|it| (it.volume, it.loss.noticed_at));
        let before_loss = before_loss.filter(|(volume, noticed_at)| {
            let released_at = history.volumes[*volume].released_at;
            released_at.is_some() && released_at < *noticed_at
        });
        let before_rebuild = history
            .volumes
            .iter()
            .position(|it| it.is_named && it.released_at.is_some());
        let before_rebuild = before_rebuild.filter(|_| history.protected.is_empty());
        for volume in before_loss.map(|it| it.0).into_iter().chain(before_rebuild) {
            self.assert(
                self.place(Source::Volume(volume)) < newest,
                "a later state is below the volume from before a loss",
            );
        }
        if let (Some(Event::ReturnedToStart), Some((present, _))) =
            (history.events.last(), history.present)
        {
            self.assert(
                self.copies[0] == Source::Volume(present),
                "the present volume is first after a return",
            );
        }
    }
}

#[test]
fn no_copy_contains_the_first_wherever_the_evidence_can_show_that() {
    // At least three events, and one more that needs a recovery.
    let longest = depth::size(4, 5, 5);
    let mut open = vec![History::new(true), History::new(false)];
    let (mut all, mut judged, mut decided) = (0, 0, 0);
    while let Some(history) = open.pop() {
        let ranked = Ranked::new(&history);
        ranked.check();
        all += 1;
        judged += usize::from(!history.is_ambiguous());
        decided += usize::from(ranked.is_decided);
        if history.events.len() < longest {
            open.extend(
                history
                    .possible_events()
                    .into_iter()
                    .map(|it| history.after(it)),
            );
        }
    }
    println!("of {all} histories, {judged} are judged, and {decided} have a most complete copy");
    assert!(judged * 4 > all * 3 && decided * 10 > all);
}

#[test]
fn the_leftovers_of_earlier_recoveries_do_not_hide_the_most_complete_copy() {
    use Event as E;
    let [lost, gone] = [true, false].map(|keeps_volume| E::ClaimLost { keeps_volume });
    let [retained, deleted] =
        [true, false].map(|keeps_volume| E::NamespaceDeleted { keeps_volume });
    let (rebuilt, automatic) = (
        E::Rebuilt(None),
        E::RebuiltAutomatically { keeps_volume: true },
    );
    // The events, the first copy, and whether it is called the most complete.
    #[rustfmt::skip]
    let cases: [(&[E], Source, bool); 8] = [
        (&[lost], Source::Volume(0), true),
        (&[rebuilt, E::ConfirmedAll, gone], Source::Newest(0), true),
        (&[rebuilt, E::ConfirmedAll, deleted], Source::Newest(0), true),
        (&[rebuilt, E::ConfirmedAll, retained], Source::Volume(1), true),
        (&[rebuilt, E::ConfirmedAll, E::Switched(0)], Source::Volume(1), true),
        (&[automatic, gone], Source::Volume(0), false),
        (&[E::Emptied, E::Rebuilt(Some(0)), gone], Source::Newest(0), false),
        (&[E::StartedEmpty { keeps_volume: true }, E::Switched(0)], Source::Volume(0), false),
    ];
    for (events, first, is_decided) in cases {
        let history = events
            .iter()
            .fold(History::new(true), |it, event| it.after(*event));
        let ranked = Ranked::new(&history);
        assert_eq!(
            (ranked.copies[0], ranked.is_decided),
            (first, is_decided),
            "{events:?}"
        );
    }
}

fn at(seconds: i64) -> DateTime<Utc> {
    DateTime::UNIX_EPOCH + TimeDelta::seconds(seconds)
}

/// A volume that was created at this time, and is present unless it was released.
fn volume(created_at: i64, released_at: Option<i64>) -> KnownVolume {
    let mut volume = KnownVolume::default();
    (volume.created_at, volume.released_at) = (Some(at(created_at)), released_at.map(at));
    (volume.is_present, volume.is_last) = (released_at.is_none(), released_at.is_none());
    volume
}

fn archive(until: i64, losses: &[(i64, Option<i64>)]) -> KnownArchive {
    let mut archive = KnownArchive::default();
    (archive.until, archive.reached_at) = (Some(at(until)), Some(at(until)));
    let losses = losses
        .iter()
        .map(|(until, noticed)| Loss::new(at(*until), noticed.map(at)));
    archive.losses = losses.collect();
    archive
}

#[test]
fn the_volume_of_an_earlier_cluster_that_a_person_has_taken_by_mistake_is_below_the_archive() {
    // The second volume is that of the empty start. It was released between the last state and the report of its loss.
    let mut evidence = Evidence {
        created_at: Some(at(50)),
        volumes: vec![volume(0, None), volume(0, Some(60))],
        ..Evidence::default()
    };
    evidence.volumes[0].claimed_at = Some(at(61));
    evidence.archives = vec![archive(70, &[(40, Some(70))])];
    assert_eq!(rank(&evidence).copies[0], Source::BeforeLoss(0, at(40)));
}

#[test]
fn a_volume_that_the_archive_refuses_is_below_the_rebuilt_one() {
    let mut evidence = Evidence {
        volumes: vec![volume(0, None), volume(20, Some(41))],
        archives: vec![archive(40, &[])],
        ..Evidence::default()
    };
    evidence.archives[0].refuses_old_volume = true;
    let expected = [Source::Volume(1), Source::Newest(0), Source::Volume(0)];
    assert_eq!(rank(&evidence).copies, expected);
    // The report of a scheduled backup outlasts the return to the rebuilt volume.
    evidence.volumes = vec![volume(20, None), volume(0, Some(50))];
    assert_eq!(rank(&evidence).copies[0], Source::Volume(0));
}

#[test]
fn the_state_of_a_cluster_that_has_taken_the_archive_comes_last() {
    let mut evidence = Evidence {
        volumes: vec![volume(10, None), volume(0, Some(10))],
        archives: vec![archive(90, &[(40, Some(50))])],
        ..Evidence::default()
    };
    evidence.archives[0].ownership = Ownership::of(true, Some(at(30)), Some(at(0)));
    let expected = [
        Source::Volume(0),
        Source::BeforeLoss(0, at(40)),
        Source::Volume(1),
        Source::Newest(0),
    ];
    assert_eq!(rank(&evidence).copies, expected);
}

#[test]
fn nothing_is_called_the_most_complete_while_a_time_is_unknown() {
    let evidence = Evidence {
        volumes: vec![volume(0, Some(10))],
        archives: vec![archive(40, &[])],
        ..Evidence::default()
    };
    assert!(rank(&evidence).is_decided);
    let (mut of_volume, mut of_archive) = (evidence.clone(), evidence);
    (
        of_volume.volumes[0].released_at,
        of_archive.archives[0].until,
    ) = (None, None);
    assert!(!rank(&of_volume).is_decided && !rank(&of_archive).is_decided);
}

#[test]
fn an_empty_broker_is_offered_the_last_state_before_its_loss() {
    // What it shows, the reported losses, when the backup reached a broker, the offered times, and the best one.
    type Case = (&'static str, &'static [i64], i64, &'static [i64], i64);
    let cases: [Case; 6] = [
        ("the backup reports nothing", &[], 60, &[50], 50),
        ("it knows only an earlier loss", &[10], 49, &[10, 50], 50),
        ("it knows a better time", &[10, 40], 50, &[10, 40], 40),
        ("it knows the same time", &[10, 50], 60, &[10, 50], 50),
        (
            "the empty broker was lost too",
            &[40, 70],
            80,
            &[40, 70],
            40,
        ),
        ("its clock is ahead", &[51, 70], 80, &[51, 70], 51),
    ];
    for (case, reported, reached_at, times, best) in cases {
        // Up to 0.1.5, no backup has said when it noticed a loss.
        let losses: Vec<_> = reported.iter().map(|it| (*it, None)).collect();
        let mut evidence = Evidence::default();
        // An earlier recovery does not end this loss.
        (evidence.lost_at, evidence.rebuilt_at) = (Some(at(50)), Some(at(20)));
        evidence.archives = vec![archive(reached_at, &losses)];
        let offered = evidence.archives[0].all_losses(evidence.lost_at);
        assert!(
            offered
                .iter()
                .map(|it| it.until)
                .eq(times.iter().copied().map(at)),
            "{case}"
        );
        assert_eq!(
            rank(&evidence).copies[0],
            Source::BeforeLoss(0, at(best)),
            "{case}"
        );
    }
}

#[test]
fn nothing_is_called_the_most_complete_after_a_loss_that_only_the_backup_knows() {
    let evidence = Evidence {
        volumes: vec![volume(0, None)],
        archives: vec![archive(70, &[(40, Some(50))])],
        ..Evidence::default()
    };
    assert!(!rank(&evidence).is_decided);
}
