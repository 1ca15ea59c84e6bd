//! Which cluster an archive belongs to.
//!
//! Each owner adds a file `owners/GENERATION-UID.owner` that holds its name, and the highest
//! generation counts. So a hand-over needs neither an overwrite nor a delete.

use std::cmp::Reverse;

use anyhow::Result;
use chrono::{DateTime, Utc};
use clap::Args;
use futures::TryStreamExt;

use super::files::Archive;
use crate::failure::Blocked;

const OWNERS: &str = "owners";

/// Who writes to an archive.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct Identity {
    /// Identifies the cluster. An archive belongs to the first cluster that writes to it
    #[arg(long, global = true, value_name = "UID", env = "RIVVEN_BACKUP_CLUSTER_UID", value_parser = file_name)]
    cluster_uid: Option<String>,
    /// The name of the cluster, for messages
    #[arg(
        long,
        global = true,
        value_name = "NAME",
        env = "RIVVEN_BACKUP_CLUSTER_NAME"
    )]
    cluster_name: Option<String>,
    /// The name of the schedule. It prunes only its own restore points
    #[arg(long, global = true, value_name = "NAME", env = "RIVVEN_BACKUP_NAME", value_parser = file_name)]
    pub backup_name: Option<String>,
    /// Take the archive over, if it belongs to this other cluster
    #[arg(
        long,
        global = true,
        value_name = "UID",
        env = "RIVVEN_BACKUP_TAKE_OVER"
    )]
    take_over: Option<String>,
}

fn file_name(text: &str) -> Result<String, &'static str> {
    let allowed = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
    let valid = text.starts_with(|c: char| c.is_ascii_alphanumeric()) && text.chars().all(allowed);
    valid
        .then(|| text.to_owned())
        .ok_or("use letters and digits, and after the first also `.`, `_` and `-`")
}

pub(crate) struct Owner {
    generation: u32,
    uid: String,
    pub since: DateTime<Utc>,
}

impl Owner {
    pub async fn of(archive: &Archive) -> Result<Option<Self>> {
        let files: Vec<_> = archive.list(OWNERS).try_collect().await?;
        let owners = files.iter().filter_map(|(name, meta)| {
            let (generation, uid) = name.strip_suffix(".owner")?.split_once('-')?;
            Some(Self {
                generation: generation.parse().ok()?,
                uid: uid.to_owned(),
                since: meta.last_modified,
            })
        });
        // If two clusters claimed the same generation, the first one wins.
        Ok(owners.min_by_key(|owner| (Reverse(owner.generation), owner.since, owner.uid.clone())))
    }

    async fn refuse(&self, archive: &Archive) -> Result<()> {
        let name = archive.get(&path(self.generation, &self.uid)).await?;
        let (name, uid) = (String::from_utf8_lossy(&name), &self.uid);
        Err(Blocked::OtherCluster(format!(
            "the archive belongs to another cluster, {}: use another path, or take it over by annotating the RivvenBackup rivven.io/take-over-archive={uid} (without the operator: --take-over {uid})",
            name.trim()
        ))
        .into())
    }
}

impl Identity {
    /// Becomes the owner if there is none or a hand-over was requested. Fails if another cluster is.
    pub async fn claim(&self, archive: &Archive) -> Result<()> {
        let Some(uid) = &self.cluster_uid else {
            return Ok(());
        };
        let generation = match Owner::of(archive).await? {
            None => 0,
            Some(owner) if owner.uid == *uid => return Ok(()),
            Some(owner) if self.takes_over(&owner.uid) => owner.generation.saturating_add(1),
            Some(owner) => return owner.refuse(archive).await,
        };
        let name = self.cluster_name.as_ref().unwrap_or(uid);
        archive
            .put(&path(generation, uid), format!("{name}\n").into())
            .await?;
        self.check(archive).await
    }

    /// Fails if another cluster is the owner.
    pub async fn check(&self, archive: &Archive) -> Result<()> {
        let Some(uid) = &self.cluster_uid else {
            return Ok(());
        };
        match Owner::of(archive).await? {
            Some(owner) if owner.uid != *uid => owner.refuse(archive).await,
            _ => Ok(()),
        }
    }

    /// For a broker that lacks saved records. Without a uid, it counts as another cluster if the
    /// archive has an owner, or was written from `other_address`.
    pub async fn check_anonymous(
        &self,
        archive: &Archive,
        other_address: Option<&str>,
    ) -> Result<()> {
        if self.cluster_uid.is_some() {
            return Ok(());
        }
        match (Owner::of(archive).await?, other_address) {
            (Some(owner), _) if !self.takes_over(&owner.uid) => owner.refuse(archive).await,
            (None, Some(address)) if !self.takes_over(address) => Err(Blocked::OtherCluster(format!(
                "the archive belongs to another cluster, at {address}, with other records: use another path, or take it over with --take-over {address}"
            ))
            .into()),
            _ => Ok(()),
        }
    }

    fn takes_over(&self, owner: &str) -> bool {
        self.take_over.as_deref().map(str::trim) == Some(owner)
    }
}

fn path(generation: u32, uid: &str) -> String {
    format!("{OWNERS}/{generation}-{uid}.owner")
}
