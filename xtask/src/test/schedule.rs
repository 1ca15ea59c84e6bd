//! Starts jobs in order, and lets some of them overlap, so that no core is idle while a job waits.

use std::thread::ScopedJoinHandle;

use crate::shell::propagate_panic;

/// Which other jobs may run at the same time as a job.
#[derive(Clone, Copy, Debug)]
pub(super) enum Lane {
    /// Later jobs wait for it.
    Main,
    /// It uses the local Kubernetes, so it starts when the previous such job has ended. Later jobs
    /// wait only for its start.
    Cluster,
    /// No job waits for it.
    Background,
}

impl Lane {
    pub(super) const fn overlaps_later_jobs(self) -> bool {
        matches!(self, Self::Cluster | Self::Background)
    }
}

/// Runs all jobs, and returns their results.
pub(super) fn run<T: Send>(
    jobs: impl IntoIterator<Item = (Lane, impl FnOnce() -> T + Send)>,
) -> Vec<T> {
    std::thread::scope(|scope| {
        let (mut results, mut on_cluster, mut background) = (Vec::new(), None, Vec::new());
        for (lane, job) in jobs {
            if matches!(lane, Lane::Cluster) {
                results.extend(on_cluster.take().map(join));
            }
            match lane {
                Lane::Main => results.push(job()),
                Lane::Cluster => on_cluster = Some(scope.spawn(job)),
                Lane::Background => background.push(scope.spawn(job)),
            }
        }
        results.extend(on_cluster.into_iter().chain(background).map(join));
        results
    })
}

fn join<T>(job: ScopedJoinHandle<'_, T>) -> T {
    propagate_panic(job.join())
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;
    use std::time::Duration;

    use super::Lane::{self, Background, Cluster, Main};

    /// Returns true if the second job starts while the first job waits for it.
    fn overlap(lanes: [Lane; 2], timeout: Duration) -> bool {
        let (started, start) = channel();
        let jobs: [Box<dyn FnOnce() -> bool + Send>; 2] = [
            Box::new(move || start.recv_timeout(timeout).is_ok()),
            Box::new(move || started.send(()).is_ok()),
        ];
        let results = super::run(lanes.into_iter().zip(jobs));
        assert_eq!(results.len(), 2, "a lost result would hide failed tests");
        results == [true, true]
    }

    #[test]
    fn jobs_overlap_where_their_lanes_allow_it() {
        for lanes in [
            [Cluster, Main],
            [Cluster, Background],
            [Background, Cluster],
            [Background, Main],
        ] {
            assert!(overlap(lanes, Duration::from_secs(30)), "{lanes:?}");
        }
    }

    #[test]
    fn jobs_wait_where_their_lanes_require_it() {
        for lanes in [[Cluster, Cluster], [Main, Background], [Main, Cluster]] {
            assert!(!overlap(lanes, Duration::from_millis(100)), "{lanes:?}");
        }
    }
}
