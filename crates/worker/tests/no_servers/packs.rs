//! Feeds damaged packs to the code with which every sink reads its topics.

use rivven_broker_client::pack::{Id, MAX_BYTES, pack, unpack};
use rivven_protocol::{BatchRecord, MessageData};
use rivven_test_support::depth;
use rivven_test_support::mutation::mutate;
use rivven_test_support::seed::seed;
use serde_json::Value;

const SAMPLE: &str = r#"{"rivven_pack":1,"changes":[{"key":["s.t",["7"]],"value":{"data":{"v":"a\"}],ä"}}},{"key":null,"value":[1.10,null]},{"key":"k","value":"text"}]}"#;

fn record(value: impl Into<bytes::Bytes>) -> MessageData {
    MessageData::new(7, value, 9)
}

fn contents(changes: &[MessageData]) -> Vec<BatchRecord> {
    let content = |it: &MessageData| BatchRecord {
        key: it.key.clone(),
        value: it.value.clone(),
    };
    changes.iter().map(content).collect()
}

#[test]
fn a_damaged_pack_gives_all_its_changes_or_stays_as_it_is() {
    let cases = depth::size(10_000, 100_000, 1_000_000);
    let mut random = fastrand::Rng::with_seed(seed(cases));
    let mut unpacked = 0;
    for _ in 0..cases {
        let bytes = mutate(SAMPLE.as_bytes(), &mut random);
        let text = String::from_utf8_lossy(&bytes);
        let changes = unpack(record(bytes.clone()));
        if Id::of(&changes[0]).index.is_none() {
            assert!(changes.len() == 1 && changes[0].value == bytes, "{text}");
            continue;
        }
        unpacked += 1;
        for (index, change) in (0..).zip(&changes) {
            let id = Id::of(change);
            assert_eq!((id.offset, id.index, change.timestamp), (7, Some(index), 9));
        }
        // A `Value` cannot hold all of JSON, such as `1e999`.
        if let Ok(whole) = serde_json::from_slice::<Value>(&bytes) {
            let expected = whole["changes"].as_array().unwrap();
            assert_eq!(changes.len(), expected.len(), "{text}");
            let parse = |json: &[u8]| serde_json::from_slice::<Value>(json).unwrap();
            for (change, expected) in changes.iter().zip(expected).filter(|it| it.1.is_object()) {
                let key = change.key.as_deref().map_or(Value::Null, parse);
                assert_eq!(key, expected["key"], "{text}");
                assert_eq!(parse(&change.value), expected["value"], "{text}");
            }
        }
        if let ([_, _, ..], [packed]) = (&changes[..], &pack(&contents(&changes), MAX_BYTES)[..]) {
            let again = unpack(record(packed.value.clone()));
            let pairs = |all: &[MessageData]| -> Vec<_> {
                let pair = |it: BatchRecord| (it.key, it.value);
                contents(all).into_iter().map(pair).collect()
            };
            assert_eq!(pairs(&again), pairs(&changes), "{text}");
        }
    }
    assert!(unpacked > cases / 50 && unpacked < cases, "{unpacked}");
}
