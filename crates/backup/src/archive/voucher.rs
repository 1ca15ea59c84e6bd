//! Tells a pod of the archive's owner from a copy of it.
//!
//! A restore of a namespace copies the cluster's uid together with the pod template, but gives each pod a
//! new uid. The operator annotates its own pods with their uids, and the kubelet writes that to a file.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, ensure};
use clap::Args;
use tokio::time::{Instant, sleep};

const POLL: Duration = Duration::from_millis(200);

#[derive(Clone, Debug, Default, Args)]
pub(crate) struct Voucher {
    /// Follow the broker or record a loss only once this file holds the uid of the pod
    #[arg(
        long = "voucher",
        global = true,
        value_name = "FILE",
        env = "RIVVEN_BACKUP_VOUCHER"
    )]
    file: Option<PathBuf>,
    /// The uid of the pod
    #[arg(long, global = true, value_name = "UID", env = "RIVVEN_BACKUP_POD_UID")]
    pod_uid: Option<String>,
    /// How long to wait for that file, which a kubelet can take over a minute to update
    #[arg(
        long,
        global = true,
        value_name = "N",
        env = "RIVVEN_BACKUP_WAIT_SECONDS",
        default_value_t = 100
    )]
    wait_seconds: u32,
}

impl Voucher {
    /// Also true outside of the operator's pods, where nothing asks for a voucher.
    pub fn is_valid(&self) -> bool {
        self.file.as_ref().is_none_or(|file| {
            let vouched = std::fs::read_to_string(file).unwrap_or_default();
            !vouched.is_empty() && self.pod_uid.as_deref() == Some(vouched.trim())
        })
    }

    /// Waits until the operator has vouched for this pod, which it must before this `action`.
    pub async fn require(&self, action: &str) -> Result<()> {
        let deadline = Instant::now() + Duration::from_secs(self.wait_seconds.into());
        while !self.is_valid() {
            ensure!(
                Instant::now() < deadline,
                "the operator has not vouched for this pod, so it does not {action}: check that the operator runs. In a restored or copied namespace, delete the backup's Deployment, CronJob and Jobs"
            );
            sleep(POLL).await;
        }
        Ok(())
    }
}
