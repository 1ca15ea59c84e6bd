//! One replica of a partition: its log, its role, and the rules of replication.
//!
//! A record is acknowledged when it is below the high watermark, the lowest log end of all in-sync
//! replicas. A deposed leader cannot raise the watermark alone: it waits for at least the real in-sync
//! set, whose members have the new leader's epoch and no longer fetch with the old epoch.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io;
use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

use super::log::{Log, Record};
use crate::metadata::command::{Command, PartitionId};
use crate::metadata::state::Partition;

/// A key and a value.
type Entry = (Option<Vec<u8>>, Vec<u8>);

/// Why a replica refuses a request.
#[derive(Debug)]
pub(crate) enum Refusal {
    /// The replica is not the leader, or not in this epoch.
    NotLeader,
    /// The number of in-sync replicas, and the number required.
    NotEnoughReplicas(usize, usize),
    /// A disk operation failed.
    Disk(io::Error),
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotLeader => write!(f, "it does not lead, or not in this epoch"),
            Self::NotEnoughReplicas(have, need) => {
                write!(f, "{have} in-sync replicas, {need} are needed")
            }
            Self::Disk(error) => write!(f, "{error}"),
        }
    }
}

impl std::error::Error for Refusal {}

impl From<io::Error> for Refusal {
    fn from(error: io::Error) -> Self {
        Self::Disk(error)
    }
}

/// A follower's fetch request.
pub(super) struct Fetch<'a> {
    pub(super) node: &'a str,
    pub(super) epoch: u64,
    /// The version of the partition's metadata that the follower has applied.
    pub(super) version: u64,
    /// All records before this offset are on the follower's disk.
    pub(super) offset: u64,
}

/// What a leader knows of a follower.
struct Progress {
    end: u64,
    version: u64,
    /// When the follower was last caught up.
    caught_up: Instant,
    fetched: Instant,
    /// The leader's log end at the follower's last fetch.
    end_then: u64,
}

struct Leader {
    epoch: u64,
    /// The log end when the epoch began. A high watermark below it may be out of date.
    epoch_start: u64,
    /// The partition's state, from the cluster metadata.
    metadata: Partition,
    min_isr: usize,
    /// A proposed in-sync set, and the version it was proposed for. Until a newer version is applied,
    /// the proposal may already have been committed.
    proposed: Option<(u64, BTreeSet<String>)>,
    followers: BTreeMap<String, Progress>,
}

enum Role {
    Idle,
    Follower,
    Leader(Leader),
}

struct State {
    log: Log,
    role: Role,
    epoch: u64,
    version: u64,
    high_watermark: u64,
    /// Records before this offset are hidden from clients.
    hidden: u64,
}

pub(crate) struct Replica {
    id: PartitionId,
    me: String,
    state: Mutex<State>,
    changed: watch::Sender<()>,
}

