//! Reports unreadable namespaces: once in the log, and in metrics and readiness until they recover.

use std::time::Duration;

use tokio::time::{sleep, timeout};
use tracing::{error, info};

use crate::k8s::caches::progress::{Progress, Unreadable, describe_scope};
use crate::process::health::Health;
use crate::process::metrics::Metrics;

const POLL_INTERVAL: Duration = Duration::from_secs(5);
const DEBOUNCE: Duration = Duration::from_secs(1);

pub(super) async fn report_unreadable_namespaces(
    progress: Progress,
    health: Health,
    metrics: Metrics,
    on_recovery: impl Fn(),
) {
    let (mut known, mut changes) = (Vec::<Unreadable>::new(), progress.changes());
    loop {
        changes.mark_unchanged();
        if progress.unreadable() != known {
            // Permissions in a namespace are revoked together, so wait for the other watches.
            sleep(DEBOUNCE).await;
            let failing = progress.unreadable();
            let is_among = |all: &[Unreadable], one: &Unreadable| {
                all.iter().any(|other| other.scope == one.scope)
            };
            for lost in failing.iter().filter(|one| !is_among(&known, one)) {
                error!("{lost}");
            }
            for recovered in known.iter().filter(|one| !is_among(&failing, one)) {
                info!("{} can be read again", describe_scope(&recovered.scope));
            }
            let kinds = |all: &[Unreadable]| all.iter().map(|it| it.kinds.len()).sum::<usize>();
            if kinds(&failing) < kinds(&known) {
                on_recovery();
            }
            let unread = |one: &Unreadable| {
                let namespace = one.scope.clone().unwrap_or_default();
                one.kinds
                    .clone()
                    .into_iter()
                    .map(move |kind| (namespace.clone(), kind))
            };
            metrics.unreadable(failing.iter().flat_map(unread));
            health.set_unreadable(failing.iter().map(Unreadable::to_string).collect());
            known = failing;
            progress.wake();
        }
        // A standby that takes over stays ready while it lists.
        if progress.is_ready() {
            health.set_ready(true);
        } else if !known.is_empty() {
            health.set_ready(false);
        }
        // A watch can also time out, which sends no notification.
        let _ = timeout(POLL_INTERVAL, changes.changed()).await;
    }
}
