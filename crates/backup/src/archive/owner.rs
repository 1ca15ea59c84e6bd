//! Which cluster an archive belongs to.

use anyhow::Result;
use clap::Args;
use rivven_contract::backup;

use super::files::Archive;
use super::generations::{Generations, Owner};
use super::voucher::Voucher;
use crate::failure::{Blocked, NotOwner};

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
    #[command(flatten)]
    pub voucher: Voucher,
}

fn file_name(text: &str) -> Result<String, &'static str> {
    let allowed = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
    let valid = text.starts_with(|c: char| c.is_ascii_alphanumeric()) && text.chars().all(allowed);
    valid
        .then(|| text.to_owned())
        .ok_or("use letters and digits, and after the first also `.`, `_` and `-`")
}

impl Identity {
    async fn refuse<T>(&self, archive: &Archive, owner: &Owner) -> Result<T> {
        let (name, uid) = (owner.name(archive).await?, &owner.uid);
        let situation = if self.cluster_name.as_ref() == Some(&name) {
            format!(
                "an earlier cluster, or one that runs elsewhere, with the same name {name}. If this cluster has started empty, recover its records first (docs/repair/recover.md#a-namespace-was-deleted). Otherwise"
            )
        } else {
            format!("another cluster, {name}:")
        };
        let message = format!(
            "the archive belongs to {situation} use another path, or take it over by annotating the RivvenBackup rivven.io/take-over-archive={uid} (without the operator: --take-over {uid})"
        );
        Err(NotOwner::error(
            backup::Owner::new(uid.clone(), Some(name)),
            message,
        ))
    }

    /// Becomes the owner if there is none or a hand-over was requested. Fails if another cluster is.
    pub async fn claim(&self, archive: &Archive) -> Result<Generations> {
        let all = Generations::list(archive).await?;
        let Some(uid) = &self.cluster_uid else {
            return Ok(all);
        };
        match all.owner() {
            Some(owner) if owner.uid == *uid => return Ok(all),
            Some(owner) if !self.takes_over(&owner.uid) => {
                return self.refuse(archive, owner).await;
            }
            Some(_) => self.voucher.require("take the archive over").await?,
            None => {}
        }
        let name = self.cluster_name.as_ref().unwrap_or(uid);
        all.add_owner(archive, uid, name).await?;
        self.check(archive).await
    }

    /// Fails if another cluster is the owner.
    pub async fn check(&self, archive: &Archive) -> Result<Generations> {
        let all = Generations::list(archive).await?;
        match all.owner().zip(self.cluster_uid.as_ref()) {
            Some((owner, uid)) if owner.uid != *uid => self.refuse(archive, owner).await,
            _ => Ok(all),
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
        match (Generations::list(archive).await?.owner(), other_address) {
            (Some(owner), _) if !self.takes_over(&owner.uid) => self.refuse(archive, owner).await,
            (None, Some(address)) if !self.takes_over(address) => Err(Blocked::OtherCluster(format!(
                "the archive belongs to another cluster, at {address}, with other records: use another path, or take it over with --take-over {address}"
            ))
            .into()),
            _ => Ok(()),
        }
    }

    pub fn takes_over(&self, owner: &str) -> bool {
        self.take_over.as_deref().map(str::trim) == Some(owner)
    }
}
