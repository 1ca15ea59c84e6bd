//! Starts jobs in order, and lets some of them overlap, so that no core is idle while a job waits.

use std::thread::ScopedJoinHandle;

/// Which other jobs may run at the same time as a job.
#[derive(Clone, Copy)]
pub(super) enum Lane {
    /// Later jobs wait for it.
    Main,
    /// It uses the local Kubernetes, so it starts when the previous such job has ended. Later jobs
    /// wait only for its start.
    Cluster,
    /// It starts like a `Cluster` job, and later jobs wait for its end.
    Exclusive,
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
            if matches!(lane, Lane::Cluster | Lane::Exclusive) {
                results.extend(on_cluster.take().map(join));
            }
            match lane {
                Lane::Main | Lane::Exclusive => results.push(job()),
                Lane::Cluster => on_cluster = Some(scope.spawn(job)),
                Lane::Background => background.push(scope.spawn(job)),
            }
        }
        results.extend(on_cluster.into_iter().chain(background).map(join));
        results
    })
}

fn join<T>(job: ScopedJoinHandle<'_, T>) -> T {
    job.join()
        .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}
