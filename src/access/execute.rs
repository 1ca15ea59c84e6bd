//! The steps that bring a policy to the proxy.

use tokio::time::Instant;
use tracing::{info, warn};

use super::desired::Desired;
use crate::k8s::key::ObjectKey;
use crate::k8s::object;
use crate::k8s::write::error::StepError;
use crate::k8s::write::executor::Executor;
use crate::memory::Access;
use crate::names;
use crate::reconcile::Context;

pub(super) async fn write_secret(
    executor: &Executor,
    mut desired: Desired,
    access: &mut Access,
) -> Result<(), String> {
    desired
        .data
        .insert(names::ACCESS_KEY.to_owned(), desired.policy);
    let write = async {
        executor.ensure_leader()?;
        let live = access.live.as_deref();
        executor
            .store(Some(&desired.object), live, Some(desired.data))
            .await
    };
    match write.await {
        Ok((stored, outcome)) => {
            info!(step = "WriteAccess", %outcome);
            access.set_live(Some(object::typed(&stored)));
            (access.waiting_since, access.refreshed_at) = (None, None);
        }
        // Secrets are not watched, so the next reconcile reads it again.
        Err(StepError::Moved(_)) if access.live.is_some() => access.read_at = None,
        Err(error) => {
            return Err(format!(
                "the Secret with the logins and rules could not be written: {error}"
            ));
        }
    }
    Ok(())
}

pub(super) async fn refresh_pod(ctx: &Context, cluster: ObjectKey<'_>, access: &mut Access) {
    access.refreshed_at = Some(Instant::now());
    let pod = names::pod(cluster.name, 0);
    let write = async {
        ctx.executor.ensure_leader()?;
        ctx.executor
            .refresh_pod(cluster.namespace, &pod, ctx.now())
            .await
    };
    if let Err(error) = write.await {
        warn!(%pod, %error, "the pod could not be annotated, so new logins and rules take up to two minutes");
    }
}
