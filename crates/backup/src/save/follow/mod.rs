//! Continuous backup: saves what is new on a broker every few seconds.

mod follower;
mod status;

use std::pin::pin;
use std::time::Duration;

use anyhow::{Context, Result};
use futures::FutureExt;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use follower::Round;
pub(crate) use follower::{Follower, Settings};
pub(crate) use status::Status;

/// A failed round is repeated after this time, if the interval is longer.
const RETRY: Duration = Duration::from_secs(5);
/// After the signal to stop, the time for a last round,
const LAST_ROUND: Duration = Duration::from_secs(6);
/// and for the upload of what it has read. A pod has 10 seconds for both.
const LAST_UPLOAD: Duration = Duration::from_secs(3);

/// Follows until `stop`. Fails only if records that were read could not be saved by then.
pub(crate) async fn follow(
    mut follower: Follower,
    interval: Duration,
    stop: impl Future<Output = ()>,
) -> Result<()> {
    let stop = pin!(stop);
    let stop = stop.shared();
    let rounds = async {
        loop {
            let (began, is_last) = (Instant::now(), stop.peek().is_some());
            let round = follower.round().await;
            if is_last && round != Round::Continues {
                break;
            }
            let pause = match round {
                Round::Succeeded => interval,
                Round::Continues => Duration::ZERO,
                Round::Failed => interval.min(RETRY),
            };
            tokio::select! {
                () = sleep_until(began + pause) => {}
                () = stop.clone() => {}
            }
        }
    };
    tokio::select! {
        () = rounds => {}
        () = stop.clone().then(|()| sleep(LAST_ROUND)) => {}
    }
    let saved = timeout(LAST_UPLOAD, follower.upload()).await;
    saved
        .ok()
        .context("the store did not answer in time")
        .flatten()
        .context("the last records were not saved")
}
