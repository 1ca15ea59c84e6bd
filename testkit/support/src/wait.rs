//! Waits on tokio's clock, with a limit that an overloaded machine does not reach.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

const TIMEOUT: Duration = Duration::from_mins(2);

/// Polls until `check` returns a value.
pub async fn until<T>(what: &str, mut check: impl AsyncFnMut() -> Option<T>) -> T {
    let started = Instant::now();
    loop {
        if let Some(value) = check().await {
            return value;
        }
        assert!(started.elapsed() < TIMEOUT, "timed out waiting for {what}");
        let pause =
            (started.elapsed() / 10).clamp(Duration::from_millis(10), Duration::from_millis(200));
        sleep(pause).await;
    }
}

/// Polls until `check` returns true.
pub async fn eventually(what: &str, mut check: impl AsyncFnMut() -> bool) {
    until(what, async || check().await.then_some(())).await;
}

/// Fails if `work` hangs.
pub async fn in_time<T>(work: impl Future<Output = T>) -> T {
    timeout(TIMEOUT, work).await.expect("timed out")
}
