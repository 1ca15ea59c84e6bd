//! What cannot be read is told: once in the log, and in metrics and readiness as long as it lasts.

use std::time::Duration;

use tokio::time::{sleep, timeout};
use tracing::{error, info};

use crate::k8s::caches::progress::{Progress, Unreadable, describe_scope};
use crate::process::health::Health;
use crate::process::metrics::Metrics;

/// How often it is checked what cannot be read, if no watch tells of a change.
const LOOK: Duration = Duration::from_secs(5);
/// How long other watches may take to be refused as well.
const MOMENT: Duration = Duration::from_secs(1);

pub(super) async fn report_unreadable_namespaces(
    progress: Progress,
    health: Health,
    metrics: Metrics,
) {
    let (mut known, mut changes) = (Vec::<Unreadable>::new(), progress.changes());
    loop {
        changes.mark_unchanged();
        if progress.unreadable() != known {
            // Whoever loses a right in a namespace loses the others in the same moment.
            sleep(MOMENT).await;
            let blind = progress.unreadable();
            let is_among = |all: &[Unreadable], one: &Unreadable| {
                all.iter().any(|other| other.scope == one.scope)
            };
            for lost in blind.iter().filter(|one| !is_among(&known, one)) {
                error!("{lost}");
            }
            for back in known.iter().filter(|one| !is_among(&blind, one)) {
                info!("{} can be read again", describe_scope(&back.scope));
            }
            let unread = |one: &Unreadable| {
                let namespace = one.scope.clone().unwrap_or_default();
                one.kinds
                    .clone()
                    .into_iter()
                    .map(move |kind| (namespace.clone(), kind))
            };
            metrics.unreadable(blind.iter().flat_map(unread));
            health.set_unreadable(blind.iter().map(Unreadable::to_string).collect());
            known = blind;
            progress.wake();
        }
        // A standby that takes over stays ready while it lists.
        if progress.is_ready() {
            health.set_ready(true);
        } else if !known.is_empty() {
            health.set_ready(false);
        }
        // Time alone makes a watch blind, too.
        let _ = timeout(LOOK, changes.changed()).await;
    }
}
