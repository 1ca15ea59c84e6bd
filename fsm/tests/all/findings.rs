//! Each fact is reported with its own reason, from its threshold on, and is polled if no watch reports its end.

use std::time::Duration;

use chrono::{DateTime, TimeDelta, Utc};
use rivven_fsm::backup;
use rivven_fsm::certificate::Validity;
use rivven_fsm::cluster::{Object, Trimmer};
use rivven_fsm::facts::{MissingPod, Presence};
use rivven_fsm::reconcile::Decision;
use rivven_fsm::retention::{Enforcement, Permission, Preconditions, Scope};
use rivven_fsm::status::{Cause, ConditionStatus, ConditionType, Reason};

use crate::common::backups::a_backup;
use crate::common::invariants::permissions::permissions;
use crate::common::values::text;
use crate::common::{now, pod};
use crate::sequences::cluster::{Cluster, RELEASED};
use crate::sequences::run::Run;
use crate::sequences::world::SETTLE;

/// A reason, the least number at which it is reported, and the fact with that number.
type Threshold<T> = (Reason, u32, fn(&mut T, u32));

fn some(n: u32) -> Option<String> {
    (n > 0).then(text)
}

fn list(n: u32) -> Vec<String> {
    Vec::from_iter(some(n))
}

/// The end of a certificate that was issued for 90 days so many days ago.
fn expiry(age: u32) -> DateTime<Utc> {
    now() + TimeDelta::days(90 - i64::from(age))
}

fn certificate(w: &mut Cluster) -> &mut Validity {
    w.objects.security.served.get_or_insert_default()
}

fn starting_trimmer(w: &mut Cluster, minutes: u32) {
    let mut pod = pod(0, "", false);
    pod.created = now() - TimeDelta::minutes(minutes.into());
    w.objects.sidecars.trimmer = Some(Trimmer::Container(Box::new(pod)));
}

