//! Each field and each annotation of each kind is set in turn. It changes a written object or the broker, or
//! the status names it, and then the operator is idle.

mod cases;
mod installation;
mod removals;

use std::collections::BTreeSet;
use std::time::Duration;

use rivven_contract::pattern::matches;
use serde_json::Value;

use self::cases::Case;
use self::installation::Installation;
use crate::level::few;
use crate::support::QUIET;

/// What may change nothing without a report, as patterns for the title of a case.
const EXCEPTIONS: &[&str] = &[
    // The example's value is what applies without it.
    "working: /cluster/auth/mechanism",
    "working: /cluster/auth/mode",
    "working: /cluster/auth/rbac/enabled",
    "working: /cluster/sidecars/proxyEnforcesMaxMessageBytes",
    "working: /cluster/version",
    "working: /connect/clusterRef/namespace",
    "working: /connect/image",
    "working: /topic/config/retentionMs",
    "*/decodingPlugin",
    // These act in a later event: a fault, a restart, the expiry of a record, a rotation or a deletion.
    "*/storage/autoExpand*",
    "working: /cluster/storage/rebuild/*",
    "stopped: /cluster/storage/rebuild/*",
    "working: /cluster/sidecars/proxyEnabled",
    "*/maintenanceWindows*",
    "working: /cluster/config/logRetention*",
    "stopped: /cluster/storage/deleteExpired",
    "*/rotationGraceSeconds",
    "*/reclaimPolicy",
    "*/deleteOnRemove",
    // This acts once the namespace has a user or a connect.
    "working: /cluster/namespaceQuotas",
    // These permit or confirm what the operator would otherwise wait for or refuse.
    "*/adopt*=true",
    "*/confirm-*",
    "*/force-version=*",
    "*/restart-now=*",
    "*/skip-image-check=*",
    "*/skip-pod-check=true",
    "*/skip-volume-check=*",
    "off: /backup rivven.io/take-over-archive=*",
    "working: /cluster rivven.io/adoptable-topics=*",
    "stopped: /cluster rivven.io/adoptable-topics=*",
    "working: /cluster/auth/rbac/names",
    // The operator removes this request from a cluster that has its volume.
    "working: /cluster rivven.io/rebuild=*",
    "off: /cluster rivven.io/rebuild=*",
    // The status says that the whole object waits, and names what is missing instead of the field.
    "stopped: /connect rivven.io/restarted-at=*",
    "wrong: /cluster/tls",
    "wrong: /connect/clusterRef/name",
    "wrong: /connect/sources",
    // These label the metrics of the topic.
    "*/topicLabels",
];

/// This is longer than the interval at which the operator polls anything that it waits for.
const IDLE: Duration = Duration::from_secs(35);

/// Returns the messages of a status that contain `name`.
fn mentions(status: &Value, name: &str) -> BTreeSet<String> {
    let lists = ["conditions", "connectors"].map(|it| status[it].as_array());
    let parts = lists.into_iter().flatten().flatten().chain([status]);
    let messages = parts.filter_map(|it| it["message"].as_str());
    messages
        .filter(|it| it.contains(name))
        .map(str::to_owned)
        .collect()
}

async fn check(installation: &mut Installation, case: &Case) -> Result<(), String> {
    let observe = |it: &Installation| (it.effects(), mentions(&it.object()["status"], &case.name));
    installation.apply(&case.before, QUIET).await?;
    let before = observe(installation);
    installation.apply(&case.after, IDLE).await?;
    let is_excepted = EXCEPTIONS.iter().any(|it| matches(it, &case.title));
    if observe(installation) != before || is_excepted {
        return Ok(());
    }
    let status = &installation.object()["status"];
    Err(format!(
        "nothing has changed; the status is {}: {}",
        status["reason"], status["message"]
    ))
}

/// `RIVVEN_FIELDS` selects cases by patterns with commas between them, such as `*/cluster/tls/*`.
async fn check_settings_of(key: &'static str, sample: usize) {
    let mut cases = cases::of(key);
    assert!(!cases.is_empty());
    match std::env::var("RIVVEN_FIELDS") {
        Ok(patterns) => cases.retain(|case| patterns.split(',').any(|it| matches(it, &case.title))),
        Err(_) => cases = few(sample, cases),
    }
    let mut failed = Vec::new();
    // A wrong edit can leave a halted rollout behind, so it shares no installation.
    let share = |one: &Case, next: &Case| {
        one.installed == next.installed && !one.title.starts_with("wrong")
    };
    for group in cases.chunk_by(share) {
        let mut installation = Installation::new(key);
        installation.apply(&group[0].installed, IDLE).await.unwrap();
        for case in group {
            if let Err(why) = check(&mut installation, case).await {
                println!("{}: {why}", case.title);
                failed.push(case.title.as_str());
            }
        }
    }
    println!("{key}: {} settings, {} failed", cases.len(), failed.len());
    assert!(failed.is_empty(), "RIVVEN_FIELDS='{}'", failed.join(","));
}

#[tokio::test(start_paused = true)]
async fn each_setting_of_a_cluster_has_an_effect_or_is_reported() {
    check_settings_of("cluster", 4).await;
}

#[tokio::test(start_paused = true)]
async fn each_setting_of_a_topic_has_an_effect_or_is_reported() {
    check_settings_of("topic", 1).await;
}

#[tokio::test(start_paused = true)]
async fn each_setting_of_a_connect_has_an_effect_or_is_reported() {
    check_settings_of("connect", 2).await;
}

#[tokio::test(start_paused = true)]
async fn each_setting_of_a_user_has_an_effect_or_is_reported() {
    check_settings_of("user", 1).await;
}

#[tokio::test(start_paused = true)]
async fn each_setting_of_a_backup_has_an_effect_or_is_reported() {
    check_settings_of("backup", 1).await;
}

#[tokio::test(start_paused = true)]
async fn each_setting_of_a_restore_has_an_effect_or_is_reported() {
    check_settings_of("restore", 1).await;
}
