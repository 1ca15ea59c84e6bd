//! Which limits of retention count, and when users hear that records are about to expire.

use std::collections::BTreeMap;
use std::time::Duration;

use rivven_fsm::retention::{
    AwaitedBackup, Backups, ClusterLimits, Dated, Expired, Kept, NO_LIMIT, Progress, Risk, Risks,
    Schedule, Scope,
};

use super::for_all;
use crate::retention::rules;

#[test]
fn a_pending_edit_of_the_cluster_deletes_only_what_both_specs_would() {
    let spec = |it: &[bool]| {
        let scope = if it[1] { Scope::All } else { Scope::Managed };
        it[0].then(|| {
            ClusterLimits::new(scope, if it[2] { 1 } else { 9 }, if it[3] { 0 } else { -1 })
        })
    };
    for_all::<8>(|deletes| {
        let (accepted, requested) = deletes.split_at(4);
        let both = [0, 1, 2, 3].map(|n| accepted[n] && requested[n]);
        assert_eq!(
            ClusterLimits::in_force(spec(accepted), spec(requested)),
            spec(&both)
        );
    });
}

#[test]
fn a_sink_is_warned_from_half_of_the_retention_of_a_dated_record() {
    for_all(|[has_limit, is_dated, is_old]| {
        let kept = Kept {
            time: if has_limit { 100 } else { NO_LIMIT },
            ..Kept::ALL
        };
        let oldest = Dated {
            offset: 0,
            at: is_dated.into(),
        };
        let risk = Schedule::default().risk(("orders", 0), kept, oldest, 50 + i64::from(is_old));
        assert_eq!(
            risk,
            (has_limit && is_dated && is_old).then_some(Risk::Expires(101))
        );
    });
}

#[test]
fn every_sink_at_risk_is_named_with_its_earliest_loss_or_counted() {
    let mut risks = Risks::default();
    assert_eq!(risks.cause(), None);
    for count in 1..12_usize {
        for risk in [Risk::Outgrows, Risk::Expires(1000), Risk::Expires(2000)] {
            risks.add((&count.to_string(), "orders"), risk);
        }
        let message = risks.cause().unwrap().message;
        let unnamed = count - message.matches("00:00:01Z").count();
        assert_eq!(
            message.contains(&format!("{unnamed} more")),
            unnamed > 0,
            "{message}"
        );
    }
}

#[test]
fn records_that_a_backup_lacks_are_reported_and_checked_often_until_it_has_caught_up() {
    const NOW: i64 = 3_600_000;
    let backups = |caught_up| {
        let progress = Progress::Continuous {
            pod_created: Some(0),
            caught_up: Some(caught_up),
            recoverable_until: None,
        };
        Backups(vec![AwaitedBackup {
            progress,
            ..AwaitedBackup::default()
        }])
    };
    for_all(|[catches_up]| {
        let mut schedule = Schedule::default();
        let (rules, resync) = (rules(Kept::ALL), Duration::from_mins(5));
        schedule.begin(&rules, Vec::new(), NOW, NOW);
        schedule.over(resync);
        assert_eq!(schedule.holds(), None, "no limit counts yet");
        let expired = Expired {
            topic: "orders".to_owned(),
            offsets: vec![(0, 1)],
        };
        assert_eq!(
            schedule.deletable(&backups(0), expired, &BTreeMap::new()),
            None
        );
        schedule.review_holds(&backups(if catches_up { NOW } else { 1 }), &rules);
        schedule.over(Duration::ZERO);
        assert_eq!(
            schedule.holds().unwrap().cause(None, NOW).is_none(),
            catches_up
        );
        assert_eq!(schedule.wait(NOW, resync) == resync, catches_up);
    });
}