impl Replica {
    pub(super) fn open(id: PartitionId, me: &str, path: &Path) -> io::Result<Self> {
        let log = Log::open(path)?;
        let state = State {
            log,
            role: Role::Idle,
            epoch: 0,
            version: 0,
            high_watermark: 0,
            hidden: 0,
        };
        Ok(Self {
            id,
            me: me.to_owned(),
            state: Mutex::new(state),
            changed: watch::Sender::new(()),
        })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Signals each change of the log, the high watermark or the role.
    pub(super) fn watch(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }

    /// Takes the role that the metadata assign.
    pub(super) fn apply(&self, partition: &Partition, min_isr: usize) {
        let mut state = self.state();
        let state = &mut *state;
        state.version = partition.version;
        let leads = partition.leader.as_deref() == Some(&self.me);
        match &mut state.role {
            Role::Leader(leader) if leads && state.epoch == partition.leader_epoch => {
                if leader
                    .proposed
                    .as_ref()
                    .is_some_and(|(version, _)| *version < partition.version)
                {
                    leader.proposed = None;
                }
                leader.metadata.clone_from(partition);
                leader.min_isr = min_isr;
                leader
                    .followers
                    .retain(|node, _| partition.replicas.contains(node));
            }
            role if leads => {
                *role = Role::Leader(Leader {
                    epoch: partition.leader_epoch,
                    epoch_start: state.log.end(),
                    metadata: partition.clone(),
                    min_isr,
                    proposed: None,
                    followers: BTreeMap::new(),
                });
            }
            role => {
                *role = if partition.leader.is_some() {
                    Role::Follower
                } else {
                    Role::Idle
                }
            }
        }
        state.epoch = partition.leader_epoch;
        if let Role::Leader(leader) = &mut state.role {
            for node in partition.replicas.iter().filter(|node| **node != self.me) {
                // A new follower gets the full allowed lag before it counts as late.
                leader
                    .followers
                    .entry(node.clone())
                    .or_insert_with(|| Progress::unknown(Instant::now()));
            }
        }
        self.advance(state);
    }

    /// Raises the high watermark to the lowest log end of the in-sync replicas.
    fn advance(&self, state: &mut State) {
        if let Role::Leader(leader) = &state.role {
            let proposed = leader.proposed.iter().flat_map(|(_, isr)| isr);
            let everywhere = leader
                .metadata
                .isr
                .iter()
                .chain(proposed)
                .filter(|node| **node != self.me);
            let ends = everywhere.map(|node| {
                leader
                    .followers
                    .get(node)
                    .map_or(0, |follower| follower.end)
            });
            let least = ends.min().unwrap_or(u64::MAX).min(state.log.end());
            state.high_watermark = state.high_watermark.max(least);
        }
        self.changed.send_replace(());
    }

    /// Appends records as the leader, and returns the first one's offset when all are acknowledged.
    pub(crate) async fn publish(
        &self,
        entries: Vec<Entry>,
        timestamp: i64,
    ) -> Result<u64, Refusal> {
        let mut changed = self.watch();
        let (epoch, base, end) = self.append(entries, timestamp)?;
        loop {
            if let Some(done) = self.acknowledged(epoch, end) {
                return done.map(|()| base);
            }
            changed.changed().await.map_err(|_| Refusal::NotLeader)?;
        }
    }

    fn append(&self, entries: Vec<Entry>, timestamp: i64) -> Result<(u64, u64, u64), Refusal> {
        let mut state = self.state();
        let state = &mut *state;
        let Role::Leader(leader) = &state.role else {
            return Err(Refusal::NotLeader);
        };
        leader.enough()?;
        let (epoch, base) = (leader.epoch, state.log.end());
        let numbered = (base..).zip(entries);
        let records: Vec<_> = numbered
            .map(|(offset, (key, value))| Record {
                epoch,
                offset,
                timestamp,
                key,
                value,
            })
            .collect();
        state.log.append(&records)?;
        self.advance(state);
        Ok((epoch, base, state.log.end()))
    }

    /// The result of a publish in `epoch` that ends at `end`, or `None` while it is pending.
    fn acknowledged(&self, epoch: u64, end: u64) -> Option<Result<(), Refusal>> {
        let state = self.state();
        match &state.role {
            Role::Leader(leader) if leader.epoch == epoch => {
                (state.high_watermark >= end).then(|| leader.enough())
            }
            _ => Some(Err(Refusal::NotLeader)),
        }
    }

    /// Reads acknowledged records, starting at an offset.
    pub(crate) fn read(
        &self,
        from: u64,
        max: usize,
        max_bytes: u64,
    ) -> Result<Vec<Record>, Refusal> {
        let state = self.state();
        match &state.role {
            Role::Leader(_) => {
                Ok(state
                    .log
                    .read(from.max(state.hidden), state.high_watermark, max, max_bytes)?)
            }
            _ => Err(Refusal::NotLeader),
        }
    }

    /// The offset of the first acknowledged record at or after a timestamp.
    pub(crate) fn at_time(&self, time: i64) -> Result<Option<u64>, Refusal> {
        let (mut from, end) = self.bounds()?;
        while from < end {
            // Read one record at a time, because the log may be large.
            let page = self.read(from, 1, u64::MAX)?;
            if let Some(record) = page.iter().find(|record| record.timestamp >= time) {
                return Ok(Some(record.offset));
            }
            from += 1;
        }
        Ok(None)
    }

    /// Hides the records before an offset, unless it is past the end. Returns the new `bounds`.
    pub(crate) fn hide(&self, before: u64) -> Result<(u64, u64), Refusal> {
        let (hidden, latest) = self.bounds()?;
        if before <= latest {
            self.state().hidden = hidden.max(before);
        }
        self.bounds()
    }

    /// Waits until there is an acknowledged record at an offset, or the replica stops leading.
    pub(crate) async fn readable(&self, offset: u64) {
        let mut changed = self.watch();
        while self.bounds().is_ok_and(|(_, end)| end <= offset) {
            if changed.changed().await.is_err() {
                return;
            }
        }
    }

    /// The offset of the first visible record, and the high watermark.
    pub(crate) fn bounds(&self) -> Result<(u64, u64), Refusal> {
        let state = self.state();
        match &state.role {
            Role::Leader(_) => Ok((state.hidden, state.high_watermark)),
            _ => Err(Refusal::NotLeader),
        }
    }

    /// Whether this replica is the leader.
    pub(crate) fn leads(&self) -> bool {
        self.bounds().is_ok()
    }

    /// Gives up the replica's role.
    pub(super) fn retire(&self) {
        self.state().role = Role::Idle;
        self.changed.send_replace(());
    }

    /// Records a follower's progress.
    pub(super) fn note(&self, fetch: &Fetch<'_>) -> Result<(), Refusal> {
        let mut state = self.state();
        let state = &mut *state;
        let end = state.log.end();
        let Role::Leader(leader) = &mut state.role else {
            return Err(Refusal::NotLeader);
        };
        let follower = leader.followers.get_mut(fetch.node);
        let Some(follower) =
            follower.filter(|_| leader.epoch == fetch.epoch && fetch.offset <= end)
        else {
            return Err(Refusal::NotLeader);
        };
        follower.fetched(fetch, end);
        self.advance(state);
        Ok(())
    }

    /// The high watermark and the records that a follower lacks, or `None` if the follower has both.
    pub(super) fn news(
        &self,
        fetch: &Fetch<'_>,
        known: u64,
        max_bytes: u64,
    ) -> Result<Option<(u64, Vec<Record>)>, Refusal> {
        let state = self.state();
        match &state.role {
            Role::Leader(leader) if leader.epoch == fetch.epoch => {}
            _ => return Err(Refusal::NotLeader),
        }
        let end = state.log.end();
        // A new leader's high watermark may be below a follower's until all followers have fetched.
        if fetch.offset == end && known >= state.high_watermark {
            return Ok(None);
        }
        Ok(Some((
            state.high_watermark,
            state.log.read(fetch.offset, end, usize::MAX, max_bytes)?,
        )))
    }

    /// On the leader of `epoch`: returns where the records of the earlier epoch `asked` end.
    pub(super) fn end_of(&self, epoch: u64, asked: u64) -> Result<(Option<u64>, u64), Refusal> {
        let state = self.state();
        match &state.role {
            Role::Leader(leader) if leader.epoch == epoch => Ok(state.log.end_of(asked)),
            _ => Err(Refusal::NotLeader),
        }
    }

    /// On a follower: returns the epoch of the last record.
    pub(super) fn last_epoch(&self) -> Option<u64> {
        self.state().log.last_epoch()
    }

    /// On a follower: returns the next offset to fetch, the metadata version and the high watermark.
    pub(super) fn position(&self) -> (u64, u64, u64) {
        let state = self.state();
        (state.log.end(), state.version, state.high_watermark)
    }

    /// On a follower: truncates records that the leader lacks. `found` is the leader's newest epoch up
    /// to `asked`, and `end` is that epoch's end offset. Returns whether the logs now agree.
    pub(super) fn cut(
        &self,
        epoch: u64,
        asked: u64,
        found: Option<u64>,
        end: u64,
    ) -> Result<bool, Refusal> {
        self.following(epoch, |state| {
            let own_end = found.map_or(0, |found| state.log.end_of(found).1);
            let keep = own_end.min(end);
            if keep < state.high_watermark {
                tracing::error!(
                    "{}: {keep} cuts off acknowledged records up to {}",
                    self.id,
                    state.high_watermark
                );
                state.high_watermark = keep;
            }
            state.log.truncate(keep)?;
            Ok(found == Some(asked)
                || state
                    .log
                    .last_epoch()
                    .is_none_or(|last| Some(last) == found))
        })
    }

    /// On a follower: appends the records that the leader sent.
    pub(super) fn follow(
        &self,
        epoch: u64,
        high_watermark: u64,
        records: &[Record],
    ) -> Result<(), Refusal> {
        self.following(epoch, |state| {
            if records
                .iter()
                .zip(state.log.end()..)
                .any(|(record, offset)| record.offset != offset)
            {
                return Err(Refusal::NotLeader);
            }
            if !records.is_empty() {
                state.log.append(records)?;
            }
            state.high_watermark = state
                .high_watermark
                .max(high_watermark.min(state.log.end()));
            Ok(())
        })
    }

    fn following<T>(
        &self,
        epoch: u64,
        act: impl FnOnce(&mut State) -> Result<T, Refusal>,
    ) -> Result<T, Refusal> {
        let mut state = self.state();
        match state.role {
            Role::Follower if state.epoch == epoch => act(&mut state),
            _ => Err(Refusal::NotLeader),
        }
    }

    /// On the leader: returns the command that updates the in-sync set, if an update is needed.
    pub(super) fn propose(&self, lag: Duration) -> Option<Command> {
        let mut state = self.state();
        let high_watermark = state.high_watermark;
        let Role::Leader(leader) = &mut state.role else {
            return None;
        };
        let (version, isr) = match leader.proposed.clone() {
            // The last proposal's outcome is still unknown, and repeating it is harmless.
            Some(proposed) => proposed,
            None => (
                leader.metadata.version,
                leader.in_sync(&self.me, high_watermark, lag),
            ),
        };
        if isr == leader.metadata.isr {
            return None;
        }
        leader.proposed = Some((version, isr.clone()));
        let (partition, leader_epoch) = (self.id.clone(), leader.epoch);
        Some(Command::UpdatePartitionIsr {
            partition,
            isr,
            leader_epoch,
            version: Some(version),
        })
    }
}

impl Leader {
    fn enough(&self) -> Result<(), Refusal> {
        let have = self.metadata.isr.len();
        if have < self.min_isr {
            Err(Refusal::NotEnoughReplicas(have, self.min_isr))
        } else {
            Ok(())
        }
    }

