//! Jobs are judged by the operator's container.

use super::*;
use crate::support::connects::CONNECTS;
use crate::support::{
    BACKUPS, assert_message, assert_phase, backup, condition, connect, restore, status,
};

fn inject_mesh(world: &World) {
    world
        .sim
        .mutate(|it| inject(it, "containers", Behaviour::ENDLESS_IMAGE));
}

#[tokio::test(start_paused = true)]
async fn a_restored_volume_and_a_finite_source_are_done_once_despite_a_sidecar() {
    let mut world = started(1);
    inject_mesh(&world);
    world.apply(one_broker(
        &json!({ "restoreFrom": { "source": { "url": "s3://archive/x" } } }),
    ));
    let mut finite = source();
    finite["sources"][0]["config"] = json!({ "max_events": 5 });
    world.apply_and_settle(connect(&finite)).await;
    world.restart();
    world.settle().await.unwrap();
    assert_phase(&status(&world), "Ready", "AsWanted");
    assert_message(&world.status(CONNECTS, "p"), "1 completed");
    assert_eq!(world.each("pods", "/metadata/name"), [BROKER]);
    assert_eq!(created(&world, "rivven-"), 3);
}

#[tokio::test(start_paused = true)]
async fn a_job_ends_only_after_its_result_is_stored() {
    let world = with_broker(&json!({})).await;
    inject_mesh(&world);
    world.sim.refuse(|it| {
        it["metadata"]["annotations"]
            .to_string()
            .contains("rivven.io/last-")
            .then(|| REFUSAL.into())
    });
    world.apply(backup(&json!({})));
    world.apply(restore(&json!({})));
    says(&world, BACKUPS, "b", REFUSAL).await;
    says(&world, RESTORES, "r", REFUSAL).await;
    world.pass(10).await;
    assert_eq!(world.list("pods").len(), 3);
    world.sim.refuse(|_| None);
    world.pass(30).await;
    assert_eq!(world.each("pods", "/metadata/name"), [BROKER]);
    assert_eq!(created(&world, "rivven-"), 3);
}

#[tokio::test(start_paused = true)]
async fn a_failed_attempt_is_retried_despite_a_sidecar_unless_that_is_hopeless() {
    let world = with_broker(&json!({})).await;
    inject_mesh(&world);
    jobs_end(&world, Behaviour::EndsWith(1, "timeout".into()));
    world.apply(restore(&json!({})));
    let first = says(&world, RESTORES, "r", "; another attempt follows").await;
    assert_message(&first, "rivven-restore-r-0 -c rivven`");
    assert!(condition(&first, "Stalled").is_null());

    jobs_end(&world, Behaviour::EndsWith(5, "no such point".into()));
    let last = says(&world, RESTORES, "r", "; no further attempt follows").await;
    assert_message(&condition(&last, "Stalled"), "no such point");
    assert!(condition(&last, "Reconciling").is_null());
    assert_eq!(created(&world, "rivven-restore-r"), 2);
}

#[tokio::test(start_paused = true)]
async fn a_run_that_hangs_for_two_intervals_is_overdue_unless_the_backup_is_suspended() {
    for is_first in [true, false] {
        let world = with_broker(&json!({})).await;
        if is_first {
            jobs_end(&world, Behaviour::Ok);
        }
        world
            .apply_and_settle(backup(&json!({ "schedule": "0 * * * *" })))
            .await;
        jobs_end(&world, Behaviour::Ok);
        schedule_run(&world, "hangs");
        world.sim.advance(Duration::from_mins(110));
        world.pass(15).await;
        assert_ne!(world.phase(BACKUPS, "b"), "Degraded");
        world.sim.advance(Duration::from_mins(10));
        let late = says(&world, BACKUPS, "b", "reports no progress").await;
        assert_phase(&late, "Degraded", "BackupOverdue");
        assert!(world.scrape().contains(r#"reason="BackupOverdue""#));
        world.change("RivvenBackup", "b", &json!({ "suspend": true }));
        world.pass(3).await;
        assert!(!world.scrape().contains(r#"reason="BackupOverdue""#));
    }
}

#[tokio::test(start_paused = true)]
async fn a_scheduled_run_quotes_the_refusal_of_its_pod_or_of_its_job() {
    for kind in ["Pod", "Job"] {
        let world = with_broker(&json!({})).await;
        world
            .apply_and_settle(backup(&json!({ "schedule": "0 * * * *" })))
            .await;
        world
            .sim
            .refuse(move |it| (it["kind"] == kind).then(|| REFUSAL.into()));
        world.sim.advance(Duration::from_hours(1));
        schedule_run(&world, "refused");
        assert_phase(
            &says(&world, BACKUPS, "b", REFUSAL).await,
            "Degraded",
            "PodRefused",
        );
    }
}
