//! The programs write the pinned reports of this release, field for field. `tests/model/stored/reports.rs` shows what
//! the operator concludes from them.

use rivven_contract::backup::{FollowerStatus, Refusal, RestoredRecords, RestoredVolume, Saved};
use rivven_contract::proxy::{ProxyHealth, ProxyStatus};
use rivven_contract::volume_check::Summary;
use rivven_contract::worker::ConnectorHealth;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

const EARLIER: [&str; 2] = [
    include_str!("../data/reports/0.1.6.json"),
    include_str!("../data/reports/0.2.0.json"),
];
const CURRENT: &str = include_str!("../data/reports/0.3.0.json");

fn rewritten<T: Serialize + DeserializeOwned>(report: &Value) -> Value {
    json!(T::deserialize(report).unwrap())
}

/// Returns each report of a release, as it was pinned and as its type writes it again.
fn reports(release: &str) -> Vec<(Value, Value)> {
    let Value::Object(all) = release.parse().unwrap() else {
        panic!("not an object");
    };
    let rewrite = |(name, pinned): (String, Value)| {
        let written = match name.as_str() {
            "proxyHealth" => rewritten::<ProxyHealth>(&pinned),
            "proxyStatus" => rewritten::<ProxyStatus>(&pinned),
            "volumeCheck" => rewritten::<Summary>(&pinned),
            "backup" => rewritten::<Saved>(&pinned),
            "refusedBackup" => rewritten::<Refusal>(&pinned),
            "follower" => rewritten::<FollowerStatus>(&pinned),
            "restoredVolume" => rewritten::<RestoredVolume>(&pinned),
            "publishedRestore" => rewritten::<RestoredRecords>(&pinned),
            "source" | "sink" => rewritten::<ConnectorHealth>(&pinned),
            _ => panic!("{name} has no type"),
        };
        (pinned, written)
    };
    all.into_iter().map(rewrite).collect()
}

fn includes(whole: &Value, part: &Value) -> bool {
    match part {
        Value::Object(fields) => fields.iter().all(|(key, it)| includes(&whole[key], it)),
        _ => whole == part,
    }
}

#[test]
fn each_type_writes_the_pinned_report_of_this_release() {
    for (pinned, written) in reports(CURRENT) {
        assert_eq!(written, pinned);
    }
}

#[test]
fn no_field_of_an_earlier_release_is_lost_or_changed() {
    for (pinned, written) in EARLIER.into_iter().flat_map(reports) {
        assert!(
            includes(&written, &pinned),
            "{written} lacks a part of {pinned}"
        );
    }
}
