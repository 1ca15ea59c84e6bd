//! Decides which restore points expire, and which files the others need.
//!
//! Whether a point stays depends only on the later ones. So each is read once, the newest first, and
//! only fingerprints of its files stay in memory.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use anyhow::{Context, Result};
use chrono::{DateTime, Duration, Utc};
use futures::StreamExt;

use super::keep::{Keep, is_within};
use crate::archive::damage::{Mark, Marks};
use crate::archive::generations::Generations;
use crate::archive::journal::{Entry, Folders, Stamp};
use crate::archive::manifest::{Manifest, Notes};
use crate::archive::missed::Findings;
use crate::archive::superseded::Superseded;
use crate::archive::{
    Archive, Damaged, Fingerprint, Versions, intact, parse_full_path, path, point_path,
};
use crate::format::point::is_of_later_release;
use crate::state::loss::Markers;

/// So long after an archive got its owner, even a monthly schedule has noted its retention in it.
const ALL_SCHEDULES_KNOWN: Duration = Duration::days(32);

#[derive(Clone, Copy)]
pub(super) struct Policy<'a> {
    pub keep: Keep,
    pub backup: Option<&'a str>,
    pub is_scheduled: bool,
}

pub(super) struct Expiry {
    /// Restore points, the newest first.
    pub kept: Vec<String>,
    pub expired: Vec<String>,
    /// Those of the expired ones that are damaged, and whose loss a person has confirmed.
    pub given_up: BTreeSet<String>,
    /// The last step of the schedule's oldest restore point, and that of its oldest kept one.
    pub journal: (Stamp, Stamp),
    pub other_schedules: BTreeSet<String>,
    pub markers: Markers,
    pub marks: Marks,
    /// The files that exist, and are not known to be damaged.
    usable: HashSet<Fingerprint>,
    /// The files of kept restore points, with the paths of the damaged ones.
    needed: HashSet<Fingerprint>,
    needed_damaged: HashSet<String>,
    /// The files of expired ones.
    pub released: HashSet<Fingerprint>,
    /// The restore points whose files are in `needed`.
    spared: Versions,
}

impl Expiry {
    /// `names` must be from the archive's last listing.
    pub async fn decide(
        archive: &Archive,
        folders: &Folders<'_>,
        policy: Policy<'_>,
        mut names: Vec<String>,
    ) -> Result<Self> {
        let versions = archive.versions().await;
        let mut expiry = Self::new(archive).await?;
        let mut later = Later::new(archive).await?;
        let (mut oldest, mut oldest_kept) = (Stamp::MAX, None::<Stamp>);
        names.reverse();
        let mut manifests = Manifest::read_all(archive, names).await;
        while let Some((name, read)) = manifests.next().await {
            let read = match read {
                Err(error) if !error.is::<Damaged>() => return Err(error),
                read => read,
            };
            if read.is_err() && expiry.is_given_up(archive, &name).await? {
                expiry.given_up.insert(name.clone());
                expiry.expired.push(name);
                continue;
            }
            let manifest = read.as_ref().ok();
            let other = notes(manifest).filter(|it| it.backup.as_deref() != policy.backup);
            let stays = if let Some(notes) = other {
                expiry.other_schedules.extend(notes.backup.clone());
                true
            } else {
                let stays = expiry
                    .keeps(archive, folders, policy, (&name, manifest), &mut later)
                    .await?;
                oldest = oldest.min(last_step(manifest));
                if stays {
                    oldest_kept = oldest_kept.into_iter().chain([last_step(manifest)]).min();
                }
                stays
            };
            let manifest = if stays {
                let manifest = expiry.spare(archive, &versions, &name, read).await;
                if manifest.as_ref().is_err_and(anyhow::Error::is::<Damaged>) {
                    // The next run then reports it, without waiting for its turn in the check. A full store refuses that.
                    let _ = expiry
                        .marks
                        .add(archive, &point_path(&name), Mark::Found)
                        .await;
                }
                expiry.kept.push(name);
                manifest.context("nothing was deleted, because the files that restore points need are unknown: put an intact copy of that file back, or give it up by confirming its loss when a backup has reported it, or by deleting it")?
            } else {
                expiry
                    .released
                    .extend(read.iter().flat_map(Manifest::fingerprints));
                expiry.expired.push(name);
                read.ok()
            };
            later.add(manifest);
        }
        expiry.journal = oldest_kept.map_or((0, 0), |kept| (oldest, kept));
        expiry
            .spare_new_points(archive, &expiry.expired.iter().cloned().collect())
            .await?;
        Ok(expiry)
    }

