//! Fault: compaction removes a tombstone at once, so a group that has not read it yet keeps the deleted value.
//!
//! So compaction waits while an active group is behind the closed segments. The broker does not date commits,
//! and compacts a minute after its start, so the times are kept on the volume.
//!
//! Bound: [`MAX_COMMITS`] pairs of topic and group, and a wait for each compacted topic.

use std::collections::{BTreeMap, HashMap};
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Result, bail};
use parking_lot::Mutex;
use rivven_protocol::{Request, Response};
use serde::{Deserialize, Serialize};
use tokio::task::spawn_blocking;

use super::policies::Policies;
use crate::upstream::Upstream;
use crate::workarounds::clock::{Millis, now};
use crate::workarounds::volume::TopicFiles;
use crate::{files, log};

const FILE: &str = "compaction-waits.json";
const MINUTE: Millis = 60_000;
/// How long a group counts as active after a commit, and how long compaction waits at most.
const DAY: Millis = 24 * 60 * MINUTE;
/// A wait is over once compaction was allowed for so long. The broker compacts every five minutes.
const TURN: Millis = 10 * MINUTE;
/// A group that keeps committing changes the file only once in this time.
const SAVED_PRECISION: Millis = 10 * MINUTE;
const SAVE_INTERVAL: Duration = Duration::from_secs(2);
const MAX_COMMITS: usize = 20_000;

pub(crate) struct Waits {
    file: PathBuf,
    state: Mutex<State>,
}

#[derive(Default, Serialize, Deserialize)]
struct State {
    /// By topic and group. Topics that are not compacted count too, because a new pod does not know yet which are.
    commits: BTreeMap<String, BTreeMap<String, Commit>>,
    /// By topic.
    waits: BTreeMap<String, Wait>,
    /// The number of `commits`.
    #[serde(skip)]
    count: usize,
    #[serde(skip)]
    is_unsaved: bool,
}

#[derive(Serialize, Deserialize)]
struct Commit {
    at: Millis,
    /// Set when the group was found to be past the closed segments, so that the broker is not asked in every round.
    #[serde(skip)]
    caught_up: Option<Moment>,
}

/// The time of a group's last commit, and the sum of the offsets at which the closed segments end.
type Moment = (Millis, u64);

#[derive(Default, Serialize, Deserialize)]
struct Wait {
    since: Millis,
    /// How long compaction has been allowed since then, in all.
    #[serde(skip)]
    allowed: Millis,
    /// The time of the last round, if that allowed compaction.
    #[serde(skip)]
    allowed_at: Option<Millis>,
}

impl Waits {
    /// `folder` is on the broker's volume. Without a readable file, groups count from their next commit on.
    pub(super) fn load(folder: &Path) -> Self {
        let file = folder.join(FILE);
        let read = || match fs::read(&file) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(State::default()),
            content => anyhow::Ok(serde_json::from_slice(&content?)?),
        };
        let mut state = read().unwrap_or_else(|error| {
            let file = file.display();
            tracing::warn!("compaction waits only for groups that commit from now on, because {file} cannot be read: {error}");
            State::default()
        });
        state.expire(now(), |_| true);
        Self {
            file,
            state: state.into(),
        }
    }

    pub(crate) fn note_commit(&self, topic: &str, group: &str) {
        self.state.lock().note_commit(topic, group, now());
    }

    /// Call this with each new connection, because a killed broker forgets its last commits.
    pub(super) fn forget_positions(&self) {
        let mut state = self.state.lock();
        for commit in state.commits.values_mut().flat_map(BTreeMap::values_mut) {
            commit.caught_up = None;
        }
    }

    /// Returns an active group that has not read all closed segments of the topic.
    pub(super) async fn lagging_group(
        &self,
        topic: &str,
        files: &TopicFiles,
        broker: &mut Upstream,
    ) -> Result<Option<String>> {
        let with_closed = files.partitions.iter().filter(|it| it.segments.len() > 1);
        let ends: HashMap<_, _> = with_closed
            .filter_map(|it| Some((it.number, it.segments.last()?.base)))
            .collect();
        if ends.is_empty() {
            return Ok(None);
        }
        let sum = ends.values().copied().fold(0, u64::wrapping_add);
        let unchecked = self.state.lock().unchecked(topic, sum);
        for (group, moment) in unchecked {
            let is_behind =
                |(partition, offset)| ends.get(&partition).is_some_and(|end| offset < *end);
            if offsets(&group, topic, broker)
                .await?
                .into_iter()
                .any(is_behind)
            {
                return Ok(Some(group));
            }
            if let Some(commit) = self.state.lock().commit(topic, &group) {
                commit.caught_up = Some(moment);
            }
        }
        Ok(None)
    }

    /// Whether the topic's compaction waits in this round.
    pub(super) fn decide(&self, topic: &str, has_lagging_group: bool) -> bool {
        self.state.lock().decide(topic, has_lagging_group, now())
    }

    /// Forgets what is too old, and saves the rest. Never returns.
    pub(super) async fn maintain(&self, policies: &Policies) {
        loop {
            tokio::time::sleep(SAVE_INTERVAL).await;
            self.state.lock().expire(now(), |topic| policies.has(topic));
            let is_unsaved = std::mem::take(&mut self.state.lock().is_unsaved);
            if is_unsaved && let Err(error) = self.save().await {
                self.state.lock().is_unsaved = true;
                log::limited(format_args!(
                    "compaction may not wait for lagging groups after a restart, because {} cannot be written: {error}",
                    self.file.display()
                ));
                tokio::time::sleep(Duration::from_mins(1)).await;
            }
        }
    }

    async fn save(&self) -> Result<()> {
        let (file, content) = (self.file.clone(), serde_json::to_vec(&*self.state.lock())?);
        spawn_blocking(move || files::replace_synced(&file, &content)).await?
    }
}