    /// Computes the in-sync set. A member stays until it lags for too long. A non-member joins once it
    /// has every record that may have been acknowledged.
    ///
    /// A non-member's progress counts only if reported since the last metadata change, because a replica
    /// that was removed and added again, or that returned with a new disk, is empty.
    fn in_sync(&self, me: &str, high_watermark: u64, lag: Duration) -> BTreeSet<String> {
        let needed = high_watermark.max(self.epoch_start);
        let follows = |node: &String| {
            let Some(follower) = self.followers.get(node) else {
                return false;
            };
            if self.metadata.isr.contains(node) {
                return follower.caught_up.elapsed() <= lag;
            }
            let told =
                follower.version == self.metadata.version && follower.fetched.elapsed() <= lag;
            told && follower.end >= needed
        };
        self.metadata
            .replicas
            .iter()
            .filter(|node| *node == me || follows(node))
            .cloned()
            .collect()
    }
}

impl Progress {
    fn unknown(now: Instant) -> Self {
        Self {
            end: 0,
            version: 0,
            caught_up: now,
            fetched: now,
            end_then: u64::MAX,
        }
    }

    fn fetched(&mut self, fetch: &Fetch<'_>, leader_end: u64) {
        let now = Instant::now();
        if fetch.offset >= leader_end {
            self.caught_up = now;
        } else if fetch.offset >= self.end_then {
            // Under load a follower never reaches the current log end. It counts as caught up as of its
            // previous fetch, because it now has every record that existed then.
            self.caught_up = self.caught_up.max(self.fetched);
        }
        self.end = fetch.offset;
        self.version = fetch.version;
        self.fetched = now;
        self.end_then = leader_end;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LAG: Duration = Duration::from_secs(1);

    struct Bench {
        directory: tempfile::TempDir,
        partition: Partition,
    }

    impl Bench {
        /// A partition on `a` and `b`, led by `a` in epoch 1.
        fn new(isr: &[&str]) -> Self {
            let names = |nodes: &[&str]| {
                nodes
                    .iter()
                    .map(|&node| node.to_owned())
                    .collect::<Vec<_>>()
            };
            let partition = Partition {
                leader: Some("a".to_owned()),
                leader_epoch: 1,
                version: 1,
                replicas: names(&["a", "b"]),
                isr: names(isr).into_iter().collect(),
                lost: BTreeMap::new(),
            };
            Self {
                directory: tempfile::tempdir().unwrap(),
                partition,
            }
        }

        fn replica(&self, node: &str) -> Replica {
            let id = PartitionId {
                topic: "t".to_owned(),
                partition: 0,
            };
            let replica = Replica::open(id, node, &self.directory.path().join(node)).unwrap();
            replica.apply(&self.partition, 1);
            replica
        }

        fn lead(&mut self, node: &str) {
            self.partition.leader = Some(node.to_owned());
            self.partition.leader_epoch += 1;
            self.partition.version += 1;
        }
    }

    fn fetch(epoch: u64, version: u64, offset: u64) -> Fetch<'static> {
        Fetch {
            node: "b",
            epoch,
            version,
            offset,
        }
    }

