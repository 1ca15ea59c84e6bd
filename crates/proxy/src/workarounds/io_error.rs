//! Fault: after a failed write, the broker appends behind the partial record. It acknowledges these
//! records, but cannot read them. So the proxy forwards no record after an I/O error.
//!
//! Only the volume check of a new pod repairs the segment. The error is therefore kept in the state
//! directory, which outlives both containers, ends with the pod, and is not on the full disk.
//!
//! Bound: one message.

use std::fs;
use std::io::ErrorKind;
use std::net::SocketAddrV4;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rivven_broker_client::{Class, Refused};
use rivven_protocol::{Request, Response};
use tokio::sync::Mutex;
use tokio::time::timeout;

use crate::frames::error;
use crate::log::printable;
use crate::upstream::Upstream;

const FILE: &str = "io-error";
/// How the broker's errors begin when a segment, its sync or the write-ahead log has failed.
const PREFIXES: [&str; 3] = ["I/O error", "fsync", "WAL_ERROR"];
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct IoError {
    file: PathBuf,
    broker: SocketAddrV4,
    /// Locked while an error is examined, so that no write is forwarded or acknowledged meanwhile.
    first: Mutex<Option<String>>,
}

impl IoError {
    pub(super) fn load(state_dir: &Path, broker: SocketAddrV4) -> Result<Self> {
        let file = state_dir.join(FILE);
        let first = match fs::read_to_string(&file) {
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            text => Some(text.with_context(|| format!("cannot read {}", file.display()))?),
        };
        Ok(Self {
            file,
            broker,
            first: first.into(),
        })
    }

    /// The broker's first error, unless it is still being examined.
    pub(super) fn message(&self) -> Option<String> {
        self.first.try_lock().ok()?.clone()
    }

    /// Runs a write, unless an earlier one has failed.
    pub(super) async fn guard(
        &self,
        topic: &str,
        write: impl Future<Output = Result<Response>>,
    ) -> Result<Response> {
        if let Some(first) = &*self.first.lock().await {
            return Ok(error(format!(
                "{}: the records were not stored, because the broker had an I/O error ({first}): send them again later; writes resume when the disk has room and a new pod has checked it",
                Refused::STORAGE_ERROR
            )));
        }
        let answer = write.await?;
        match &answer {
            Response::Error { message } if PREFIXES.iter().any(|it| message.starts_with(it)) => {
                Box::pin(self.remember(topic, printable(message))).await;
            }
            // It may lie behind the partial record. A closed connection leaves the outcome open.
            Response::Published { .. } | Response::PublishedBatch { .. } => ensure!(
                self.first.lock().await.is_none(),
                "a write is not acknowledged, because it was under way during an I/O error"
            ),
            _ => {}
        }
        Ok(answer)
    }

    async fn remember(&self, topic: &str, message: String) {
        let mut first = self.first.lock().await;
        if first.is_some() {
            return;
        }
        // Before the lookup, during which this process or this connection can end.
        if let Err(error) = fs::write(&self.file, &message) {
            tracing::error!("cannot write {}: {error}", self.file.display());
        }
        *first = Some(message.clone());
        // A broker that fails to open a topic has written nothing, so the other topics can go on.
        if let Ok(Ok(true)) = timeout(LOOKUP_TIMEOUT, self.is_missing(topic)).await {
            *first = None;
            let _ = fs::remove_file(&self.file);
        } else {
            tracing::error!("refusing records until a new pod has checked the volume: {message}");
        }
    }

    async fn is_missing(&self, topic: &str) -> Result<bool> {
        let mut broker = Upstream::own(self.broker).await?;
        let topic = topic.to_owned();
        let answer = broker.insist(&Request::GetMetadata { topic }).await?;
        broker.frames.close().await;
        Ok(matches!(answer, Response::Error { message } if Class::of(&message) == Class::NotFound))
    }
}

#[cfg(test)]
mod tests {
    use rivven_test_support::wire::serve;

    use super::*;

    #[tokio::test]
    async fn a_write_that_was_under_way_during_an_error_is_not_acknowledged() {
        let state = tempfile::tempdir().unwrap();
        let broker = serve(|_| Response::Metadata {
            name: "orders".to_owned(),
            partitions: 1,
        });
        let broker = broker.await.to_string().parse().unwrap();
        let io_error = IoError::load(state.path(), broker).unwrap();
        let overtaken = async {
            let failing = async { Ok(error("fsync: Input/output error (os error 5)")) };
            io_error.guard("orders", failing).await.unwrap();
            Ok(Response::Published {
                offset: 0,
                partition: 0,
            })
        };
        io_error.guard("orders", overtaken).await.unwrap_err();
    }
}
