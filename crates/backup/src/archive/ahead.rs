//! Overlaps requests, within a bound on memory.

use anyhow::Result;
use futures::stream::{BoxStream, FuturesOrdered};
use futures::{FutureExt, StreamExt, stream};

/// At most so many jobs are under way at a time, however small they are.
const MOST_JOBS: usize = 32;

/// Runs jobs at the same time, and returns their results in order. Each job comes with the bytes that it
/// needs. Together they stay within `budget`, unless one alone exceeds it.
pub(crate) fn ahead<'a, T: Send + 'a>(
    budget: u64,
    jobs: impl Iterator<Item = (u64, impl Future<Output = T> + Send + 'a)> + Send + 'a,
) -> BoxStream<'a, T> {
    let (mut jobs, mut running, mut used) = (jobs.peekable(), FuturesOrdered::new(), 0_u64);
    let results = stream::poll_fn(move |context| {
        while running.len() < MOST_JOBS
            && let Some((bytes, job)) = jobs
                .next_if(|(bytes, _)| running.is_empty() || used.saturating_add(*bytes) <= budget)
        {
            used += bytes;
            running.push_back(job.map(move |result| (bytes, result)));
        }
        running.poll_next_unpin(context).map(|done| {
            let (bytes, result) = done?;
            used -= bytes;
            Some(result)
        })
    });
    results.boxed()
}

/// Runs a request in its own task. One that is fetched ahead would time out while nobody polls it.
pub(super) async fn detached<T: Send + 'static>(
    request: impl Future<Output = Result<T>> + Send + 'static,
) -> Result<T> {
    tokio::spawn(request).await?
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use super::*;

    #[tokio::test]
    async fn jobs_overlap_within_their_budget_and_keep_their_order() {
        let (sizes, started) = ([4, 6, 30, 5, 5, 1], &Mutex::new(0));
        let job = async |size| {
            *started.lock().unwrap() += 1;
            tokio::task::yield_now().await;
            size
        };
        let results = ahead(10, sizes.into_iter().map(|size| (size, job(size))));
        let results: Vec<_> = results
            .map(|size| (size, *started.lock().unwrap()))
            .collect()
            .await;
        assert_eq!(results[..4], [(4, 2), (6, 2), (30, 3), (5, 5)]);
        assert_eq!(results.len(), sizes.len());
    }
}
