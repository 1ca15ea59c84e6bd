//! Damaged lists of topics and of offsets. They are judged by the types into which the broker parses them.

use std::collections::HashMap;
use std::fs;

use fastrand::Rng;
use rivven_core::topic::TopicMetadata;
use rivven_test_support::depth;
use rivven_test_support::mutation::mutate;
use rivven_test_support::seed::seed;

use crate::support::files::{ONE_SEGMENT, Volume, snapshot};
use crate::support::pod::check;

const TOPICS: &str = "topic_metadata.json";
const OFFSETS: &str = "offsets/offsets.json";
/// A later broker may write further fields.
const SOME_TOPICS: &str =
    r#"[{"name":"a","num_partitions":3,"created_at":17,"later":"some text"}]"#;
const SOME_OFFSETS: &str = r#"{"a":{"orders":{"0":5,"1":60}},"b":{"orders":{"0":7}}}"#;

/// The broker's library keeps this type private.
type Offsets = HashMap<String, HashMap<String, HashMap<u32, u64>>>;

fn volume_with(topics: impl AsRef<[u8]>, offsets: impl AsRef<[u8]>) -> Volume {
    let volume = Volume::new(ONE_SEGMENT);
    fs::create_dir(volume.file("offsets")).unwrap();
    fs::write(volume.file(TOPICS), topics).unwrap();
    fs::write(volume.file(OFFSETS), offsets).unwrap();
    volume
}

fn is_readable(file: &str, content: &[u8]) -> bool {
    str::from_utf8(content).is_ok_and(|text| match file {
        TOPICS => serde_json::from_str::<Vec<TopicMetadata>>(text).is_ok(),
        _ => serde_json::from_str::<Offsets>(text).is_ok(),
    })
}

#[test]
fn broken_lists_of_topics_and_offsets_are_repaired_or_reported() {
    // One flipped bit turns "0" into "p".
    for offsets in ["{".to_owned(), SOME_OFFSETS.replace("\"0\"", "\"p\"") + "}"] {
        let volume = volume_with(format!("{SOME_TOPICS}{{}}]"), &offsets);
        assert!(check(volume.path()).damaged.starts_with(OFFSETS));
        let content = |file| fs::read_to_string(volume.file(file)).unwrap();
        assert_eq!(content(TOPICS), SOME_TOPICS);
        assert_eq!(content(OFFSETS), offsets);
        assert_eq!(snapshot(&volume.file(".removed")).len(), 2);
    }
}

#[test]
fn a_list_is_reported_exactly_if_the_broker_cannot_read_it_after_the_check() {
    let cases = depth::size(200, 2000, 10_000);
    let mut random = Rng::with_seed(seed(cases));
    let mut reported = 0;
    for _ in 0..cases {
        let [topics, offsets] =
            [SOME_TOPICS, SOME_OFFSETS].map(|it| mutate(it.as_bytes(), &mut random));
        let volume = volume_with(&topics, &offsets);
        let summary = check(volume.path());
        assert_eq!(summary.failed, "");
        for (file, before) in [(TOPICS, topics), (OFFSETS, offsets)] {
            let after = fs::read(volume.file(file)).unwrap();
            let case = format!("{}: {summary:?}", String::from_utf8_lossy(&before));
            let is_reported = summary.damaged.contains(file);
            assert_eq!(is_reported, !is_readable(file, &after), "{case}");
            assert_eq!(summary.repaired.contains(file), after != before, "{case}");
            if is_reported || is_readable(file, &before) {
                assert_eq!(after, before, "{case}");
            }
            reported += u32::from(is_reported);
        }
    }
    assert!(reported > cases && reported < 2 * cases, "{reported}");
}
