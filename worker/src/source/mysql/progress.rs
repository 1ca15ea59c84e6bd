//! How far `mysql-cdc` has come. The server does not remember that for its replicas.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use mysql_async::Conn;
use serde::{Deserialize, Serialize};

use super::config::Config;
use super::server::{self, Position, Server};
use crate::connector::Context;
use crate::source::checkpoint::Checkpoints;
use crate::source::publisher::Publisher;

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Checkpoint {
    server: String,
    /// Always between transactions, because rows cannot be read without the table map before them.
    pub(crate) position: Position,
    pub(crate) copied: BTreeSet<String>,
}

pub(crate) struct Progress {
    checkpoints: Checkpoints,
    saved: Option<Checkpoint>,
    pub(crate) current: Checkpoint,
}

impl Progress {
    /// Loads the checkpoint, or starts at the end of the log.
    pub(crate) async fn load(
        context: &Context,
        config: &Config,
        topic: &str,
        connection: &mut Conn,
        server: &Server,
    ) -> Result<Self> {
        let mut checkpoints =
            Checkpoints::open(context, &[topic, &config.server_id.to_string()]).await?;
        let mut saved: Option<Checkpoint> = checkpoints.load().await?;
        if let Some(Checkpoint {
            server: identity,
            position,
            ..
        }) = &saved
        {
            let files = server::log_files(connection).await?;
            if *identity != server.identity
                || !files
                    .iter()
                    .any(|end| end.file == position.file && end.offset >= position.offset)
            {
                ensure!(
                    config.snapshot.mode.may_start_over(),
                    "the log at {position} was purged or is on another server, so changes may be missing: to start over, set the snapshot mode when_needed or another server_id"
                );
                tracing::warn!("the log at {position} is lost; starting over");
                saved = None;
            }
        }
        let current = match &saved {
            Some(saved) => saved.clone(),
            None => Checkpoint {
                server: server.identity.clone(),
                position: server::log_end(connection).await?,
                copied: BTreeSet::new(),
            },
        };
        Ok(Self {
            checkpoints,
            saved,
            current,
        })
    }

    /// Flushes first, so that a checkpoint is never ahead of the records in the broker.
    pub(crate) async fn save(&mut self, publisher: &mut Publisher) -> Result<()> {
        publisher.flush().await?;
        if self.saved.as_ref() != Some(&self.current) {
            self.checkpoints.save(&self.current).await?;
            self.saved = Some(self.current.clone());
        }
        Ok(())
    }
}