    fn append(replica: &Replica, values: &[&str]) {
        let entries = values
            .iter()
            .map(|value| (None, value.as_bytes().to_vec()))
            .collect();
        replica.append(entries, 0).unwrap();
    }

    fn high_watermark(replica: &Replica) -> u64 {
        replica.state().high_watermark
    }

    #[tokio::test(start_paused = true)]
    async fn record_is_not_acknowledged_until_all_in_sync_replicas_have_it() {
        let bench = Bench::new(&["a", "b"]);
        let leader = bench.replica("a");
        append(&leader, &["one", "two"]);
        assert_eq!(high_watermark(&leader), 0);
        assert!(leader.acknowledged(1, 1).is_none());
        leader.note(&fetch(1, 1, 1)).unwrap();
        assert_eq!(high_watermark(&leader), 1);
        assert!(leader.acknowledged(1, 1).unwrap().is_ok());
        assert!(leader.acknowledged(1, 2).is_none());
        for stale in [fetch(0, 1, 2), fetch(2, 1, 2), fetch(1, 1, 3)] {
            assert!(leader.note(&stale).is_err());
        }
        assert_eq!(high_watermark(&leader), 1);
        assert_eq!(leader.read(0, 9, 999).unwrap().len(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn replica_joins_the_isr_only_when_caught_up() {
        let mut bench = Bench::new(&["a"]);
        let leader = bench.replica("a");
        append(&leader, &["one", "two"]);
        assert!(leader.propose(LAG).is_none());
        leader.note(&fetch(1, 1, 1)).unwrap();
        assert!(leader.propose(LAG).is_none(), "one record is missing");
        leader.note(&fetch(1, 0, 2)).unwrap();
        assert!(
            leader.propose(LAG).is_none(),
            "told before the metadata changed"
        );
        leader.note(&fetch(1, 1, 2)).unwrap();
        assert!(leader.propose(LAG).is_some());
        // The leader waits for a proposed member too, because the proposal may be committed already.
        append(&leader, &["three"]);
        assert_eq!(high_watermark(&leader), 2);
        bench.partition.isr.insert("b".to_owned());
        bench.partition.version += 1;
        leader.apply(&bench.partition, 1);
        assert_eq!(high_watermark(&leader), 2);
        leader.note(&fetch(1, 2, 3)).unwrap();
        assert_eq!(high_watermark(&leader), 3);
    }

    #[tokio::test(start_paused = true)]
    async fn a_new_leader_admits_no_replica_that_is_behind_its_epoch_start() {
        let mut bench = Bench::new(&["a"]);
        append(&bench.replica("a"), &["one", "two"]);
        bench.partition.isr.insert("c".to_owned());
        bench.partition.replicas.push("c".to_owned());
        bench.lead("a");
        let leader = bench.replica("a");
        // `c` has not fetched yet, so the leader does not know how much was acknowledged.
        assert_eq!(high_watermark(&leader), 0);
        leader.note(&fetch(2, 2, 1)).unwrap();
        assert!(leader.propose(LAG).is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn a_lagging_replica_holds_the_high_watermark_until_its_removal_commits() {
        let mut bench = Bench::new(&["a", "b"]);
        let leader = bench.replica("a");
        append(&leader, &["one"]);
        leader.note(&fetch(1, 1, 0)).unwrap();
        assert!(leader.propose(LAG).is_none());
        tokio::time::advance(LAG * 2).await;
        assert!(leader.propose(LAG).is_some());
        assert!(
            leader.propose(LAG).is_some(),
            "again, for the first may be lost"
        );
        assert_eq!(high_watermark(&leader), 0);
        bench.partition.isr.remove("b");
        bench.partition.version += 1;
        leader.apply(&bench.partition, 2);
        assert_eq!(high_watermark(&leader), 1);
        let too_few = leader.acknowledged(1, 1).unwrap();
        assert!(matches!(too_few, Err(Refusal::NotEnoughReplicas(1, 2))));
    }

    /// Each replica has records that the other lacks. Only the follower's are truncated.
    #[tokio::test(start_paused = true)]
    async fn a_follower_truncates_records_that_its_leader_does_not_have() {
        let mut bench = Bench::new(&["a", "b"]);
        let (a, b) = (bench.replica("a"), bench.replica("b"));
        append(&a, &["both"]);
        b.follow(1, 0, &a.state().log.read(0, 1, 9, 999).unwrap())
            .unwrap();
        append(&a, &["only a", "only a"]);
        bench.lead("b");
        b.apply(&bench.partition, 1);
        append(&b, &["only b"]);
        a.apply(&bench.partition, 1);
        assert!(matches!(
            a.acknowledged(1, 2),
            Some(Err(Refusal::NotLeader))
        ));
        assert!(a.follow(1, 0, &[]).is_err(), "of an epoch that is over");
        let last = a.last_epoch().unwrap();
        let (found, end) = b.end_of(2, last).unwrap();
        assert!(a.cut(2, last, found, end).unwrap());
        assert_eq!(a.position().0, 1);
        a.follow(2, 0, &b.state().log.read(1, 2, 9, 999).unwrap())
            .unwrap();
        let logs = [&a, &b].map(|replica| replica.state().log.read(0, 9, 9, 999).unwrap());
        assert_eq!(logs[0], logs[1]);
    }
}