#[rustfmt::skip]
const OF_CLUSTER: &[Threshold<Cluster>] = &[
    (Reason::RestoreIncomplete, 1, |w, n| w.objects.recovery.incomplete_restore = some(n)),
    (Reason::NothingRestored, 1, |w, n| w.objects.recovery.empty_restore = some(n)),
    (Reason::NamespaceUnwatched, 1, |w, n| w.objects.objects.namespaces.unwatched.extend(some(n))),
    (Reason::AllowedNamespaceUnwatched, 1, |w, n| w.objects.objects.namespaces.unwatched_entries.extend(some(n))),
    (Reason::AuditMode, 1, |w, n| w.objects.security.is_audited = n > 0),
    (Reason::AccessNotApplied, 1, |w, n| w.objects.security.access_problems = list(n)),
    (Reason::SizeWithoutUnit, 1, |w, n| w.objects.admission.size_without_unit = some(n)),
    (Reason::ConnectionLimitReached, 1, |w, n| w.objects.sidecars.connection_limit = some(n)),
    (Reason::NotAllowedByInstallation, 1, |w, n| w.objects.admission.not_allowed = list(n)),
    (Reason::VolumeRepaired, 1, |w, n| w.objects.storage.check.repaired = some(n)),
    (Reason::VolumeUnchecked, 1, |w, n| w.objects.storage.check.unchecked = some(n)),
    (Reason::ClientsUnprotected, 1, |w, n| w.objects.sidecars.clients_unprotected = some(n)),
    (Reason::TransactionsInUse, 1, |w, n| w.objects.sidecars.proxy.get_or_insert_default().has_transactions = n > 0),
    (Reason::TransactionsInUse, 1, |w, n| w.objects.sidecars.has_aborted_records = n > 0),
    (Reason::ClientsUnprotected, 1, |w, n| w.objects.sidecars.waits_for_proxy = n > 0),
    (Reason::BudgetRefused, 1, |w, n| if let Some(why) = some(n) { (w.other_object, w.service) = (Object::PodDisruptionBudget, Presence::Refused { why }); }),
    (Reason::RebuildDelayShort, 46, |w, n| w.objects.recovery.rebuild.on_node_loss = Some(Duration::from_mins((60 - n).into()))),
    (Reason::TopicsNotOpened, 1, |w, n| w.objects.sidecars.open_files.get_or_insert_default().closed = some(n)),
    (Reason::FileLimitLow, 257, |w, n| w.objects.sidecars.open_files.get_or_insert_default().segments = n.into()),
    (Reason::FileLimitLow, 513, |w, n| w.objects.sidecars.open_files.get_or_insert_default().connections = n.into()),
    (Reason::ManyAbortedRecords, 50, |w, n| {
        let ranges = w.objects.sidecars.proxy.get_or_insert_default().aborted.get_or_insert_default();
        ranges.limit = 100;
        ranges.count = n.into();
    }),
    (Reason::DiskFull, 1, |w, n| w.disk.is_full = n > 0),
    (Reason::WriteFailed, 1, |w, n| w.processes[0].refuses_writes = n > 0),
    (Reason::StorageShrinkRefused, 1, |w, n| w.objects.admission.kept_size = some(n)),
    (Reason::LoginsEnded, 1, |w, n| w.objects.security.logins_ended = some(n)),
    (Reason::RebuildImpossible, 1, |w, n| w.objects.recovery.rebuild.backup_problem = some(n)),
    (Reason::VolumeUnprotected, 1, |w, n| w.objects.recovery.rebuild.refused_replacement = some(n)),
    (Reason::RebuildIncomplete, 1, |w, n| w.objects.recovery.rebuild.shortfalls = list(n)),
    (Reason::Unreadable, 1, |w, n| w.objects.recovery.rebuild.unreadable_node = some(n)),
    (Reason::PodRefused, 1, |w, n| w.objects.recovery.missing_restore_pod = some(n).map(|why| MissingPod::Refused { why })),
    (Reason::WalNotTrimmed, 1, |w, n| w.objects.sidecars.trimmer = some(n).map(Trimmer::Omitted)),
    (Reason::WalNotTrimmed, 2, starting_trimmer),
    (Reason::CertificateEnding, 76, |w, n| certificate(w).expires = Some(expiry(n))),
    (Reason::CertificateEnding, 76, |w, n| certificate(w).ca_expires = Some(expiry(n))),
    (Reason::CertificateInvalid, 90, |w, n| certificate(w).expires = Some(expiry(n))),
    (Reason::CertificateInvalid, 90, |w, n| certificate(w).client_ca_expires = Some(expiry(n))),
    (Reason::PrerequisiteMissing, 1, |w, n| certificate(w).deleted = n > 0),
];

#[rustfmt::skip]
const OF_BACKUP: &[Threshold<backup::Observation>] = &[
    (Reason::BackupIncomplete, 1, |it, n| it.archive.incomplete = some(n)),
    (Reason::PruningFailed, 1, |it, n| it.archive.not_pruned = some(n)),
    (Reason::UploadsSuperseded, 1, |it, n| it.archive.superseded = some(n)),
    (Reason::BackupBehind, 121, |it, n| it.follower.get_or_insert_default().behind = Duration::from_secs(n.into())),
    (Reason::RecordsGone, 1, |it, n| it.follower.get_or_insert_default().report.diverged = some(n)),
    (Reason::PodRefused, 1, |it, n| it.archive_job.missing_pod = some(n).map(|why| MissingPod::Refused { why })),
    (Reason::NotAllowedByInstallation, 1, |it, n| it.archive_job.not_allowed = list(n)),
    (Reason::ArchiveOnBrokerVolume, 1, |it, n| it.archive_job.on_broker_volume = some(n)),
];

fn assert_thresholds<T, S>(
    table: &[Threshold<T>],
    decide: impl Fn(&dyn Fn(&mut T)) -> Decision<S>,
) {
    for (reason, least, fact) in table {
        for n in least - 1..=least + 1 {
            let decision = decide(&|it| fact(it, n));
            let is_reported = decision.findings().iter().any(|it| it.reason() == *reason);
            assert_eq!(is_reported, n >= *least, "{reason} at {n}");
        }
    }
}

