//! Graceful shutdown: the process exits within [`GRACE`] of a signal.

use std::future::Future;
use std::io;
use std::time::Duration;

use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

/// The maximum time from the signal to the exit.
pub const GRACE: Duration = Duration::from_secs(5);

/// The time for running reconciles to finish. The rest of [`GRACE`] is for releasing the Lease.
pub const DRAIN: Duration = Duration::from_secs(3);

/// The receiver of a stop request. Cheap to clone; every clone sees the same request.
#[derive(Clone, Debug)]
pub struct Stop(watch::Receiver<bool>);

/// The sender of a stop request. Dropping it also requests the stop.
#[derive(Debug)]
pub struct Stopper(watch::Sender<bool>);

/// Creates a connected [`Stopper`] and [`Stop`].
pub fn pair() -> (Stopper, Stop) {
    let (sender, receiver) = watch::channel(false);
    (Stopper(sender), Stop(receiver))
}

impl Stopper {
    /// Requests the stop. Idempotent.
    pub fn stop(&self) {
        self.0.send_replace(true);
    }
}

impl Stop {
    /// Stops on SIGTERM or SIGINT. The handlers are installed before this returns.
    pub fn on_signals() -> io::Result<Self> {
        let (mut terminate, mut interrupt) = (
            signal(SignalKind::terminate())?,
            signal(SignalKind::interrupt())?,
        );
        let (stopper, stop) = pair();
        tokio::spawn(async move {
            let name = tokio::select! {
                _ = terminate.recv() => "SIGTERM",
                _ = interrupt.recv() => "SIGINT",
            };
            tracing::info!(signal = name, "stopping");
            stopper.stop();
        });
        Ok(stop)
    }

    /// Returns true if the stop was requested.
    pub fn is_requested(&self) -> bool {
        *self.0.borrow() || self.0.has_changed().is_err()
    }

    /// Waits for the request.
    pub async fn requested(&self) {
        // An error means that the `Stopper` was dropped, which also requests the stop.
        let _ = self.0.clone().wait_for(|stopped| *stopped).await;
    }

    /// Runs `work` until at most `limit` after the stop request. Returns `None` on timeout.
    pub async fn drain<T>(&self, limit: Duration, work: impl Future<Output = T>) -> Option<T> {
        let deadline = async {
            self.requested().await;
            tokio::time::sleep(limit).await;
        };
        tokio::select! {
            done = work => Some(done),
            () = deadline => None,
        }
    }
}

/// Exits the process `limit` after the stop request, whatever the tasks are doing.
///
/// Uses a dedicated thread, because a task that blocks its worker or the runtime's shutdown would
/// keep a Tokio timer from firing.
pub fn enforce(stop: &Stop, limit: Duration) {
    let stop = stop.clone();
    tokio::spawn(async move {
        stop.requested().await;
        std::thread::spawn(move || {
            std::thread::sleep(limit);
            eprintln!("not everything stopped in time");
            std::process::exit(1);
        });
    });
}
