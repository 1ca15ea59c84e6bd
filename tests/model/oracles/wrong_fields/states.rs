//! A refusal is also visible on an object that waits, upgrades, is paused or is Degraded.

use rivven_test_support::certificates::Ca;
use serde_json::{Value, json};

use super::installation::{BACKUP, install, set_spec};
use super::mistakes::{self, CATALOG};
use super::visibility::{Seen, refusal};
use crate::level::few;
use crate::support::play::{CLUSTER, CONNECT, Subject, TOPIC};
use crate::support::{World, condition, over, text, until};

#[derive(Clone, Copy, Debug, PartialEq)]
enum State {
    /// A restart waits for its maintenance window.
    Upgrading,
    Paused,
    Suspended,
    /// The object's cluster does not serve.
    Waiting,
    /// The certificate has expired, which is an outage.
    Degraded,
}

impl State {
    /// Brings the object into this state. Returns the reason, and the fields of the spec that keep it there.
    async fn enter(self, world: &World, subject: Subject) -> (&'static str, Value) {
        let (reason, fields) = match self {
            Self::Upgrading => {
                let never = json!([{ "schedule": "0 3 29 2 *", "durationMinutes": 1 }]);
                let fields = json!({ "maintenanceWindows": never, "podLabels": { "a": "b" } });
                ("OutsideMaintenanceWindow", fields)
            }
            Self::Paused => (
                "Paused",
                json!({ "paused": true, "podLabels": { "a": "b" } }),
            ),
            Self::Suspended => ("BackupSuspended", json!({ "suspend": true })),
            Self::Waiting => {
                world.fleet.down(true);
                ("ClusterNotReady", json!({}))
            }
            Self::Degraded => {
                let valid = 0..world.sim.now().timestamp() + 150;
                let names = ["*.rivven-x-headless.default.svc.cluster.local"];
                world.secret("brokers", &Ca::new("ca").issue_valid(&names, valid).data());
                let fields = json!({ "tls": { "enabled": true, "certSecretName": "brokers" } });
                ("CertificateInvalid", fields)
            }
        };
        set_spec(
            world,
            subject,
            &over(CATALOG["specs"][subject.0].clone(), &fields),
        );
        let has_entered = || world.status(subject.1, subject.2)["reason"] == reason;
        until(world, reason, |_| has_entered()).await;
        world.settle().await.unwrap();
        (reason, fields)
    }
}

/// Returns whether the edit is refused.
async fn check(subject: Subject, state: State, field: &str, wrong: &Value) -> Result<bool, String> {
    let world = &install(subject).await;
    let (reason, fields) = state.enter(world, subject).await;
    let before = world.status(subject.1, subject.2);
    assert_eq!(before["reason"], reason, "{state:?}: {}", before["message"]);
    let seen = Seen::of(world, subject);

    set_spec(world, subject, &over(fields, wrong));
    world.pass(90).await;
    let status = world.status(subject.1, subject.2);
    let is_new = |it: &&Value| refusal(&before).is_none_or(|old| old["reason"] != it["reason"]);
    // The edit only waits: for a check, its certificate, the end of the pause, or the Secret of a connector.
    let is_wait = |it: &&Value| {
        let reason = text(&it["reason"]);
        reason.starts_with("Checking")
            || ["CertificateNotIssued", "Paused"].contains(&&*reason)
            || field.ends_with(".configSecretRef")
    };
    let Some(refusal) = refusal(&status).filter(is_new).filter(|it| !is_wait(it)) else {
        return Ok(false);
    };
    let message = text(&status["message"]);
    let beginning: String = text(&refusal["message"]).chars().take(40).collect();
    let is_visible = match state {
        State::Degraded => status["reason"] == reason && message.contains(&beginning),
        _ => status["reason"] == refusal["reason"] && message.starts_with(&beginning),
    };
    if !is_visible {
        return Err(format!(
            "{refusal} is hidden by {}: {message}",
            status["reason"]
        ));
    }
    let reasons = [
        refusal["reason"].clone(),
        condition(&status, "Ready")["reason"].clone(),
    ];
    seen.check_warning(&Seen::of(world, subject), &reasons, field)?;
    Ok(true)
}

/// Tries a sample of all fields, and those that are certain to be `refused`.
async fn check_fields(subject: Subject, state: State, refused: &[&str]) {
    let all = mistakes::of(subject.0);
    for name in refused {
        let (field, wrong) = all.iter().find(|it| it.0 == *name).unwrap();
        let is_refused = check(subject, state, field, wrong).await;
        assert_eq!(is_refused, Ok(true), "{state:?}, {field}");
    }
    let mut failed = Vec::new();
    for (field, wrong) in few(1, all) {
        if let Err(why) = check(subject, state, &field, &wrong).await {
            failed.push(format!("{state:?}, {field}: {why}"));
        }
    }
    assert!(failed.is_empty(), "{}", failed.join("\n"));
}

#[tokio::test(start_paused = true)]
async fn a_refusal_replaces_the_wait_for_a_window() {
    check_fields(CLUSTER, State::Upgrading, &["RivvenCluster.replicas"]).await;
}

#[tokio::test(start_paused = true)]
async fn a_refusal_replaces_a_pause() {
    check_fields(CLUSTER, State::Paused, &["RivvenCluster.replicas"]).await;
}

#[tokio::test(start_paused = true)]
async fn a_refusal_replaces_the_pause_of_a_connect() {
    let refused = ["RivvenConnect.replicas", "RivvenConnect.sinks.connector"];
    check_fields(CONNECT, State::Paused, &refused).await;
}

#[tokio::test(start_paused = true)]
async fn a_refusal_replaces_the_suspension_of_a_backup() {
    check_fields(BACKUP, State::Suspended, &["RivvenBackup.schedule"]).await;
}

#[tokio::test(start_paused = true)]
async fn a_refusal_replaces_the_wait_for_a_cluster() {
    let refused = ["RivvenTopic.partitions", "RivvenTopic.acls.principal"];
    check_fields(TOPIC, State::Waiting, &refused).await;
}

#[tokio::test(start_paused = true)]
async fn a_refusal_follows_an_outage_in_the_message() {
    check_fields(CLUSTER, State::Degraded, &["RivvenCluster.replicas"]).await;
}