    async fn new(archive: &Archive) -> Result<Self> {
        let (marks, mut usable) = (Marks::list(archive).await?, HashSet::new());
        archive
            .for_each_file(|of, epoch, stored| {
                if marks.of_file(of, epoch, &stored.file).is_none() {
                    usable.insert(Fingerprint::of(of, epoch, &stored.file));
                }
            })
            .await?;
        Ok(Self {
            kept: Vec::new(),
            expired: Vec::new(),
            given_up: BTreeSet::new(),
            journal: (0, 0),
            other_schedules: BTreeSet::new(),
            markers: Markers::read(archive).await?,
            marks,
            usable,
            needed: HashSet::new(),
            needed_damaged: HashSet::new(),
            released: HashSet::new(),
            spared: Versions::new(),
        })
    }

    /// Whether a person has confirmed the loss of a damaged restore point.
    async fn is_given_up(&self, archive: &Archive, name: &str) -> Result<bool> {
        let path = point_path(name);
        if self.marks.get(&path) != Some(Mark::Reported) || self.markers.protects(name) {
            return Ok(false);
        }
        let mut is_open = false;
        let findings = Findings::list(archive).await?;
        findings
            .for_each(DateTime::<Utc>::MAX_UTC, |_, missed| {
                is_open |= missed.damage.is_some_and(|it| it.starts_with(&path));
            })
            .await?;
        Ok(!is_open
            && intact(archive.get(&path).await)?.is_some_and(|file| !is_of_later_release(&file)))
    }

    /// Decides on a restore point that may be this schedule's. Without a manifest, it is damaged.
    async fn keeps(
        &self,
        archive: &Archive,
        folders: &Folders<'_>,
        policy: Policy<'_>,
        (name, manifest): (&str, Option<&Manifest>),
        later: &mut Later,
    ) -> Result<bool> {
        let is_recent = later.retains(policy, name, notes(manifest));
        let is_protected = self.markers.protects(name)
            || !is_recent
                && self
                    .markers
                    .detect(archive, name, manifest, later.next_intact.as_ref())
                    .await?;
        // Records that only the journal has, such as those of a deleted topic, need the point before.
        let is_base = match later.next_kept.filter(|_| !is_recent) {
            Some(next) => {
                let span = last_step(manifest).saturating_add(1)..=next;
                !folders
                    .list(|_| span.clone(), Entry::has_records)
                    .await?
                    .is_empty()
            }
            None => false,
        };
        later.next_kept = is_recent.then(|| last_step(manifest));
        // If files of it are missing, an older one has the last copy of their records.
        later.has_whole &= !is_protected;
        let is_first_whole = !later.has_whole
            && manifest.is_some_and(|it| it.fingerprints().all(|file| self.usable.contains(&file)));
        let may_be_whole = is_first_whole || !later.has_whole && manifest.is_none();
        later.has_whole |= is_first_whole;
        Ok(is_recent
            || is_protected
            || is_base
            || may_be_whole
            || manifest.is_some_and(|it| self.is_last_with_damage(it, later.has_open_finding)))
    }

    /// Whether no later restore point names one of its unrepaired files. Until a person has confirmed
    /// that loss, they can still put the file back, or retrieve it from cold storage.
    fn is_last_with_damage(&self, manifest: &Manifest, has_open_finding: bool) -> bool {
        manifest.files().any(|(of, epoch, file)| {
            let mark = self.marks.of_file(of, epoch, file);
            let is_open =
                mark == Some(Mark::Found) || mark == Some(Mark::Reported) && has_open_finding;
            is_open && !self.needed.contains(&Fingerprint::of(of, epoch, file))
        })
    }

    /// Notes the files of a restore point as needed.
    async fn spare(
        &mut self,
        archive: &Archive,
        versions: &Versions,
        name: &String,
        read: Result<Manifest>,
    ) -> Result<Option<Manifest>> {
        let manifest = match read {
            // A concurrent run has pruned it.
            Err(error) if error.is::<Damaged>() && !archive.points().await?.contains(name) => {
                return Ok(None);
            }
            read => read?,
        };
        for (of, epoch, file) in manifest.files() {
            self.needed.insert(Fingerprint::of(of, epoch, file));
            if self.marks.of_file(of, epoch, file).is_some() {
                self.needed_damaged.insert(path(of, epoch, file));
            }
        }
        self.spared.extend(
            versions
                .get(name)
                .map(|version| (name.clone(), version.clone())),
        );
        Ok(Some(manifest))
    }

