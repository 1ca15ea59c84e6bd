//! Continues `stored_json.rs` for the types that the operator's crate does not export. It is therefore a module of
//! that crate, and runs with `cargo test --lib stored_json`.

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::api::RivvenConnectSpec;
use crate::api::reach::Reach;
use crate::connect::observe::{accepted, rollout};
use crate::k8s::admitted::Admitted;
use crate::restore::observe::LastRestore;
use crate::restore::sinks::Target;
use crate::shared::{canary, last_backup, rebuild};
use crate::user::secret;

const TIME: &str = "2030-01-02T03:04:05Z";

#[track_caller]
fn assert_round_trip<T: Serialize + DeserializeOwned>(stored: &Value) {
    assert_eq!(&json!(T::deserialize(stored).unwrap()), stored);
}

#[test]
fn records_of_clusters_keep_their_json() {
    assert_round_trip::<Admitted>(&json!({ "template": "a", "pods": ["b"] }));
    assert_round_trip::<Reach>(
        &json!({ "clients": ["a"], "external": null, "ingress": null, "is_blocked": true }),
    );
    assert_round_trip::<canary::Record>(&json!({ "cluster": "a", "created": true }));
    assert_round_trip::<rebuild::State>(&json!({
        "cluster": "a",
        "stage": "Protected",
        "rebuiltAt": TIME,
        "hasStartedEmpty": true,
        "retained": ["b"],
        "volumeBytes": 1,
    }));
}

#[test]
fn the_last_backup_keeps_its_json() {
    assert_round_trip::<last_backup::LastBackup>(&json!({
        "until": TIME,
        "at": TIME,
        "records": 1,
        "bytes": 2,
        "gaps": 3,
        "newGaps": 4,
        "point": "a",
        "protected": ["b"],
        "incomplete": "c",
        "notPruned": "d",
        "superseded": "e",
        "readBack": { "days": 5 },
        "noticedTimes": { "f": TIME },
        "lossTimes": { "g": TIME },
        "missed": { "records": 6, "offsets": "h" },
        "leftOut": "i",
        "backup": "j",
        "archive": "k",
    }));
}

#[test]
fn the_state_of_a_rotation_keeps_its_json() {
    let key = format!("{}=", "A".repeat(43));
    let hash = format!("$scram-sha-256$4096$c2FsdA==${key}${key}");
    let previous = json!({ "hash": hash, "replacedAt": TIME });
    assert_round_trip::<secret::Previous>(&previous);
    assert_round_trip::<secret::State>(&json!({
        "current": hash,
        "previous": previous,
        "request": "a",
        "followed": true,
        "revocation": "b",
    }));
    assert_round_trip::<secret::State>(
        &json!({ "current": hash, "previous": null, "request": null }),
    );
}

#[test]
fn records_of_restores_keep_their_json() {
    assert_round_trip::<Target>(&json!({ "cluster": "a", "begun": ["b"] }));
    assert_round_trip::<LastRestore>(&json!({
        "at": TIME,
        "written": 1,
        "there": 2,
        "headersLost": 3,
        "dryRun": true,
        "what": "a",
        "missed": { "records": 4, "offsets": "b" },
    }));
}

#[test]
fn the_rollout_of_a_connect_keeps_its_json() {
    assert_round_trip::<rollout::Record>(&json!({}));
    assert_round_trip::<rollout::Record>(&json!({
        "proven": { "image": "a" },
        "attempt": { "hash": "b", "since": TIME, "halted": "c" },
        "tls": { "enabled": true, "certSecretName": "d" },
        "insists": true,
    }));
}

#[test]
fn the_accepted_spec_of_a_connect_has_its_times_beside_its_fields() {
    let times = json!({
        "patternsSince": { "a": { "b*": TIME, "c*": null } },
        "generationAtUpgrade": 1,
    });
    assert_round_trip::<accepted::Times>(&times);

    let spec = json!({ "clusterRef": { "name": "d" } });
    let spec: RivvenConnectSpec = serde_json::from_value(spec).unwrap();
    let mut stored = json!(spec);
    for (field, value) in times.as_object().unwrap() {
        stored[field] = value.clone();
    }
    let times = serde_json::from_value(times).unwrap();
    assert_eq!(json!(accepted::Record { spec, times }), stored);
}