fn of_cluster(fact: &dyn Fn(&mut Cluster)) -> Decision<rivven_fsm::cluster::Step> {
    let mut run = Run::<Cluster>::after(&[RELEASED, SETTLE]);
    fact(&mut run.world);
    run.reconcile(None)
}

#[test]
fn a_cluster_reports_each_fact_from_its_threshold_on() {
    assert_thresholds(OF_CLUSTER, of_cluster);
}

#[test]
fn no_warning_changes_what_the_other_kinds_may_do() {
    let healthy = permissions(of_cluster(&|_| {}).status());
    assert!(healthy.allows_changes());
    for (reason, least, fact) in OF_CLUSTER {
        let decision = of_cluster(&|it| fact(it, *least));
        assert_eq!(permissions(decision.status()), healthy, "{reason}");
    }
}

#[test]
fn retention_is_reported_as_enforced_exactly_when_it_may_delete() {
    for bits in 0..32 {
        let mut it = Preconditions {
            scope: Some(Scope::All),
            ..Preconditions::default()
        };
        [
            it.is_current,
            it.serves,
            it.is_paused,
            it.has_open_loss,
            it.awaits_confirmation,
        ] = [1, 2, 4, 8, 16].map(|bit| bits & bit != 0);
        let decision = of_cluster(&|w| {
            w.objects.spec.stopped = !it.serves;
            w.objects.retention.preconditions = Some(it);
            w.objects.retention.enforcement = Some(Enforcement {
                is_turned_off: false,
                scope: it.scope,
                segment_bytes: 1,
                volume_bytes: 1 << 30,
                fewest_bytes: None,
                failure: None,
            });
        });
        let reported = decision
            .status()
            .condition(ConditionType::RetentionEnforced)
            .unwrap();
        let may_delete = it.permission() == Permission::Delete(Scope::All);
        assert_eq!(
            reported.status == ConditionStatus::True,
            may_delete,
            "{it:?}"
        );
    }
}

#[test]
fn a_backup_reports_each_fact_from_its_threshold_on() {
    assert_thresholds(OF_BACKUP, |fact| backup::decide(&a_backup(fact)));
}

#[test]
fn a_cluster_polls_only_for_what_no_watch_reports() {
    let seconds = |fact: fn(&mut Cluster)| of_cluster(&fact).requeue().map(|it| it.as_secs());
    assert_eq!(seconds(|_| {}), Some(60), "only the proxy is asked");
    assert_eq!(seconds(|w| starting_trimmer(w, 2)), Some(60));
    assert_eq!(seconds(|w| starting_trimmer(w, 0)), Some(10));
    assert_eq!(
        seconds(|w| w.objects.recovery.rebuild.backup_problem = some(1)),
        Some(10)
    );
    assert_eq!(
        seconds(|w| w.objects.recovery.rebuild.unreadable_node = some(1)),
        Some(10)
    );
    assert_eq!(
        seconds(|w| w.objects.recovery.missing_restore_pod = Some(MissingPod::Expected)),
        Some(10)
    );
    assert_eq!(
        seconds(|w| certificate(w).expires = Some(w.objects.meta.now + TimeDelta::seconds(30))),
        Some(30)
    );
}

#[test]
fn a_cluster_says_what_retention_waits_for() {
    use rivven_fsm::status::Reason::{WaitingForBackup, WaitingForSink};
    for (reason, summary) in [
        (WaitingForBackup, "retention waits for a backup"),
        (WaitingForSink, "retention waits for a sink"),
    ] {
        let decision = of_cluster(&|w| w.objects.retention.hold = Some(Cause::new(reason, text())));
        assert!(
            decision.findings().iter().any(|it| it.summary() == summary),
            "{reason}"
        );
    }
}