    /// Also notes the files of superseded restore points, and of those that were written meanwhile.
    pub async fn spare_new_points(
        &mut self,
        archive: &Archive,
        except: &BTreeSet<String>,
    ) -> Result<()> {
        let late = Superseded::list(archive).await?.into_values();
        let mut names: Vec<_> = late.flat_map(|late| late.points).collect();
        names.extend(archive.points().await?);
        // By version, because a new restore point may have the name of one that was pruned meanwhile.
        let versions = archive.versions().await;
        names.retain(|name| !except.contains(name) && self.spared.get(name) != versions.get(name));
        let mut manifests = Manifest::read_all(archive, names).await;
        while let Some((name, read)) = manifests.next().await {
            self.spare(archive, &versions, &name, read).await?;
        }
        Ok(())
    }

    /// A replacement is needed by the restore points that name the damaged file, but not the other way round.
    pub fn needs(&self, path: &str, fingerprint: Fingerprint) -> bool {
        match self.marks.get(path) {
            Some(_) if self.usable.contains(&fingerprint) => self.needed_damaged.contains(path),
            _ => self.needed.contains(&fingerprint),
        }
    }

    /// Whether a file may be younger than the expired restore points: that of a killed run, or a replacement.
    pub fn may_be_young(&self, fingerprint: Fingerprint) -> bool {
        let mut damaged = self.marks.paths().filter_map(|path| parse_full_path(path));
        !self.released.contains(&fingerprint)
            || damaged.any(|(of, epoch, file)| Fingerprint::of(of, epoch, &file) == fingerprint)
    }

    pub fn has_unneeded_files(&self) -> bool {
        !self.usable.is_subset(&self.needed)
    }
}

/// `None`: the point's schedule is unknown, because it has no notes or is damaged.
fn notes(manifest: Option<&Manifest>) -> Option<&Notes> {
    manifest.filter(|it| !it.legacy).map(|it| &it.notes)
}

fn last_step(manifest: Option<&Manifest>) -> Stamp {
    manifest.map_or(0, |it| it.notes.journal)
}

/// What is known of the time after a restore point.
#[derive(Default)]
struct Later {
    /// How many later points count for each schedule, and how many may be of any.
    counts: BTreeMap<Option<String>, usize>,
    unknown: usize,
    /// The newest retention of each schedule.
    retentions: BTreeMap<Option<String>, Keep>,
    knows_all_schedules: bool,
    next_intact: Option<Manifest>,
    /// How far the journal was at the schedule's next restore point, if the retention keeps that one.
    next_kept: Option<Stamp>,
    /// A kept point has all its files, and no loss lies in between.
    has_whole: bool,
    has_open_finding: bool,
}

impl Later {
    async fn new(archive: &Archive) -> Result<Self> {
        let owned_since = Generations::list(archive).await?.owned_since();
        Ok(Self {
            knows_all_schedules: owned_since
                .is_some_and(|since| Utc::now() - since > ALL_SCHEDULES_KNOWN),
            has_open_finding: Findings::list(archive).await?.any_is_open(),
            ..Self::default()
        })
    }

    fn add(&mut self, manifest: Option<Manifest>) {
        if let Some(notes) = notes(manifest.as_ref()) {
            // Each attempt of a failing Job writes a restore point, and so does a repair. These must not
            // displace those of earlier runs.
            let counts = !notes.failed && !notes.follows_repair;
            *self.counts.entry(notes.backup.clone()).or_default() += usize::from(counts);
            if notes.broker.is_some() {
                let keep = Keep {
                    keep_last: notes.keep_last,
                    keep_days: notes.keep_days,
                };
                self.retentions.entry(notes.backup.clone()).or_insert(keep);
            }
        } else {
            self.unknown += 1;
        }
        self.next_intact = manifest.or(self.next_intact.take());
    }

    /// Whether the retention keeps the restore point before these.
    fn retains(&self, policy: Policy<'_>, name: &str, notes: Option<&Notes>) -> bool {
        let kept_by = |backup: &Option<String>, keep: &Keep| {
            keep.keeps(name, self.unknown + self.counts.get(backup).unwrap_or(&0))
        };
        if kept_by(&policy.backup.map(str::to_owned), &policy.keep) {
            return true;
        }
        if let Some(notes) = notes {
            // Schedules without names cannot be told apart, so each respects the days of the others.
            return policy.is_scheduled
                && policy.backup.is_none()
                && is_within(notes.keep_days, name);
        }
        // It may be any schedule's, so all must agree, each by its newest retention.
        let is_wanted = self
            .retentions
            .iter()
            .any(|(backup, keep)| kept_by(backup, keep));
        policy.is_scheduled && (is_wanted || policy.backup.is_some() && !self.knows_all_schedules)
    }
}
