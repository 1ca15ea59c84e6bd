//! What a connector gets from the worker that runs it.

use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;

use crate::config::Config;
use crate::status::Status;

#[derive(Clone)]
pub(crate) struct Context {
    pub(crate) config: Arc<Config>,
    pub(crate) status: Arc<Status>,
    pub(crate) stop: CancellationToken,
}

impl Context {
    /// Sleeps. Returns false as soon as the worker is stopping.
    pub(crate) async fn pause(&self, duration: Duration) -> bool {
        self.stop
            .run_until_cancelled(tokio::time::sleep(duration))
            .await
            .is_some()
    }
}