impl State {
    fn commit(&mut self, topic: &str, group: &str) -> Option<&mut Commit> {
        self.commits.get_mut(topic)?.get_mut(group)
    }

    fn note_commit(&mut self, topic: &str, group: &str, now: Millis) {
        let commit = Commit {
            at: now,
            caught_up: None,
        };
        if let Some(known) = self.commit(topic, group) {
            let before = std::mem::replace(known, commit).at;
            self.is_unsaved |= before / SAVED_PRECISION != now / SAVED_PRECISION;
        } else if self.count < MAX_COMMITS {
            let groups = self.commits.entry(topic.to_owned()).or_default();
            groups.insert(group.to_owned(), commit);
            self.count += 1;
            self.is_unsaved = true;
        }
    }

    /// The topic's groups that are not known to be past the closed segments.
    fn unchecked(&self, topic: &str, sum_of_ends: u64) -> Vec<(String, Moment)> {
        let groups = self.commits.get(topic).into_iter().flatten();
        groups
            .filter(|(_, it)| it.caught_up != Some((it.at, sum_of_ends)))
            .map(|(group, it)| (group.clone(), (it.at, sum_of_ends)))
            .collect()
    }

    /// A group that catches up for a moment does not end the wait, or it could delay compaction forever.
    fn decide(&mut self, topic: &str, has_lagging_group: bool, now: Millis) -> bool {
        if has_lagging_group && !self.waits.contains_key(topic) {
            self.waits.entry(topic.to_owned()).or_default().since = now;
            self.is_unsaved = true;
        }
        let Some(wait) = self.waits.get_mut(topic) else {
            return false;
        };
        if has_lagging_group && now.saturating_sub(wait.since) < DAY {
            wait.allowed_at = None;
            return true;
        }
        let before = wait.allowed_at.replace(now);
        wait.allowed += before.map_or(0, |before| (now - before).max(0));
        if wait.allowed >= TURN {
            self.waits.remove(topic);
            self.is_unsaved = true;
        }
        false
    }

    /// Also takes times in the future for the present, so that a wrong clock prolongs no wait.
    fn expire(&mut self, now: Millis, is_compacted: impl Fn(&str) -> bool) {
        let is_full = self.count >= MAX_COMMITS;
        self.commits.retain(|topic, groups| {
            groups.retain(|_, commit| {
                commit.at = commit.at.min(now);
                now.saturating_sub(commit.at) < DAY
            });
            !groups.is_empty() && (!is_full || is_compacted(topic))
        });
        self.count = self.commits.values().map(BTreeMap::len).sum();
        self.waits.retain(|topic, wait| {
            wait.since = wait.since.min(now);
            self.commits.contains_key(topic)
        });
    }
}

/// Returns the group's committed offsets in the topic, by partition.
async fn offsets(group: &str, topic: &str, broker: &mut Upstream) -> Result<HashMap<u32, u64>> {
    let consumer_group = group.to_owned();
    match broker
        .insist(&Request::DescribeGroup { consumer_group })
        .await?
    {
        Response::GroupDescription { mut offsets, .. } => {
            Ok(offsets.remove(topic).unwrap_or_default())
        }
        // The group was deleted.
        Response::Error { .. } => Ok(HashMap::new()),
        other => bail!("the broker does not describe a group: {other:?}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the minutes of two days in which compaction is allowed.
    fn allowed(is_lagging: impl Fn(Millis) -> bool) -> Vec<Millis> {
        let mut state = State::default();
        let minutes = 0..2 * DAY / MINUTE;
        minutes
            .filter(|it| !state.decide("prices", is_lagging(*it), it * MINUTE))
            .collect()
    }

    #[test]
    fn a_group_that_never_catches_up_delays_compaction_by_a_day_at_a_time() {
        assert_eq!(allowed(|_| true), (1440..=1450).collect::<Vec<_>>());
    }

    #[test]
    fn catching_up_for_a_moment_does_not_prolong_the_wait() {
        let allowed = allowed(|minute| minute % 100 != 99);
        assert!(
            (1440..1449).all(|minute| allowed.contains(&minute)),
            "{allowed:?}"
        );
    }

    #[test]
    fn a_wait_that_follows_a_turn_of_compaction_gets_a_whole_day() {
        let allowed = allowed(|minute| !(10..30).contains(&minute));
        assert_eq!(allowed, (10..30).chain(1470..=1480).collect::<Vec<_>>());
    }

    #[test]
    fn a_group_counts_for_a_day_after_its_commit_even_if_the_clock_was_wrong() {
        let mut state = State::default();
        state.note_commit("prices", "early", 0);
        state.note_commit("prices", "future", 100 * DAY);
        for (now, groups) in [(1, 2), (DAY, 1), (DAY + 1, 0)] {
            state.expire(now, |_| true);
            assert_eq!(state.unchecked("prices", 0).len(), groups);
        }
    }

    #[test]
    fn the_groups_of_other_topics_make_room_for_those_of_compacted_ones() {
        let mut state = State::default();
        state.note_commit("prices", "old", 0);
        for number in 0..2 * MAX_COMMITS {
            state.note_commit("orders", &number.to_string(), 0);
        }
        assert_eq!(state.unchecked("orders", 0).len(), MAX_COMMITS - 1);
        state.expire(0, |topic| topic == "prices");
        state.note_commit("prices", "new", 0);
        assert_eq!(state.unchecked("prices", 0).len(), 2);
    }
}
