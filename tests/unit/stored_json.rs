//! Pins the JSON that the operator stores, or exchanges with programs of other versions.
//!
//! Each literal sets every field. Never edit one to follow a rename: keep the old name with `serde(rename)`.
//! `stored_json_private.rs` has the types that the operator's crate does not export.

use rivven_fsm::{backup, change, cluster, connect, recovery, restore, retention};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

const TIME: &str = "2030-01-02T03:04:05Z";

#[track_caller]
fn assert_round_trip<T: Serialize + DeserializeOwned>(stored: &Value) {
    assert_eq!(&json!(T::deserialize(stored).unwrap()), stored);
}

#[test]
fn results_of_backups_and_restores_keep_their_json() {
    assert_round_trip::<backup::Missed>(
        &json!({ "id": "a", "records": 1, "offsets": "b", "damaged": "c" }),
    );
    assert_round_trip::<backup::Success>(
        &json!({ "until": TIME, "at": TIME, "records": 1, "bytes": 2, "gaps": 3, "newGaps": 4 }),
    );
    assert_round_trip::<backup::Owner>(&json!({ "uid": "a", "cluster": "b", "until": TIME }));
    assert_round_trip::<backup::ReadBack>(&json!({ "days": 1, "repaired": "a", "error": "b" }));
    assert_round_trip::<restore::Outcome>(
        &json!({ "at": TIME, "written": 1, "there": 2, "headersLost": 3, "deleted": 4, "dryRun": true, "what": "a" }),
    );
}

#[test]
fn records_of_rollouts_keep_their_json() {
    assert_round_trip::<change::Halt>(
        &json!({ "template": "a", "revision": "b", "broker": 1, "message": "c" }),
    );
    assert_round_trip::<change::release::UpgradeFrom>(
        &json!({ "version": "0.0.22", "revision": "a", "others": ["b"] }),
    );
    assert_round_trip::<change::PodOptions>(&json!({
        "podGeneration": 2,
        "proxyImage": "a",
        "trimmerImage": "b",
        "checkImage": "c",
        "omitsLauncher": true,
        "omittedBecause": "d",
        "unprotectedPod": "e",
    }));
}

#[test]
fn records_of_losses_and_recoveries_keep_their_json() {
    assert_round_trip::<cluster::canary::State>(&json!({
        "created": true,
        "suffix": "_20200101T000000Z",
        "lostAt": TIME,
        "refusal": { "container": "a", "message": "b" },
        "replacedPod": "c",
        "inheritedFrom": "d",
        "foundInstead": "e",
        "acceptedAt": TIME,
        "volume": "f",
        "end": 1,
        "compared": "g",
        "isRecovering": true,
    }));
    assert_round_trip::<Vec<cluster::rebuild::Stage>>(&json!([
        { "stage": "Off" },
        { "stage": "Protected" },
        { "stage": "Lost", "since": TIME },
        { "stage": "Rebuilding", "since": TIME, "bytes": 1 },
    ]));
    assert_round_trip::<recovery::Record>(&json!({
        "cluster": "a",
        "request": { "volume": "b", "backup": "c", "until": TIME, "takeOver": "d" },
        "replaced": "e",
        "paused": true,
        "switched": true,
    }));
}

#[test]
fn records_of_connects_keep_their_json() {
    assert_round_trip::<connect::Attempt>(&json!({ "hash": "a", "since": TIME, "halted": "b" }));
    assert_round_trip::<connect::choice::PatternTimes>(
        &json!({ "group": { "a*": TIME, "b*": null } }),
    );
    assert_round_trip::<connect::Slot>(
        &json!({ "location": "a", "name": "b", "source": "c", "isRead": true, "since": 1 }),
    );
}

#[test]
fn records_of_retention_keep_their_json() {
    assert_round_trip::<retention::KeptTopics>(&json!({ "orders": { "time": 1, "bytes": 2 } }));
    assert_round_trip::<retention::Losses>(&json!({
        "losses": [{ "sink": "a", "topic": "b", "records": 1, "until": { "0": 2 } }],
        "more": 3,
    }));
}
