//! Lets connections deliver the broker's last answers before the process exits.
//!
//! A broker that stops waits for its open connections, so they end as soon as no request is under way.

use std::time::Duration;

use tokio::sync::watch;

/// How long a client that does not read can delay the exit.
const STALL_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the broker serves open connections after it has closed its ports.
const BROKER_DRAIN: Duration = Duration::from_secs(10);

#[derive(Clone, Default)]
pub(crate) struct Shutdown(watch::Sender<bool>);

/// Keeps the process running.
pub(crate) struct Running(watch::Receiver<bool>);

impl Shutdown {
    pub(crate) fn register(&self) -> Running {
        Running(self.0.subscribe())
    }

    pub(crate) fn has_begun(&self) -> bool {
        *self.0.borrow()
    }

    /// Waits for all registered connections.
    pub(crate) async fn drain(&self) {
        self.0.send_replace(true);
        self.0.closed().await;
    }
}

impl Running {
    /// Returns when the process wants to exit.
    pub(crate) async fn ends(&mut self) {
        let _ = self.0.wait_for(|draining| *draining).await;
    }

    /// Returns when the process wants to exit, and only a stalled client can still be connected.
    pub(crate) async fn overdue(&mut self) {
        self.ends().await;
        tokio::time::sleep(BROKER_DRAIN + STALL_TIMEOUT).await;
    }

    /// Runs `work`, with a timeout that only starts when the process wants to exit.
    pub(crate) async fn unless_stalled<T>(&mut self, work: impl Future<Output = T>) -> Option<T> {
        let stalled = async {
            self.ends().await;
            tokio::time::sleep(STALL_TIMEOUT).await;
        };
        tokio::select! {
            biased;
            result = work => Some(result),
            () = stalled => None,
        }
    }
}
