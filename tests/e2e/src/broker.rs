//! Kills and inspects brokers from outside Kubernetes.

use std::fs;

use anyhow::{Context, Result, bail};
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;

use crate::Place;

/// Kills a broker with SIGKILL.
pub async fn kill(place: &Place, pod: &str) -> Result<()> {
    kill_container(&place.get::<Pod>(pod).await?).await
}

/// Returns the soft and the hard limit of a broker's open files, as this machine's kernel reports them.
pub async fn file_limits(place: &Place, pod: &str) -> Result<(u64, u64)> {
    let uid = place.get::<Pod>(pod).await?.uid().context("no uid")?;
    for entry in fs::read_dir("/proc")?.flatten() {
        let read = |file| fs::read_to_string(entry.path().join(file)).unwrap_or_default();
        if read("cgroup").contains(&uid) && read("cmdline") == "/app\0" {
            let limits = read("limits");
            let (_, rest) = limits.split_once("Max open files").context("no limit")?;
            let mut numbers = rest.split_whitespace().map(str::parse);
            let mut next = || anyhow::Ok(numbers.next().context("no number")??);
            return Ok((next()?, next()?));
        }
    }
    bail!("no process of the broker in {pod} was found")
}

/// Kills the first container of a pod with SIGKILL.
pub(crate) async fn kill_container(pod: &Pod) -> Result<()> {
    let status = pod.status.as_ref();
    let id = status
        .and_then(|status| status.container_statuses.as_ref()?.first())
        .and_then(|container| container.container_id.as_ref())
        .with_context(|| format!("{} has no container", pod.name_any()))?;
    crate::commands::script("kill.sh", &[id]).await.map(drop)
}
