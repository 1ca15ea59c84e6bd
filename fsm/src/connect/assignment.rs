//! Chooses the worker of each connector that runs for ever. [`super::placement`] decides when it may start there.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::connector::Connector;
use super::placement::{Placement, Runs, place_on};

/// What the choice depends on, besides the connectors.
#[derive(Clone, Debug, Default)]
pub struct Assignment {
    pub replicas: u32,
    /// Where the connectors are now.
    pub current: Runs,
    /// Without an edit, a stored placement that is complete stays, even if it is uneven.
    pub is_edited: bool,
    /// The connectors that move last, because only their worker's Secret has their accepted values.
    pub kept: BTreeSet<Connector>,
}

impl Assignment {
    /// Places the connectors. The flag marks a finite source. `may_run` is what each worker may be running,
    /// and `unsettled` means that a controller has not processed the last change of a Deployment.
    pub fn place<'a>(
        &self,
        connectors: impl IntoIterator<Item = (&'a Connector, bool)>,
        may_run: &Runs,
        unsettled: bool,
    ) -> Placement {
        let all: Vec<_> = connectors
            .into_iter()
            .filter(|_| self.replicas > 0)
            .collect();
        let endless: Vec<_> = all
            .iter()
            .filter(|(_, ends)| !ends)
            .map(|it| it.0)
            .collect();
        let workers = self.workers(&endless);
        place_on(
            all.into_iter()
                .map(|(id, _)| (id, workers.get(id).copied())),
            may_run,
            unsettled,
        )
    }

    /// Fills the workers evenly from the first, and moves as few connectors as possible.
    fn workers<'a>(&self, connectors: &[&'a Connector]) -> BTreeMap<&'a Connector, u32> {
        let current = |id: &&'a Connector| {
            let mut workers = self.current.range(..self.replicas);
            workers.find_map(|(worker, runs)| runs.contains(*id).then_some((*id, *worker)))
        };
        let current: BTreeMap<_, _> = connectors.iter().filter_map(current).collect();
        if !self.is_edited && current.len() == connectors.len() {
            return current;
        }
        let mut room = self.shares(connectors.len(), &current);
        let (mut assigned, mut moving) = (BTreeMap::new(), Vec::new());
        let mut connectors = connectors.to_vec();
        connectors.sort_by_key(|id| (!self.kept.contains(id), *id));
        for id in connectors {
            let worker = current.get(id).copied();
            match (worker, worker.and_then(|it| room.get_mut(&it))) {
                (Some(worker), Some(free @ 1..)) => {
                    *free -= 1;
                    assigned.insert(id, worker);
                }
                _ => moving.push(id),
            }
        }
        let free = room
            .into_iter()
            .flat_map(|(worker, free)| std::iter::repeat_n(worker, free));
        assigned.extend(moving.into_iter().zip(free));
        assigned
    }

    /// Returns how many connectors each worker gets. The remainder goes to the workers that have it already.
    fn shares(
        &self,
        connectors: usize,
        current: &BTreeMap<&Connector, u32>,
    ) -> BTreeMap<u32, usize> {
        let mut workers: Vec<u32> = (0..self.replicas).take(connectors).collect();
        let Some(least) = connectors.checked_div(workers.len()) else {
            return BTreeMap::new();
        };
        let remainder = connectors % workers.len();
        let load = |worker: &u32| current.values().filter(|it| *it == worker).count();
        workers.sort_by_cached_key(|worker| Reverse(load(worker) > least));
        let share = |(rank, worker)| (worker, least + usize::from(rank < remainder));
        workers.into_iter().enumerate().map(share).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Every way to put four connectors on this many workers.
    fn placements(workers: u32) -> impl Iterator<Item = Vec<u32>> {
        (0..workers.pow(4)).map(move |n| (0..4).map(|i| n / workers.pow(i) % workers).collect())
    }

    fn is_even(placement: &[u32], workers: u32) -> bool {
        let loads = (0..workers).map(|worker| placement.iter().filter(|it| **it == worker).count());
        loads.clone().sum::<usize>() == 4 && loads.clone().max() <= loads.min().map(|it| it + 1)
    }

    #[test]
    fn an_edit_fills_the_workers_evenly_with_the_fewest_moves() {
        let ids = ["sink/a", "sink/b", "sink/c", "sink/d"].map(|it| Connector::parse(it).unwrap());
        let assign = |before: &[u32], replicas, is_edited| -> Vec<u32> {
            let mut assignment = Assignment {
                replicas,
                is_edited,
                ..Assignment::default()
            };
            for (id, worker) in ids.iter().zip(before) {
                assignment
                    .current
                    .entry(*worker)
                    .or_default()
                    .insert(id.clone());
            }
            assignment.workers(&ids.each_ref()).into_values().collect()
        };
        for replicas in 1..=5 {
            let workers = replicas.min(4);
            let even: Vec<_> = placements(workers)
                .filter(|it| is_even(it, workers))
                .collect();
            for before in placements(5) {
                let moves =
                    |after: &Vec<u32>| before.iter().zip(after).filter(|(a, b)| a != b).count();
                let after = assign(&before, replicas, true);
                assert!(even.contains(&after), "{before:?} to {after:?}");
                assert_eq!(
                    Some(moves(&after)),
                    even.iter().map(moves).min(),
                    "{before:?}"
                );
                assert_eq!(assign(&before, 5, false), before);
            }
        }
    }
}
